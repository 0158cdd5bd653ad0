package sim

import (
	"strings"
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

func TestR40ReferenceModelReportsWrongAlternative(t *testing.T) {
	// A script has entries, which have steps. The request a is for x or y, in this order, and p is an ordinary one.
	for script, violation := range map[string]string{
		"grant a x":            "",
		"grant p x; grant a y": "",
		"grant p x, grant p y; queue a x, queue a y; release p y, cancel a x, grant a y": "",
		"grant a y":            "which is free",
		"grant a z":            "asks for one of",
		"grant a x, grant a y": "as one of 2",
		"grant p x, grant p y; queue a x, queue a y; release p y":            "waits for any lock",
		"grant p x, grant p y; queue a x, queue a y; release p y, grant a y": "still waits",
	} {
		t.Run(script, func(t *testing.T) {
			s, index := newIdleSimulation(), uint64(0)
			leaseOf := func(owner string) lease.ID { return lease.NewID("jobs", [12]byte{owner[0]}) }
			r := s.reference.groupRecord(1)
			grantAll(r, leaseOf("a"), leaseOf("p"))
			s.trackedAcquire("a").alternatives = []lockName{{"jobs", "x"}, {"jobs", "y"}}
			types := map[string]leasepb.EventType{
				"queue": leasepb.EventType_EVENT_QUEUED, "cancel": leasepb.EventType_EVENT_CANCELLED,
				"grant": leasepb.EventType_EVENT_ACQUIRED, "release": leasepb.EventType_EVENT_RELEASED,
			}
			for entry := range strings.SplitSeq(script, ";") {
				var events []lease.Event
				for step := range strings.SplitSeq(entry, ",") {
					words := strings.Fields(step)
					index++
					e := lease.Event{
						Index: index, Type: types[words[0]], Namespace: "jobs", Lock: words[2],
						Lease: leaseOf(words[1]), Owner: words[1], Token: index,
					}
					s.reference.checkEvent(r, &e)
					events = append(events, e)
				}
				s.reference.checkAlternatives(r.fullState, events)
			}
			checkViolation(t, s, violation)
		})
	}
}

// All clients ask for any lock of one namespace, while leaders change, namespaces move and responses are lost.
func TestR40AnyUnderFaults(t *testing.T) {
	runUntilExercised(t, Config{
		Seed: 4000, FaultDuration: 20 * time.Second, GroupCount: 3, ClientCount: 8, changesGroups: true,
		clientScript: func(c *simulatedClient) {
			for !c.sim.clientsEnding {
				c.user.UseAnyLock(namespaces[0])
				c.user.Step()
			}
		},
	}, "granted alternatives", "alternatives passed over", "moved: queue entries")
}
