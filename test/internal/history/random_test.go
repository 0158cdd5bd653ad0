package history

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"lockd/internal/testing/soak"
)

var seedFlag = flag.Uint64("history.seed", soak.Seed(1), "seed of the random histories")

// world creates random histories of a correct service. Each operation takes effect at one
// moment between its call and its answer. Some answers are lost.
type world struct {
	*rand.Rand
	ops    []Operation
	lost   float64 // share of lost answers
	now    int64
	next   int // number of the next lease
	token  int64
	states map[string]*lockState
	alive  map[string][]lent // holds that clients may release, by lock
}

type lent struct {
	lease   string
	token   int64
	expires int64
}

func newWorld(seed uint64, lost float64) *world {
	return &world{Rand: rand.New(rand.NewPCG(seed, 1)), lost: lost, states: map[string]*lockState{}, alive: map[string][]lent{}}
}

// record adds an operation that takes effect at the current time.
func (w *world) record(op Operation, lostAnswer bool) {
	op.Client = w.IntN(5)
	op.CalledAt = w.now - w.Int64N(8*ms)
	op.ReturnedAt = w.now + w.Int64N(8*ms)
	if lostAnswer {
		op = Operation{Client: op.Client, CalledAt: op.CalledAt, ReturnedAt: op.ReturnedAt, Kind: op.Kind, Outcome: OutcomeUnknown, Namespace: op.Namespace, Lock: op.Lock,
			Owner: op.Owner, Requested: op.Requested, TTL: op.TTL, IsOneShot: op.IsOneShot,
			Lease: op.Lease, Token: op.Token}
		if op.Kind == KindAcquire {
			op.Lease, op.Token = "", 0
		}
	}
	w.ops = append(w.ops, op)
}

const worldTTL = 200 * time.Millisecond

func (w *world) step(lock string) {
	w.now += w.Int64N(4 * ms)
	s := w.states[lock]
	if s == nil {
		s = &lockState{}
	}
	// Expired holds end before the next operation.
	for _, l := range slices.Clone(w.alive[lock]) {
		if l.expires <= w.now && s.hasHold(l.lease, l.token) {
			s = endStep([]int64{l.token}, false).nextState(s)
		}
	}
	lostAnswer := w.Float64() < w.lost
	base := Operation{Namespace: "jobs", Lock: lock}
	switch w.IntN(8) {
	case 0, 1, 2, 3:
		w.next++
		base.Kind, base.IsOneShot, base.TTL = KindAcquire, true, worldTTL
		base.Owner = fmt.Sprint("owner-", w.next)
		base.Requested.Mode = []LockMode{ModeExclusive, ModeExclusive, ModeShared, ModePermit}[w.IntN(4)]
		if base.Requested.Mode == ModePermit {
			base.Requested.Permits, base.Requested.PermitLimit = 1+w.IntN(2), 3
		}
		if !s.hasRoomFor(requestedModeOf(base)) {
			base.Outcome, base.Answer.Holders = OutcomeRefused, holdersIn(s)
			w.record(base, lostAnswer)
			break
		}
		w.token++
		base.Outcome, base.Lease, base.Token = OutcomeGranted, fmt.Sprint("lease-", w.next), w.token
		hold := modelHold{token: w.token, lease: base.Lease, requestedMode: requestedModeOf(base)}
		s = grantStep(hold, s.lastKnownGrant).nextState(s)
		w.record(base, lostAnswer)
		// Clients do not renew, so the lease expires at the earliest permitted time.
		w.alive[lock] = append(w.alive[lock], lent{base.Lease, w.token, w.now + int64(worldTTL)})
	case 4, 5, 6:
		if len(s.currentHolds) > 0 {
			h := s.currentHolds[w.IntN(len(s.currentHolds))]
			s = endStep([]int64{h.token}, false).nextState(s)
			base.Kind, base.Outcome, base.Lease, base.Token = KindRelease, OutcomeReleased, h.lease, h.token
			w.record(base, lostAnswer)
			break
		}
		fallthrough
	default:
		base.Kind, base.Outcome, base.Answer.LastToken = KindRead, OutcomeDone, s.tokenFloor
		base.Answer.Holders = holdersIn(s)
		if !lostAnswer {
			w.record(base, false)
		}
	}
	w.states[lock] = s
}

// holdersIn returns the holders that an answer shows.
func holdersIn(s *lockState) (holders []Holder) {
	for _, h := range s.currentHolds {
		number := h.lease[len("lease-"):]
		holders = append(holders, Holder{h.lease, "owner-" + number, h.requestedMode.Mode, h.requestedMode.Permits, h.token, h.slots})
	}
	return holders
}

func (w *world) run(steps, locks int) []Operation {
	w.now = int64(time.Second)
	for range steps {
		w.step(fmt.Sprint("lock-", w.IntN(locks)))
	}
	return w.ops
}

func testSeed(t testing.TB) uint64 {
	t.Logf("-history.seed=%d", *seedFlag)
	return *seedFlag
}

func TestRandomGoodHistoriesPass(t *testing.T) {
	seed := testSeed(t)
	total := Counts{}
	for i := range uint64(200) {
		w := newWorld(seed+i, 0.1)
		c, err := CheckLocks(w.run(60, 2), time.Minute)
		if err != nil {
			t.Fatalf("-history.seed=%d: %v", seed+i, err)
		}
		total.Add(c)
	}
	if total["lost grants"] < 20 || total["refusals"] < 20 || total["ends"] < 1000 {
		t.Errorf("the histories exercised too little: %+v", total)
	}
}

// A correct service cannot produce any of these changed histories, so CheckLocks must
// find a violation in each.
func TestRandomBadHistoriesAreFound(t *testing.T) {
	seed := testSeed(t)
	changes := map[string]func(ops []Operation) bool{
		"a token that was granted before": func(ops []Operation) bool {
			return change(ops, KindAcquire, OutcomeGranted, func(first, later *Operation) bool {
				if first.Lock != later.Lock || first.ReturnedAt >= later.CalledAt {
					return false
				}
				later.Token = first.Token
				return true
			})
		},
		"two tokens swapped": func(ops []Operation) bool {
			return change(ops, KindAcquire, OutcomeGranted, func(first, later *Operation) bool {
				if first.Lock != later.Lock || first.ReturnedAt >= later.CalledAt {
					return false
				}
				first.Token, later.Token = later.Token, first.Token
				return true
			})
		},
		"a holder without an acquire": func(ops []Operation) bool {
			return change(ops, KindRead, OutcomeDone, func(first, later *Operation) bool {
				if first.Lock != later.Lock || len(first.Answer.Holders) == 0 || first.Answer.Holders[0].Mode != ModeExclusive {
					return false
				}
				first.Answer.Holders = append(first.Answer.Holders, Holder{"lease-x", "owner-x", ModeExclusive, 0, first.Answer.LastToken + 1, Slots{}})
				return true
			})
		},
	}
	for name, apply := range changes {
		tried := 0
		for i := range uint64(60) {
			ops := newWorld(seed+i, 0.05).run(60, 2)
			if !apply(ops) {
				continue
			}
			tried++
			var v *Violation
			if _, err := CheckLocks(ops, time.Minute); !errors.As(err, &v) {
				t.Errorf("%s, -history.seed=%d: %v", name, seed+i, err)
			}
		}
		if tried < 20 {
			t.Errorf("%s: only %d histories could be changed", name, tried)
		}
	}
}

// change applies fits to pairs of operations until it returns true.
func change(ops []Operation, k OperationKind, o Outcome, fits func(first, later *Operation) bool) bool {
	for i := range ops {
		for j := i + 1; j < len(ops); j++ {
			if ops[i].Kind == k && ops[j].Kind == k && ops[i].Outcome == o && ops[j].Outcome == o && fits(&ops[i], &ops[j]) {
				return true
			}
		}
	}
	return false
}

func TestLongHistoryPasses(t *testing.T) {
	if _, err := CheckLocks(newWorld(testSeed(t), 0.05).run(2000, 20), time.Minute); err != nil {
		t.Fatal(err)
	}
}

func BenchmarkCheck(b *testing.B) {
	for _, steps := range []int{2_000, 20_000} {
		b.Run(fmt.Sprint(steps), func(b *testing.B) {
			ops := newWorld(1, 0.05).run(steps, 20)
			for b.Loop() {
				if _, err := CheckLocks(ops, time.Minute); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
