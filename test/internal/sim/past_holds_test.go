package sim

import (
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/test/internal/history"
)

// Releases in parts and in steps, with retries, keep their first report through crashes and moves.
func TestReportsUnderFaults(t *testing.T) {
	runUntilExercised(t, Config{
		Seed: 7900, FaultDuration: 20 * time.Second, GroupCount: 3, ClientCount: 8, changesGroups: true,
		clientScript: func(c *simulatedClient) {
			for !c.sim.clientsEnding {
				if c.sim.randomChance(0.6) {
					c.runReportingJob()
				} else {
					c.user.Step()
				}
			}
		},
	}, "reports checked", "reports of retried releases", "past holds restored", "moved: holders", "crashes",
		"times of holds checked")
}

func TestWrongHistoriesAreReported(t *testing.T) {
	name, id := lockName{"jobs", "nightly"}, lease.NewID("jobs", [12]byte{1})
	hold := func(token uint64, owner string, status uint32) *leasepb.PastHold {
		return &leasepb.PastHold{Token: token, Owner: owner, End: leasepb.EventType_EVENT_RELEASED, ExitStatus: &status}
	}
	forced := func(token uint64, owner string) *leasepb.PastHold {
		return &leasepb.PastHold{Token: token, Owner: owner, End: leasepb.EventType_EVENT_FORCED}
	}
	timed := func(from, to int64) *leasepb.PastHold {
		h := hold(7, "a", 1)
		h.AcquiredAtUnixMs, h.EndedAtUnixMs = from, to
		return h
	}
	type holds = []*leasepb.PastHold
	for _, c := range []struct {
		name      string
		checks    []holds
		violation string
	}{
		{"the first send", []holds{{hold(7, "a", 1)}, {hold(7, "a", 1)}}, ""},
		{"the retry", []holds{{hold(7, "a", 2)}}, ""},
		{"a send after the acknowledgement", []holds{{hold(7, "a", 3)}}, "which was released with"},
		{"a status that nobody sent", []holds{{hold(7, "a", 4)}}, "has not sent"},
		{"missing", []holds{{}}, "lacks token 7"},
		{"twice", []holds{{hold(7, "a", 1), hold(7, "a", 1)}}, "repeated"},
		{"lost", []holds{{hold(7, "a", 1)}, {}}, "lost"},
		{"changed", []holds{{hold(7, "a", 1)}, {hold(7, "a", 2)}}, "changed"},
		{"another owner", []holds{{hold(7, "b", 1)}}, "named the owner"},
		{"a refused owner", []holds{{hold(8, "b", 1)}}, "was refused"},
		{"a refused owner, forced", []holds{{forced(8, "b")}}, "was refused"},
		{"forced before its node's retry", []holds{{forced(10, "c"), hold(7, "a", 1)}}, ""},
		{"released before its node's retry", []holds{{hold(10, "c", 1)}}, "was refused"},
		{"another token", []holds{{hold(9, "a", 1)}}, "never granted"},
		{"too early", []holds{{timed(-1, 5)}}, "before its grant"},
		{"too late", []holds{{timed(1, 5)}}, "after its grant"},
		{"backwards", []holds{{timed(0, -1)}}, "ends before"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newSimulation(Config{})
			s.reference = newReferenceModel(s)
			other := lease.NewID("jobs", [12]byte{2})
			s.pastHolds.of(name).grants = map[uint64]actualGrant{
				7: {lease: id, owner: "a"}, 8: {lease: other, owner: "b"}, 10: {lease: other, owner: "c"},
			}
			grants := []*leasepb.Grant{{Namespace: name.namespace, Lock: name.lock, Token: 7, Owner: "a"}}
			result := &leasepb.Result{Grants: grants, Released: grants}
			outcomes := map[string]history.Outcome{
				"a": history.OutcomeGranted, "b": history.OutcomeRefused, "c": history.OutcomeRefused,
			}
			locks := []*leasepb.LockRequest{{Namespace: name.namespace, Lock: name.lock}}
			resent := &leasepb.Acquire{Owner: "c", Locks: locks, Attempt: &leasepb.Attempt{SendCount: 2}}
			s.pastHolds.noteEntry(&leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: resent}})
			for owner, kind := range outcomes {
				noteOutcome := s.pastHolds.noteAcquire(&leasepb.Acquire{Owner: owner, Locks: locks})
				noteOutcome(requestOutcome{kind: kind, result: result})
			}
			for i, kind := range []history.Outcome{history.OutcomeUnknown, history.OutcomeDone, history.OutcomeDone} {
				s.pastHolds.noteSend(&leasepb.Command{
					Key:    &leasepb.IdempotencyKey{Hash: []byte("key")},
					Ending: &leasepb.Ending{ExitStatus: new(uint32(i + 1))},
					Op:     &leasepb.Command_Release{Release: &leasepb.Release{Lease: id[:]}},
				}, time.Second)(requestOutcome{kind: kind, result: result})
			}
			for _, holds := range c.checks {
				s.checkHistory(name, holds)
			}
			checkViolation(t, s, c.violation)
		})
	}
}
