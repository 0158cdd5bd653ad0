package history

// checkAlternatives finds an acquire for any lock that got two: under one lease, or as responses to one key (R40).
func (b *indexedHistory) checkAlternatives() error {
	isOwnerOfAny := map[string]bool{}
	for _, op := range b.operations {
		if op.IsAlternative && op.Owner != "" {
			isOwnerOfAny[op.Owner] = true
		}
	}
	// grant identifies what must stay with one lock. Either the lease is set, or the client and its key.
	type grant struct {
		lease, key string
		client     int
	}
	firstSightings := map[grant]Operation{}
	for _, op := range b.operations {
		var shown []grant
		switch {
		case op.Kind == KindAcquire && op.IsAlternative && op.Outcome == OutcomeGranted:
			b.covered["granted alternatives"]++
			shown = append(shown, grant{lease: op.Lease})
			if op.IdempotencyKey != "" {
				shown = append(shown, grant{client: op.Client, key: op.IdempotencyKey})
			}
		case op.EventType == EventAcquired && isOwnerOfAny[op.Owner]:
			shown = append(shown, grant{lease: op.Lease})
		case op.Kind == KindRead:
			for _, h := range op.Answer.Holders {
				if isOwnerOfAny[h.Owner] {
					shown = append(shown, grant{lease: h.Lease})
				}
			}
		}
		for _, g := range shown {
			if first, seen := firstSightings[g]; !seen || g.key != "" && b.wasKeyForgotten(first, op) {
				firstSightings[g] = op
			} else if first.Lock != op.Lock {
				return &Violation{Namespace: op.Namespace, Lock: op.Lock, Rule: "R40",
					Description: "a request for any lock was granted two", Operations: []Operation{first, op}}
			}
		}
	}
	return nil
}
