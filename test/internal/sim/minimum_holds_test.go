package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/test/internal/history"
	"lockd/test/internal/users"
)

// Jobs with holds compete for a few locks, while leaders change, namespaces move and responses are lost.
func TestR52HoldsUnderFaults(t *testing.T) {
	runUntilExercised(t, Config{
		Seed: 5200, FaultDuration: 20 * time.Second, GroupCount: 3, ClientCount: 10, changesGroups: true,
		clientScript: func(c *simulatedClient) {
			for !c.sim.clientsEnding {
				c.pauseIfRequested()
				c.runAnyJob()
			}
			c.lookUntilHealed()
		},
	}, holdCases...)
}

func TestR52HoldsThroughGroupResets(t *testing.T) {
	resetScenario{
		closedFor: maxSimulatedHold + time.Second, contendersWait: time.Second,
		startClients: func(s *Sim) {
			s.startJobsWithHolds(6)
			for i := range namespaces { // just before the loss, with a home in each namespace
				s.startExtraUser(5400*time.Millisecond, func(c *simulatedClient) {
					locks := locksEverywhere(fmt.Sprint("reset", i))
					job := c.newJobWithHold(maxSimulatedHold, slices.Concat(locks[i:], locks[:i])...)
					c.acquireJob(job)
					for _, lock := range locks {
						s.startExtraUser(0, func(c *simulatedClient) {
							rival := c.newJobWithHold(0, lock)
							rival.Wait = 2 * maxSimulatedHold
							c.acquireJob(rival)
						})
					}
				})
			}
		},
		afterReset:   func(*Sim) {},
		mustExercise: []string{"holds in lost groups", "holds after EVENT_FORCED"},
	}.run(t, seedCount(30))
}

func locksEverywhere(suffix string) (locks []history.Operation) {
	for _, namespace := range namespaces {
		locks = append(locks, users.ExclusiveLock(namespace, pacedLockName+"-"+suffix))
	}
	return locks
}

// runHoldStory runs a story with one client, which causes all faults itself.
func runHoldStory(t *testing.T, story func(*simulatedClient), mustExercise ...string) {
	t.Helper()
	for seed := range seedCount(10) {
		isOver := false
		r, err := simulate(t, Config{
			Seed: seed, NodeCount: 3, GroupCount: 3, ClientCount: 1, FaultDuration: 5 * time.Minute, WithoutFaults: true,
			startFaults: func(*Sim) {}, endsFaultsEarly: func() bool { return isOver },
			clientScript: func(c *simulatedClient) {
				c.Sleep(5 * time.Second) // the groups have leaders by then
				story(c)
				isOver = true
				c.lookUntilHealed()
			},
		})
		if err != nil {
			report(t, r, err)
			return
		}
		for _, counter := range mustExercise {
			if r.EventCounts[counter] == 0 {
				t.Errorf("seed %d did not have: %s", seed, counter)
			}
		}
	}
}

func (c *simulatedClient) awaitOtherClients() {
	for c.sim.runningScripts > 1 {
		c.Sleep(time.Second)
	}
}

// expectOpenAfter waits for each lock of a job. The reference model reports one that opens too early.
func (c *simulatedClient) expectOpenAfter(job *jobWithHold, at time.Duration) {
	const slack = 2 * time.Second
	for _, lock := range job.Operations {
		for {
			rival := c.newJobWithHold(0, users.ExclusiveLock(lock.Namespace, lock.Lock))
			rival.Wait = max(0, at+slack-c.Now())
			if c.acquireJob(rival) {
				break
			}
			c.Sleep(100 * time.Millisecond) // its node may be down
			if c.Now() > at+slack {
				c.sim.reportViolation("%s/%s is still closed %s after its time", lock.Namespace, lock.Lock, slack)
				return
			}
		}
	}
}

// Each kind of grant ends in each way. Its locks must open when the hold is over, or immediately if it has none left.
func TestR52HoldsEndInTime(t *testing.T) {
	const hold = 8 * time.Second
	after := func(end func(*simulatedClient, *jobWithHold)) func(*simulatedClient, *jobWithHold) {
		return func(c *simulatedClient, job *jobWithHold) {
			for tries := 1; !c.acquireJob(job); tries++ { // a group may be changing its leader
				if tries == 10 {
					c.sim.reportViolation("%s is refused the free locks %v", job.Owner, job.Operations)
					return
				}
				c.Sleep(200 * time.Millisecond)
			}
			end(c, job)
		}
	}
	endings := []struct {
		name      string
		run       func(*simulatedClient, *jobWithHold)
		closedFor time.Duration
	}{
		{"release", after(func(c *simulatedClient, job *jobWithHold) { c.releaseJob(job, nil) }), hold},
		{"revoke", after(func(c *simulatedClient, job *jobWithHold) { c.revokeJob(job, false) }), hold},
		{"expire", after(func(*simulatedClient, *jobWithHold) {}), hold},
		{"force", after((*simulatedClient).forceJob), hold}, // the grant has promised that long
		{"open", after(func(c *simulatedClient, job *jobWithHold) { c.releaseJob(job, new(int64(0))) }), 0},
		{"delay", after(func(c *simulatedClient, job *jobWithHold) { c.releaseJob(job, new(int64(1000))) }), time.Second},
		{"withdraw", func(c *simulatedClient, job *jobWithHold) {
			job.IdempotencyKey = job.Owner
			c.abandonJob(job, job.Wait+time.Second)
		}, 0},
	}
	kinds := []struct {
		mode       leasepb.Mode
		namespaces []string
		waits      bool
	}{
		{leasepb.Mode_MODE_EXCLUSIVE, namespaces[:1], false},
		{leasepb.Mode_MODE_SHARED, namespaces[:1], false},
		{leasepb.Mode_MODE_PERMIT, namespaces[:1], false},
		{leasepb.Mode_MODE_EXCLUSIVE, namespaces, false},
		{leasepb.Mode_MODE_EXCLUSIVE, namespaces[:1], true},
		{leasepb.Mode_MODE_PERMIT, namespaces, true},
	}
	runHoldStory(t, func(c *simulatedClient) {
		for i, kind := range kinds {
			for _, ending := range endings {
				c.sim.startExtraUser(c.sim.randomDuration(0, time.Second), func(c *simulatedClient) {
					job := c.newJobWithHold(hold)
					for _, namespace := range kind.namespaces {
						lock := users.ExclusiveLock(namespace, fmt.Sprint(pacedLockName, "-", ending.name, i))
						if lock.Requested.Mode = historyMode(kind.mode); kind.mode == leasepb.Mode_MODE_PERMIT {
							lock.Requested.Permits, lock.Requested.PermitLimit = 1, 2
						}
						job.Operations = append(job.Operations, lock)
					}
					if kind.waits { // for a holder that lets its lease expire
						last := job.Operations[len(job.Operations)-1]
						c.acquireJob(c.newJobWithHold(0, users.ExclusiveLock(last.Namespace, last.Lock)))
						job.Wait = 5 * time.Second
					}
					ending.run(c, job)
					c.expectOpenAfter(job, c.Now()+ending.closedFor)
				})
			}
		}
		c.awaitOtherClients()
	}, "holds taken back")
}

// Short jobs revoke their leases, while the group of one of their locks has no leader. Then the leader of their home
// crashes too, so its successor finds both the Finish and the Drop undone.
func TestR52RevocationBeforeTheFinish(t *testing.T) {
	const hold = 8 * time.Second
	runHoldStory(t, func(c *simulatedClient) {
		s := c.sim
		for round := range 2 {
			for i := range 8 {
				s.startExtraUser(0, func(c *simulatedClient) {
					job := c.newJobWithHold(hold, locksEverywhere(fmt.Sprint("revoked-", round, "-", i))...)
					if c.acquireJob(job) {
						c.Sleep(s.randomDuration(0, 200*time.Millisecond))
						c.revokeJob(job, false)
						c.expectOpenAfter(job, c.Now()+2*hold) // an election lengthens a hold
					}
				})
			}
			c.Sleep(35 * time.Millisecond) // an early round has committed, and delays its Finish (R45)
			participant := s.reference.groupOwning(lease.HashNamespace(namespaces[1+round]))
			crash := func(n *simulatedNode) {
				if n != nil {
					n.crashProcess("killed")
					s.scheduleAfter(2*time.Second, n.startProcess)
				}
			}
			crash(s.leaderOf(participant.id))
			c.Sleep(300 * time.Millisecond)
			crash(s.leaderOf(s.reference.groupOwning(lease.HashNamespace(namespaces[0])).id))
			c.awaitOtherClients()
		}
	}, unfinishedHolds)
}

// A job outlasts its hold, and then all nodes crash. Its keepalives have promised more than the TTL, without an entry.
func TestR52KeepaliveOutlastsAnElection(t *testing.T) {
	const hold = 20 * time.Second
	runHoldStory(t, func(c *simulatedClient) {
		s := c.sim
		job := c.newJobWithHold(hold, users.ExclusiveLock(namespaces[0], pacedLockName))
		if !c.acquireJob(job) {
			s.reportViolation("a free lock is refused")
			return
		}
		c.renewJob(job, hold+time.Second)
		for _, n := range s.nodes {
			n.crashProcess("killed")
			s.scheduleAfter(100*time.Millisecond, n.startProcess)
		}
		c.Sleep(5 * time.Second)
		c.expectOpenAfter(job, c.Now()+hold/2)
	}, "keepalives that promise more than the TTL", "expiries")
}

func TestR52ReferenceModelReportsBrokenHolds(t *testing.T) {
	// Each job asks for a hold of 1.5 s. "share" is a grant in shared mode, and "tell" a response with the grant.
	for script, violation := range map[string]string{
		"grant a; tell a; release a; wait; wait; grant b":                 "",
		"grant a; tell a; release a; wait; grant b":                       "R52",
		"grant a; tell a; expire a; share b":                              "R52",
		"grant a; release a; grant b":                                     "",
		"grant a; release a; grant b; tell a":                             "R52",
		"commit a; tell a; grant b":                                       "R52",
		"grant a; tell a; force a; grant b":                               "",
		"grant a; tell a; reset a; grant b":                               "R52",
		"grant a; tell a; open a; release a; grant b":                     "",
		"grant a; tell a; fail a; repeat b":                               "",
		"grant a; tell a; fail a; commit b; tell b; repeat c":             "R52",
		"share a; tell a; release a; share b":                             "",
		"share a; tell a; release a; grant b":                             "R52",
		"share a; share b; tell a; release a; force b; grant c":           "R52",
		"share a; share b; tell a; release a; open b; release b; grant c": "R52",
	} {
		t.Run(script, func(t *testing.T) {
			s, name := newIdleSimulation(), lockName{"jobs", pacedLockName}
			w, r := s.reference, s.reference.groupRecord(1)
			leaseOf := func(owner string) lease.ID { return lease.NewID("jobs", [12]byte{owner[0]}) }
			grantAll(r, leaseOf("a"), leaseOf("b"), leaseOf("c"))
			for i, step := range strings.Split(script, "; ") {
				if step == "wait" {
					s.now += time.Second
					continue
				}
				verb, owner, _ := strings.Cut(step, " ")
				k := grantKey{name, leaseOf(owner), uint64(owner[0])}
				e := lease.Event{
					Index: uint64(i + 1), Type: leasepb.EventType_EVENT_RELEASED,
					Namespace: name.namespace, Lock: name.lock, Lease: k.lease, Owner: owner, Token: k.token,
				}
				switch verb {
				case "grant", "share", "repeat", "commit":
					e.Type = leasepb.EventType_EVENT_ACQUIRED
					job := jobWithHold{hold: 1500 * time.Millisecond, Owner: owner}
					job.Operations = []history.Operation{users.ExclusiveLock(name.namespace, name.lock)}
					if verb == "share" {
						e.Mode = leasepb.Mode_MODE_SHARED
						job.Operations[0].Requested.Mode = historyMode(e.Mode)
					}
					w.noteHoldRequest(job.acquireCommand())
					s.trackedAcquire(owner).job.isRepeat = verb == "repeat"
					if verb == "commit" {
						w.beginHold(k, s.trackedAcquire(owner))
						continue
					}
				case "tell":
					w.promiseHold(k)
					continue
				case "open":
					locks := []*leasepb.ReleaseRef{{Namespace: name.namespace, Lock: name.lock}}
					w.noteHoldRequest(&leasepb.Command{
						Ending: &leasepb.Ending{EndsHold: true},
						Op:     &leasepb.Command_Release{Release: &leasepb.Release{Lease: k.lease[:], Locks: locks}},
					})
					continue
				case "fail":
					e.HasExitStatus, e.ExitStatus = true, 3
				case "expire":
					e.Type = leasepb.EventType_EVENT_EXPIRED
				case "force":
					e.Type = leasepb.EventType_EVENT_FORCED
				case "reset":
					e.Type, e.Reason = leasepb.EventType_EVENT_FORCED, reasonRecordsLost
				}
				w.checkEvent(r, &e)
			}
			checkViolation(t, s, violation)
		})
	}
}
