package lease

import (
	"errors"

	"lockd/lease/leasepb"
)

// MaxBatchOperations bounds the operations of a batch, and so their positions.
const MaxBatchOperations = 256

var (
	// ErrNotBatchable reports that an operation was not carried out, and needs a command of its own.
	ErrNotBatchable = errors.New("not possible in a batch")

	// ErrStaleSequence reports that the lane has a later batch. The outcomes of earlier ones are forgotten.
	ErrStaleSequence = errors.New("the lane has a batch with a greater sequence number")
)

// BatchResult is the outcome of one operation of a batch, after all retries.
type BatchResult struct {
	Group uint64 // that has the namespace
	// Outcome is nil if no group has decided the operation. Err then tells whether it may have been carried out.
	Outcome *leasepb.BatchOutcome
	// Err is nil for a success, and otherwise what the same operation would return as a command. It is ErrRefused if
	// the Outcome has a NodeRefusal.
	Err error
}
