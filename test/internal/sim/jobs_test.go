package sim

import (
	"strings"
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// Hosts in many time zones start jobs and repeat them, while leaders change, namespaces move and responses are lost.
func TestR49R50JobsUnderFaults(t *testing.T) {
	runUntilExercised(t, Config{
		Seed: 4900, FaultDuration: 20 * time.Second, GroupCount: 3, ClientCount: 8, changesGroups: true,
		clientScript: func(c *simulatedClient) {
			for !c.sim.clientsEnding {
				switch x := c.sim.rng.Float64(); {
				case x < 0.85:
					c.runScheduledJob(0)
				case x < 0.93:
					c.usePacedLock()
				default:
					c.user.Step()
				}
			}
		},
	}, "runs with a due time", "runs skipped", "repeats within a hold", "repeats refused", "moved: lock-delays",
		"crashes")
}

func TestR49R50ReferenceModelReportsWrongJobs(t *testing.T) {
	// A step starts a run or a repeat for a due time, skips one, or ends the holder. Each release closes the lock.
	for script, violation := range map[string]string{
		"run mon; succeed; open; skip mon; run tue":                "",
		"run mon; fail; open; run mon":                             "",
		"run mon; fail; repeat noon; succeed; open; skip mon":      "",
		"run mon; succeed; open; run mon":                          "has been made",
		"run mon; fail; repeat noon; succeed; open; run mon":       "has been made",
		"run sun; succeed; open; run mon; fail; open; skip mon":    "has not been made",
		"run sun; succeed; open; skip mon":                         "has not been made",
		"repeat noon":                                              "no failure",
		"run mon; succeed; repeat noon":                            "no failure",
		"run mon; fail; open; run tue; expire; repeat noon":        "no failure",
		"run mon; fail; repeat noon; repeat noon":                  "S1",
		"run mon; fail; open; run other; release; repeat noon":     "R14",
		"run mon; fail; open; run other; release; open; repeat it": "",
	} {
		t.Run(script, func(t *testing.T) {
			s, name := newIdleSimulation(), lockName{"jobs", pacedLockName}
			w, r := s.reference, s.reference.groupRecord(1)
			w.appliedCommand = &leasepb.Command{Op: &leasepb.Command_Release{Release: &leasepb.Release{LockDelayMs: 1000}}}
			steps := strings.Split(script, "; ")
			var leases []lease.ID
			for i := range steps {
				leases = append(leases, lease.NewID("jobs", [12]byte{byte(i)}))
			}
			grantAll(r, leases...)
			e := lease.Event{Namespace: name.namespace, Lock: name.lock}
			for i, step := range steps {
				verb, due, _ := strings.Cut(step, " ")
				e.Index, e.Type, e.HasExitStatus = uint64(i+1), leasepb.EventType_EVENT_RELEASED, false
				switch verb {
				case "open":
					s.now += time.Second
					continue
				case "skip":
					w.checkJobRefusal(name, jobStart{due: due}, leasepb.JobRefusal_JOB_REFUSAL_DONE)
					continue
				case "run", "repeat":
					e.Type, e.Lease, e.Owner, e.Token = leasepb.EventType_EVENT_ACQUIRED, leases[i], leases[i].String(), e.Index
					s.trackedAcquire(e.Owner).job = jobStart{due, verb == "repeat"}
				case "succeed":
					e.HasExitStatus, e.ExitStatus = true, 0
				case "fail":
					e.HasExitStatus, e.ExitStatus = true, 3
				case "expire":
					e.Type = leasepb.EventType_EVENT_EXPIRED
				}
				w.checkEvent(r, &e)
			}
			checkViolation(t, s, violation)
		})
	}
}
