package lease

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"lockd/lease/leasepb"
)

// TestCombineSurvivors combines the states of several groups during transactions and moves.
// If no log lacks an entry, the new cluster has what a backup would have. Otherwise it still
// has every lock whose group and whose lease's home group have their last entries, and no
// lock without a lease (R26).
func TestCombineSurvivors(t *testing.T) {
	seen := make(map[string]int)
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, seen)
		w.moving = true
		older := make([]*State, len(w.groups))
		for i := range rapid.SampledFrom([]int{30, 120, 250}).Draw(t, "steps") {
			w.step()
			if i%30 != 29 {
				continue
			}
			var latest, mixed []*State
			isLatest := make([]bool, len(w.groups))
			for at := range w.groups {
				latest = append(latest, w.copyOf(at))
				if isLatest[at] = older[at] == nil || rapid.Bool().Draw(t, "has its last entries"); isLatest[at] {
					older[at] = w.copyOf(at)
				}
				mixed = append(mixed, older[at])
			}
			w.noteConcurrentMoves()
			w.checkCombined(w.combineSurvivors(latest))
			w.checkHeldAfterLoss(w.combineSurvivors(mixed), isLatest)
			clear(older)
			for at := range w.groups {
				older[at] = w.copyOf(at)
			}
		}
	})
	if !expectsCoverage(t) {
		return
	}
	for _, what := range []string{
		"locks with all entries", "range of the receiver", "range of the sender", "lost range",
		"moves in several groups",
	} {
		if seen[what] == 0 {
			t.Errorf("never happened: %s", what)
		}
	}
	t.Log(seen)
}

func (w *world) combineSurvivors(groups []*State) *State {
	t := w.t
	greatest := uint64(0)
	for _, g := range groups {
		greatest = max(greatest, g.counter)
	}
	got, err := CombineSurvivors(groups, 3*CounterJump)
	if err != nil {
		t.Fatal(err)
	}
	if s := got.State; s.counter < greatest+CounterJump || s.counter < 3*CounterJump || !s.activeRanges.containsRanges(wholeHashSpace) {
		t.Fatalf("counter %d after %d, ranges %v", s.counter, greatest, s.activeRanges)
	}
	for _, m := range got.Moves {
		if w.moves[m.Number-1].to == m.Group {
			w.seen["range of the receiver"]++
		} else {
			w.seen["range of the sender"]++
		}
	}
	for _, names := range territories {
		for _, n := range names {
			if hashRanges(got.LostRanges).containsHash(HashNamespace(n)) {
				w.seen["lost range"]++
			}
		}
	}
	return got.State
}

func (w *world) checkHeldAfterLoss(s *State, isLatest []bool) {
	hasLatest := func(hash uint64) bool { return isLatest[w.groupOf(hash)] }
	for held, token := range w.promised {
		if !hasLatest(HashNamespace(held.lock.namespace)) || !hasLatest(held.lease.HomeHash()) || w.home(held.lease).liveLease(held.lease) == nil {
			continue
		}
		w.seen["locks with all entries"]++
		if p := s.lockEntry(held.lease, held.lock); p == nil || p.isWaiting() || p.token != token {
			w.t.Fatalf("lease %v has lost %v:%d", held.lease, held.lock, token)
		}
	}
	s.derived.lockEntries.Scan(func(p *lockEntry) bool {
		if s.liveLease(p.lease) == nil {
			w.t.Fatalf("%v is held by the lease %v, which does not exist", p.lock, p.lease)
		}
		return true
	})
}

func TestCombineSurvivorsWithoutAGroup(t *testing.T) {
	const half = 1 << 63
	s := New()
	s.Apply(1, 1, &leasepb.Command{Format: Format, Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: &leasepb.ClaimInitialRanges{Ranges: []*leasepb.HashRange{{First: half, Last: ^uint64(0)}}}}})
	got, err := CombineSurvivors([]*State{s}, 0)
	if err != nil || !slices.Equal(got.LostRanges, []HashRange{{0, half - 1}}) || !got.State.OwnsHash(7) {
		t.Errorf("%+v, %v", got, err)
	}
}

// The surviving log of a group ends before a move, so it still has a lock that the range's next group has released.
func TestCombineSurvivorsDeletesAnOutdatedRange(t *testing.T) {
	const beforeMove = "own all\nacquire far/x a oneshot ns=far\nacquire jobs/y b oneshot\n"
	outdated, latest := newScript(t), newScript(t)
	outdated.commands(beforeMove)
	latest.commands(beforeMove + "freeze 1 far\nexport 1\ngroup b\nimport 1 far\nactivate 1 far\nrelease far/x a")
	got, err := CombineSurvivors([]*State{outdated.state, latest.state}, 0)
	if err != nil {
		t.Fatal(err)
	}
	if holders := got.State.Lock("far", "x").Holders; len(holders) != 0 {
		t.Errorf("the released lock has the holders %v", holders)
	}
	if holders := got.State.Lock("jobs", "y").Holders; len(holders) != 1 {
		t.Errorf("the lock outside the range has the holders %v, want one", holders)
	}
}

// A restore tells the operator which group's content it has taken for each move that was under way.
func TestCombineSurvivorsReportsWhoHasTheRangeOfAnOpenMove(t *testing.T) {
	const frozen = "own all\nacquire far/x a oneshot ns=far\nfreeze 1 far\n"
	sender, receiver := newScript(t), newScript(t)
	sender.commands(frozen)
	receiver.commands(frozen + "export 1\ngroup b\nimport 1 far\nactivate 1 far")
	got, err := CombineSurvivors([]*State{sender.state, receiver.state}, 0)
	if want := []SurvivingMove{{Number: 1, Group: 1}}; err != nil || !slices.Equal(got.Moves, want) {
		t.Errorf("the moves are %+v, want %+v; error %v", got.Moves, want, err)
	}
}

func TestCombineSurvivorsCountsTheTransactionsInDoubt(t *testing.T) {
	s := runLines(t, "own jobs", "create a", "create b", "create c",
		"acquire far/x a attempt=1/1", "acquire far/y b attempt=1/2", "acquire far/z c attempt=1/3",
		"decide commit 1 a locks=far/x:1")
	got, err := CombineSurvivors([]*State{s.state}, 0)
	if err != nil || got.FinishedTransactions != 1 || got.AbortedTransactions != 2 {
		t.Errorf("%d finished and %d aborted, want 1 and 2; error %v", got.FinishedTransactions, got.AbortedTransactions, err)
	}
}
