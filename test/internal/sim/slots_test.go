package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/test/internal/history"
)

// checkViolation requires a violation that contains want, or none if want is "".
func checkViolation(t *testing.T, s *Sim, want string) {
	t.Helper()
	if (s.violation == nil) != (want == "") || s.violation != nil && !strings.Contains(s.violation.Error(), want) {
		t.Errorf("got the violation %v, want %q", s.violation, want)
	}
}

// runUntilExercised simulates seeds with faults, until all counters have counted something.
func runUntilExercised(t *testing.T, cfg Config, counters ...string) {
	t.Helper()
	const spareSeeds = 20
	counters = slices.Clone(counters) // the caller may share its list with other tests
	total := make(history.Counts)
	for i := uint64(0); i < seedCount(60) || len(counters) > 0 && i < spareSeeds; i++ {
		r, err := simulate(t, cfg)
		if err != nil {
			report(t, r, err)
			return
		}
		total.Add(r.EventCounts)
		for _, counter := range counters {
			t.Logf("seed %d: %d %s", cfg.Seed, r.EventCounts[counter], counter)
		}
		counters = slices.DeleteFunc(counters, func(counter string) bool { return total[counter] > 0 })
		cfg.Seed++
	}
	if len(counters) > 0 {
		t.Errorf("no run had: %q", counters)
	}
}

func TestR32ReferenceModelReportsWrongSlots(t *testing.T) {
	name := lockName{"jobs", "gpus"}
	type step func(*referenceModel, *lockHistory)
	leaseOf := func(token uint64) lease.ID { return lease.NewID("jobs", [12]byte{byte(token)}) }
	grant := func(token uint64, numbers ...int) step {
		return func(w *referenceModel, l *lockHistory) {
			slots := history.Slots{Numbers: numbers}
			w.checkGrantedSlots(grantKey{name, leaseOf(token), token}, l, slots)
			l.holders[leaseOf(token)] = &lockHolder{slots: slots}
		}
	}
	end := func(token, index uint64, isDelayed bool) step {
		return func(_ *referenceModel, l *lockHistory) {
			h := l.holders[leaseOf(token)]
			delete(l.holders, leaseOf(token))
			l.freeSlots(h, index, isDelayed)
			if isDelayed {
				l.lockDelays = append(l.lockDelays, lockDelay{lockHolder: *h})
			}
		}
	}
	open := func(w *referenceModel, l *lockHistory) {
		l.lockDelays = nil
		r := w.groupRecord(1)
		grantAll(r)
		w.noteOpenedSlots(r.fullState)
	}
	read := func(token uint64, numbers ...int32) step {
		return func(w *referenceModel, _ *lockHistory) {
			id := leaseOf(token)
			holders := []*leasepb.Holder{{Lease: id[:], Token: token, Slots: numbers}}
			w.checkSlotsOfHolders(&leasepb.LockView{Namespace: name.namespace, Lock: name.lock, Holders: holders})
		}
	}
	for _, c := range []struct {
		name, violation string
		steps           []step
	}{
		{"a gap is filled", "", []step{grant(1, 0), grant(2, 1), end(1, 3, false), grant(4, 0, 2), read(4, 0, 2)}},
		{"a gap is skipped", "slot 0 is free", []step{grant(1, 0), grant(2, 1), end(1, 3, false), grant(4, 2)}},
		{"a transaction has chosen before the release", "", []step{grant(1, 0), end(1, 3, false), grant(2, 1)}},
		{"a held slot", "while", []step{grant(1, 0), grant(2, 0)}},
		{"beside a lock-delay", "", []step{grant(1, 0), end(1, 2, true), grant(3, 1)}},
		{"in a lock-delay", "during the lock-delay", []step{grant(1, 0), end(1, 2, true), grant(3, 0)}},
		{"after a lock-delay", "", []step{grant(1, 0), end(1, 2, true), open, grant(9, 0)}},
		{"a lock-delay keeps its slot", "slot 0 is free", []step{grant(1, 0), end(1, 2, true), open, grant(9, 1)}},
		{"a smaller token", "token 1 after 2", []step{grant(2, 0), end(2, 3, false), grant(1, 0)}},
		{"a read of other slots", "and had", []step{grant(1, 0), read(1, 1)}},
		{"a read without slots", "and had", []step{grant(1, 0), read(1)}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, l := newIdleSimulation(), &lockHistory{holders: make(map[lease.ID]*lockHolder)}
			s.reference.lockHistories[name] = l
			for _, do := range c.steps {
				do(s.reference, l)
			}
			checkViolation(t, s, c.violation)
		})
	}
}

// All clients compete for the slots of a few locks, whose limits change and whose holders leave lock-delays behind.
func TestR32SlotsUnderFaults(t *testing.T) {
	runUntilExercised(t, Config{
		Seed: 3200, FaultDuration: 20 * time.Second, GroupCount: 3, ClientCount: 10, changesGroups: true,
		clientScript: func(c *simulatedClient) {
			for !c.sim.clientsEnding {
				if c.sim.randomChance(0.7) {
					c.usePacedLock()
				} else {
					c.user.Step()
				}
			}
		},
	}, "grants with slots", "grants with resources", "slots granted beside a lock-delay", "moved: holders")
}
