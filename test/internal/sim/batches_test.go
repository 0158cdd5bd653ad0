package sim

import (
	"strings"
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/test/internal/history"
)

// mostlyBatches is a script with enough ordinary requests for queues, intents and forced releases.
func mostlyBatches(c *simulatedClient) {
	for !c.sim.clientsEnding {
		switch x := c.sim.rng.Float64(); {
		case x < 0.7:
			c.useLane()
		case x < 0.8:
			c.releaseAndReacquire()
		default:
			c.user.Step()
		}
	}
}

// Batches and their late copies meet faults and moves. The counters show that the runs reach the cases of R31.
func TestR31BatchesAcrossMoves(t *testing.T) {
	counters := []string{
		"batches without a lane", "batches for several groups", "batched grants in histories",
		"batched acquire: refused", "batched acquire: rejected", "batched release: released",
		"replays", "replays of ended grants", "replays that overrule a node", "replays after a move",
		"stale copies", "stale copies after a move", "batched operations without room",
	}
	total := make(history.Counts)
	missing := func() (names []string) {
		for _, counter := range counters {
			if total[counter] == 0 {
				names = append(names, counter)
			}
		}
		return names
	}
	const spareSeeds = 10
	for i := uint64(0); i < seedCount(60) || missing() != nil && i < spareSeeds; i++ {
		r, err := simulate(t, Config{
			Seed: 3100 + i, FaultDuration: 20 * time.Second, ClientCount: 8,
			changesGroups: true, clientScript: mostlyBatches,
		})
		if err != nil {
			report(t, r, err)
			return
		}
		total.Add(r.EventCounts)
	}
	for _, counter := range counters {
		t.Logf("%8d %s", total[counter], counter)
	}
	if names := missing(); names != nil {
		t.Errorf("no run had: %s", strings.Join(names, ", "))
	}
}

// The reference model must notice each way in which a group can get the copy of an operation wrong.
func TestReferenceModelReportsWrongBatches(t *testing.T) {
	id := lease.NewID("jobs", [12]byte{1})
	batch := &leasepb.Batch{
		Lane: make([]byte, 16), Sequence: 1, NewLease: &leasepb.NewLease{Owner: "a"},
		Operations: []*leasepb.BatchOperation{{Namespace: "jobs", Lock: "one", Lease: id[:]}},
	}
	refusal := &leasepb.BatchOutcome{Code: leasepb.Code_LOCK_HELD}
	replay := &leasepb.BatchOutcome{Code: leasepb.Code_LOCK_HELD, Repeated: true}
	granted := []lease.Event{{
		Type: leasepb.EventType_EVENT_ACQUIRED, Namespace: "jobs", Lock: "one", Lease: id, Owner: "a", Token: 7,
	}}
	update := lease.Event{Type: leasepb.EventType_EVENT_UPDATED, Lease: lease.ID{2}, Owner: "waiter"}
	served := []lease.Event{update, {Type: leasepb.EventType_EVENT_ACQUIRED, Lease: update.Lease, Owner: "waiter"}}
	for name, c := range map[string]struct {
		outcome   *leasepb.BatchOutcome
		events    []lease.Event
		violation string
	}{
		"a replay":                {replay, nil, ""},
		"a waiter's grant":        {replay, served, ""},
		"an update by itself":     {replay, []lease.Event{update}, "has the effects"},
		"a second decision":       {&leasepb.BatchOutcome{Lease: id[:], Token: 7}, granted, "after {"},
		"another outcome":         {&leasepb.BatchOutcome{Token: 7, Repeated: true}, nil, "is replayed as"},
		"a replay with an effect": {replay, granted, "has the effects"},
		"no room for a replay":    {&leasepb.BatchOutcome{Code: leasepb.Code_UNAVAILABLE}, nil, "after {"},
		"a stale newest batch":    {&leasepb.BatchOutcome{Code: leasepb.Code_STALE_SEQUENCE}, nil, "is stale"},
		"the owner declines":      {&leasepb.BatchOutcome{Code: leasepb.Code_WRONG_GROUP}, nil, "owner: true"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSimulation(Config{})
			s.reference = newReferenceModel(s)
			r := s.reference.groupRecord(1)
			grantAll(r)
			apply := func(outcome *leasepb.BatchOutcome, events []lease.Event) {
				result := &leasepb.Result{Outcomes: []*leasepb.BatchOutcome{outcome}}
				s.reference.checkBatchEntry(r, batch, &lease.Outcome{Result: result, Events: events}, nil)
			}
			apply(refusal, nil)
			apply(c.outcome, c.events)
			if (s.violation == nil) != (c.violation == "") ||
				s.violation != nil && !strings.Contains(s.violation.Error(), c.violation) {
				t.Errorf("violation %v, want %q", s.violation, c.violation)
			}
		})
	}
}
