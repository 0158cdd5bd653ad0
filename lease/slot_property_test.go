package lease

import (
	"bytes"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"lockd/lease/leasepb"
)

// TestSlotProperties is TestProperties with requests that mostly ask for slots. Each holder must have the slots that
// the model gives it, and every result and event must report these (R32).
func TestSlotProperties(t *testing.T) {
	seen := make(map[string]int)
	rapid.Check(t, func(t *rapid.T) {
		h, reported := newHistory(), make(toldSlots)
		h.drawLock = drawSlotRequest
		var taken []takenSnapshot
		for range rapid.SampledFrom([]int{20, 80, 160}).Draw(t, "steps") {
			h.apply(t, drawCommand(t, h))
			reported.follow(t, h.state.outcome, seen)
			h.compareSlots(t, seen)
			switch rapid.IntRange(0, 15).Draw(t, "snapshot") {
			case 0:
				taken = append(taken, takenSnapshot{snapshot: h.state.Snapshot(), want: encode(t, h.state.Snapshot())})
			case 1:
				restored, err := DecodeSnapshot(bytes.NewReader(encode(t, h.twin.Snapshot())))
				if err != nil {
					t.Fatal(err)
				}
				h.twin = restored
			}
		}
		if !bytes.Equal(encode(t, h.state.Snapshot()), encode(t, h.twin.Snapshot())) {
			t.Fatal("one log, two states")
		}
		for _, s := range taken {
			if !bytes.Equal(encode(t, s.snapshot), s.want) {
				t.Fatal("a snapshot has changed since it was taken")
			}
		}
	})
	if !expectsCoverage(t) {
		return
	}
	for _, what := range []string{"slots reported again", "slot in a lock-delay", "slot beyond the limit", "gap"} {
		if seen[what] == 0 {
			t.Errorf("never happened: %s", what)
		}
	}
}

func drawSlotRequest(t *rapid.T, name lockName) *leasepb.LockRequest {
	if rapid.IntRange(0, 9).Draw(t, "without slots") == 9 {
		return drawLockRequest(t, name)
	}
	r := &leasepb.LockRequest{Namespace: name.namespace, Lock: name.lock, Mode: modePermit, Slots: true}
	r.Permits = rapid.Int64Range(1, 2).Draw(t, "permits")
	r.Limit = rapid.SampledFrom([]int64{4, 4, 4, 2, 6}).Draw(t, "limit")
	if name.lock == "y" || rapid.IntRange(0, 9).Draw(t, "pool") == 9 {
		pools := [][]string{{"a", "b", "c", "d"}, {"a", "b", "c", "d"}, {"a", "b", "d", "c"}, {"a", "b"}}
		r.Pool = rapid.SampledFrom(pools).Draw(t, "names")
		r.Limit = int64(len(r.Pool))
	}
	return r
}

// askForSlots makes a permit request ask for slots, and in namespace p for a pool.
func askForSlots(r *leasepb.LockRequest) {
	r.Slots = r.Mode == modePermit
	if r.Slots && r.Namespace == "p" {
		r.Pool = []string{"a", "b", "c", "d"}[:r.Limit]
	}
}

func (h *history) compareSlots(t *rapid.T, seen map[string]int) {
	for _, c := range h.model.claims {
		var resources []string
		if c.want.pool != "" {
			resources = convertAll(c.slots, func(slot int32) string { return c.want.pool.names()[slot] })
		}
		got, want := h.state.mustLockEntry(c.lease, c.want.lock).slots.text(), slotsText(c.slots, resources)
		if got != want {
			t.Fatalf("lease %v has %v%s, by the model %s", c.lease, c.want.lock, got, want)
		}
		if len(c.slots) > 0 && slices.Max(c.slots) >= c.limit {
			seen["slot beyond the limit"]++
		}
		if len(c.slots) == 2 && c.slots[1] > c.slots[0]+1 {
			seen["gap"]++
		}
	}
	if slices.ContainsFunc(h.model.delayed, func(c *modelClaim) bool { return len(c.slots) > 0 }) {
		seen["slot in a lock-delay"]++
	}
}

func (m *model) hasOtherPool(w requestedLock) bool {
	return slices.ContainsFunc(slices.Concat(m.claims, m.delayed), func(c *modelClaim) bool {
		return c.want.lock == w.lock && c.want.mode == modePermit && c.want.pool != w.pool
	})
}

func (m *model) lowestFreeSlots(w requestedLock) (free []int32) {
	for slot := int32(0); w.wantsSlots && len(free) < int(w.permits); slot++ {
		hasSlot := func(c *modelClaim) bool { return c.want.lock == w.lock && slices.Contains(c.slots, slot) }
		if !slices.ContainsFunc(slices.Concat(m.claims, m.delayed), hasSlot) {
			free = append(free, slot)
		}
	}
	return free
}

// toldSlots has the slots that were first reported with each token. Votes, grants, retries and events of all groups
// must agree.
type toldSlots map[tokenOf]string

func (told toldSlots) follow(t *rapid.T, o Outcome, seen map[string]int) {
	note := func(of tokenOf, text string) {
		first, isKnown := told[of]
		if isKnown && first != text {
			t.Fatalf("%v has the slots %q, and had %q", of, text, first)
		}
		if isKnown && text != "" {
			seen["slots reported again"]++
		}
		told[of] = text
	}
	grants := slices.Clone(o.Result.GetGrants())
	for _, a := range o.AttemptResults {
		grants = append(grants, a.Result().Grants...)
	}
	for _, g := range grants {
		if g.Token != 0 {
			note(tokenOf{lockName{g.Namespace, g.Lock}, g.Token}, slotsText(g.Slots, g.Resources))
		}
	}
	for _, e := range o.Events {
		if e.Token != 0 {
			note(tokenOf{lockName{e.Namespace, e.Lock}, e.Token}, slotsText(e.Slots(), e.Resources()))
		} else if len(e.Slots()) > 0 {
			t.Fatalf("%v has slots without a token", e)
		}
	}
}

// TestSlotSet compares a set with a map. Its clones must not change.
func TestSlotSet(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		set, want := newSlotSet(), make(map[int32]bool)
		for range 100 {
			first := rapid.Int32Range(0, 30).Draw(t, "first")
			r := slotRange{first: first, end: first + rapid.Int32Range(1, 4).Draw(t, "length")}
			adds, isPossible := rapid.Bool().Draw(t, "adds"), true
			for slot := r.first; slot < r.end; slot++ {
				isPossible = isPossible && want[slot] != adds
			}
			old, oldSlots := set, set.numbers()
			set = set.clone()
			change := set.remove
			if adds {
				change = set.add
			}
			if change(slices.Values([]slotRange{r})) != isPossible {
				t.Fatalf("adding (%v) %v in %v: want %v", adds, r, oldSlots, isPossible)
			}
			for slot := r.first; isPossible && slot < r.end; slot++ {
				want[slot] = adds
			}
			maps.DeleteFunc(want, func(_ int32, isIn bool) bool { return !isIn })
			if !slices.Equal(set.numbers(), slices.Sorted(maps.Keys(want))) || !slices.Equal(old.numbers(), oldSlots) {
				t.Fatalf("%v, want %v; its origin has %v, and had %v", set.numbers(), want, old.numbers(), oldSlots)
			}
			for r := range set.all {
				if want[r.end] {
					t.Fatalf("%v touches the next range", r)
				}
			}
			var missing []int32
			for slot := int32(0); len(missing) < 5; slot++ {
				if !want[slot] {
					missing = append(missing, slot)
				}
			}
			if got := set.lowestMissing(5); !slices.Equal(got, missing) {
				t.Fatalf("%v lacks %v, want %v", set.numbers(), got, missing)
			}
		}
	})
}
