package sim

import (
	"strings"
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

func TestR33ReferenceModelReportsWrongSupersede(t *testing.T) {
	// A script has entries, which have steps. The requests a, b and c supersede, and p does not.
	for script, violation := range map[string]string{
		"queue a; queue p; supersede a, queue b; tell a b; grant b":           "",
		"queue a; supersede a, grant b":                                       "",
		"queue a; cancel a; queue b; tell a b":                                "",
		"queue a; cancel a; queue b; cancel b; queue a; supersede a, queue b": "",
		"queue a; queue p; supersede a, queue b; grant p":                     "FIFO",
		"queue p; queue a; supersede a, queue b; grant b":                     "FIFO",
		"queue p; supersede p, queue a":                                       "does not wait",
		"queue a; supersede a, queue p":                                       "none takes its place",
		"queue a; supersede a":                                                "none takes its place",
		"queue a; queue b":                                                    "still waits",
		"queue a; supersede a, queue b; supersede b, queue a":                 "was superseded by b",
		"queue a; supersede a, queue b; cancel b; grant a":                    "was superseded by b",
		"queue a; cancel a; queue b; supersede b, queue a":                    "not older",
		"queue a; cancel a; queue b; tell b a":                                "no newer",
		"queue a; supersede a, queue b; supersede b, queue c; tell a c":       "its successor is b",
	} {
		t.Run(script, func(t *testing.T) {
			s, index := newIdleSimulation(), uint64(0)
			leaseOf := func(owner string) lease.ID { return lease.NewID("jobs", [12]byte{owner[0]}) }
			r := s.reference.groupRecord(1)
			grantAll(r, leaseOf("a"), leaseOf("b"), leaseOf("c"), leaseOf("p"))
			for entry := range strings.SplitSeq(script, ";") {
				var events []lease.Event
				for step := range strings.SplitSeq(entry, ",") {
					words := strings.Fields(step)
					verb, owner := words[0], words[1]
					s.trackedAcquire(owner).supersedes = owner != "p"
					index++
					e := lease.Event{Index: index, Namespace: "jobs", Lock: "one", Lease: leaseOf(owner), Owner: owner}
					switch verb {
					case "tell":
						s.checkSupersededAnswer(owner, words[2])
						continue
					case "queue":
						e.Type = leasepb.EventType_EVENT_QUEUED
					case "grant":
						e.Type, e.Token = leasepb.EventType_EVENT_ACQUIRED, index
					case "cancel":
						e.Type = leasepb.EventType_EVENT_CANCELLED
					case "supersede":
						e.Type, e.Reason = leasepb.EventType_EVENT_CANCELLED, reasonSuperseded
					}
					s.reference.checkEvent(r, &e)
					events = append(events, e)
				}
				s.reference.checkPlacesTaken(events)
			}
			checkViolation(t, s, violation)
		})
	}
}

// All clients deploy in one namespace, while leaders change, namespaces move and responses are lost.
func TestR33SupersedeUnderFaults(t *testing.T) {
	runUntilExercised(t, Config{
		Seed: 3300, FaultDuration: 20 * time.Second, GroupCount: 3, ClientCount: 8, changesGroups: true,
		clientScript: func(c *simulatedClient) {
			for !c.sim.clientsEnding {
				c.user.DeployCommits(namespaces[0])
				c.user.Step()
			}
		},
	}, "superseded waits", "successors ahead of other waiters", "superseding requests queued again",
		"retries superseded after their wait", "moved: queue entries")
}
