package history

import "slices"

// This file checks slots and pools (R32). The model grants in the order of tokens, so the tokens of a slot grow if no
// two holds share it. Whether a grant has the lowest free slots is not checked: a history shows neither lock-delays
// nor all grants.

// Equal reports whether both have the same numbers and resources.
func (s Slots) Equal(o Slots) bool {
	return slices.Equal(s.Numbers, o.Numbers) && slices.Equal(s.Resources, o.Resources)
}

// Overlaps reports whether both have a number or a resource in common.
func (s Slots) Overlaps(o Slots) bool {
	return intersects(s.Numbers, o.Numbers) || intersects(s.Resources, o.Resources)
}

func intersects[T comparable](a, b []T) bool {
	return slices.ContainsFunc(a, func(x T) bool { return slices.Contains(b, x) })
}

// Satisfies reports whether these slots are a valid response to a request for slots. pool may be nil.
func (s Slots) Satisfies(permits, limit int, pool []string) bool {
	var resources []string
	previous := -1
	for _, n := range s.Numbers {
		if n <= previous || n >= limit {
			return false
		}
		if n < len(pool) {
			resources = append(resources, pool[n])
		}
		previous = n
	}
	return len(s.Numbers) == permits && slices.Equal(s.Resources, resources)
}

// hasSlotsFor reports whether the slots and the pool of a new hold are compatible with the current ones.
func (s *lockState) hasSlotsFor(hold modelHold) bool {
	return !slices.ContainsFunc(s.currentHolds, func(h modelHold) bool {
		return h.slots.Overlaps(hold.slots) || h.pool != nil && hold.pool != nil && !slices.Equal(h.pool, hold.pool)
	})
}

// findSlots finds the slots of a grant. All operations must show the same ones, and an acquire must have asked for
// them.
func (f *lockHistory) findSlots(g *knownGrant) error {
	var first *Operation
	for i := range g.sightings {
		op := &g.sightings[i]
		slots, isShown := f.shownSlots(op, g.token)
		switch {
		case !isShown:
		case first == nil:
			first, g.slots = op, slots
		case !slots.Equal(g.slots):
			return f.newViolation("R32", "the slots of a grant have changed", *first, *op)
		}
	}
	if first == nil {
		return nil
	}
	fits := func(acquire Operation) bool {
		if !acquire.WantsSlots {
			return g.slots.Equal(Slots{})
		}
		w := requestedModeOf(acquire)
		return g.slots.Satisfies(w.Permits, w.PermitLimit, acquire.Pool)
	}
	if !slices.ContainsFunc(g.possibleAcquires, fits) {
		return f.newViolation("R32", "no acquire has asked for the slots of a grant", g.possibleAcquires[0], *first)
	}
	for _, acquire := range g.possibleAcquires {
		if !g.isAnswerOf(acquire) || !acquire.WantsSlots {
			continue
		}
		if !fits(acquire) {
			return f.newViolation("R32", "an acquire gets other slots than it has asked for", acquire)
		}
		g.pool = acquire.Pool
	}
	if len(g.slots.Numbers) > 0 {
		f.covered["grants with slots"]++
	}
	return nil
}

// checkVerifiedSlots compares the slots in each response of a verify with those of the grant.
func (f *lockHistory) checkVerifiedSlots() error {
	for _, op := range f.lockOperations {
		g := f.grantsByToken[op.Token]
		if op.Kind != KindVerify || !op.Answer.IsValid || g == nil || len(g.slots.Numbers) == 0 {
			continue
		}
		if !op.Answer.Slots.Equal(g.slots) {
			return f.newViolation("R32", "a verify shows other slots than the grant has", g.firstSighting(), op)
		}
	}
	return nil
}

// shownSlots returns the slots of the grant with a token, if its sighting op shows them or their absence.
func (f *lockHistory) shownSlots(op *Operation, token int64) (slots Slots, isShown bool) {
	if op.Token == token {
		isGrant := op.Outcome == OutcomeGranted || op.EventType == EventAcquired
		if isGrant || len(op.Answer.Slots.Numbers) > 0 {
			return op.Answer.Slots, true
		}
	}
	for _, holders := range [][]Holder{op.Answer.Holders, holdersInList(*op, f.lock)} {
		if i := slices.IndexFunc(holders, func(h Holder) bool { return h.Token == token }); i >= 0 {
			return holders[i].Slots, true
		}
	}
	return Slots{}, false
}
