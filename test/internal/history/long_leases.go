package history

import (
	"slices"
	"time"
)

// The limits that the manual promises. They are not imported, so that a wrong limit in lockd fails the checks.
const (
	MaxOrdinaryTTL    = 24 * time.Hour
	LongLeaseValidity = time.Hour
)

// extendLongLease makes the checks expect a long lease to last for its whole TTL (S3). A replayed grant does not
// restart the TTL, so it counts from the first send.
func (b *indexedHistory) extendLongLease(l *leaseLifetime) {
	for _, op := range l.renewals() {
		if op.LongTTL > 0 {
			l.earliestExpiry = max(l.earliestExpiry, b.earliestCall(op)+int64(op.LongTTL))
		}
	}
}

// checkLongLeases finds responses that permit the holder of a long lease to work for longer than a recovery waits.
func (b *indexedHistory) checkLongLeases() error {
	isLong := func(op Operation) bool { return op.LongTTL > 0 }
	for _, op := range b.operations {
		permitsWork := op.Outcome == OutcomeGranted || op.Outcome == OutcomeDone
		if !permitsWork || op.CalledAt+int64(op.TTL)-op.ReturnedAt <= int64(LongLeaseValidity) {
			continue
		}
		if slices.ContainsFunc(b.leaseLifetime(op.Lease).operations, isLong) {
			return &Violation{Namespace: op.Namespace, Lock: op.Lock, Rule: "R26",
				Description: "a response for a long lease permits work for over an hour", Operations: []Operation{op}}
		}
	}
	return nil
}
