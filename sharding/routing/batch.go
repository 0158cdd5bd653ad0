package routing

import (
	"errors"
	"fmt"
	"slices"

	"lockd/api"
	"lockd/consensus"
	"lockd/internal/formats"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// A client can send many independent acquires and releases in one request, a batch. Their namespaces can belong to
// different groups, and can move to another group while the batch is under way. So the node sends each group its part.
// After a move, it makes new parts of the operations that have no result yet. These parts remember whether an earlier
// send may have been applied, because their operations must then not be reported as "not done" (R31).

// Batch divides the operations of a client's batch among their groups, and collects the results (R31). It is a plain
// value. Its driver runs the requests of Start side by side, passes each one that has ended to Continue, and runs the
// requests that it returns too. When none is left, Results has the results.
//
// The methods of a Batch must be called by one goroutine at a time. Its requests may run on any.
type Batch struct {
	requests *Requests
	batch    *leasepb.Batch
	format   uint64
	atUnixMs int64
	// results has the order of batch.Operations. An element belongs to the part that has the operation.
	results []lease.BatchResult

	running   int   // requests that were handed out, and have not been passed to Continue
	ownLane   *lane // from the pool; nil if the client has a lane
	isInDoubt bool  // a send may still arrive
}

// NewBatch prepares a command with a Batch, which it changes. An error means that no operation is carried out.
func (rs *Requests) NewBatch(cmd *leasepb.Command) (*Batch, error) {
	t := rs.Topology()
	if !t.AcceptsCommands() {
		return nil, ErrNoCluster
	}
	operations := cmd.GetBatch().GetOperations()
	if n := len(operations); n == 0 || n > lease.MaxBatchOperations {
		return nil, fmt.Errorf("%w: a batch has 1 to %d operations, not %d",
			lease.ErrRefused, lease.MaxBatchOperations, n)
	}
	b := &Batch{
		requests: rs, batch: cmd.GetBatch(), format: max(cmd.Format, formats.Oldest), atUnixMs: cmd.AtUnixMs,
		results: make([]lease.BatchResult, len(operations)),
	}
	if b.atUnixMs == 0 {
		b.atUnixMs = rs.WallClock().UnixMilli()
	}
	now := rs.Now()
	for i, op := range operations {
		if !op.IsRelease {
			b.results[i].Err = t.checkGrantPause(now, op.Namespace)
		}
	}
	return b, nil
}

// Withhold keeps the operation with an index out of every entry, and fails it with err. It panics after Start.
func (b *Batch) Withhold(index int, err error) {
	if b.running > 0 {
		panic("routing: an operation is withheld after the start of its batch")
	}
	b.results[index].Err = err
}

// Start returns the requests for the groups that have operations. There may be none.
func (b *Batch) Start() []*LeaderRequest {
	ring := b.requests.Topology().Ring
	pending := make([]int, 0, len(b.results))
	for i, op := range b.batch.Operations {
		if b.results[i].Err == nil {
			pending = append(pending, i)
		} else {
			b.results[i].Group = uint64(ring.GroupForHash(lease.HashNamespace(op.Namespace)))
		}
	}
	if len(b.batch.Lane) == 0 && len(pending) > 0 {
		b.ownLane = b.requests.lanes.take(b.requests.RandomSource)
		// No other batch has this lane and sequence number, so any hash will do.
		b.batch.Lane, b.batch.Sequence, b.batch.BodyHash = b.ownLane.id[:], b.ownLane.sequence, b.ownLane.id[:]
	}
	return b.divide(pending, sending, leaderSearch{requests: b.requests, deadline: b.requests.Now() + ResponseTimeout})
}

// Continue takes a request that has ended, with the error of its runner. If a move has ended the request, Continue
// returns new ones for its undecided operations.
func (b *Batch) Continue(req *LeaderRequest, err error) []*LeaderRequest {
	part := req.job.(*batchPart)
	if err != nil {
		r := response{kind: abandoned, err: err}
		if errors.Is(err, api.ErrOutcomeUnknown) {
			r.kind = interrupted
		}
		part.handleResponse(b.requests.Now(), &req.search, r)
	}
	b.running--
	b.isInDoubt = b.isInDoubt || part.hasEndedInDoubt
	next := b.divide(part.pending, part.state, req.search)
	if b.running == 0 && b.ownLane != nil && !b.isInDoubt {
		b.requests.lanes.put(b.ownLane)
	}
	return next
}

// Results returns the result of each operation, in order. It panics while a request is running.
func (b *Batch) Results() []lease.BatchResult {
	if b.running > 0 {
		panic("routing: the results of a batch are read before its end")
	}
	return b.results
}

// divide makes one request for each group that has some of the pending operations. The requests inherit the state,
// so that a move does not end a doubt, and the time limits of the search, so that it does not extend them.
//
// A quota applies to a whole entry, so the full namespaces of a group get a second request. All operations of one
// namespace stay in one request, and so keep their order.
func (b *Batch) divide(pending []int, st state, search leaderSearch) (requests []*LeaderRequest) {
	ring, full := b.requests.Topology().Ring, b.requests.currentFullNamespaces()
	var namespace string
	var part *batchPart
	for _, i := range pending {
		if op := b.batch.Operations[i]; part == nil || op.Namespace != namespace {
			namespace = op.Namespace
			group := ring.GroupForHash(lease.HashNamespace(namespace))
			at := indexOfPart(requests, group, full[namespace])
			if at < 0 {
				at = len(requests)
				search.restart(group)
				job := &batchPart{
					batch: b, group: group, ring: ring, state: st, pending: make([]int, 0, len(pending)),
					isForFullNamespaces: full[namespace],
				}
				requests = append(requests, &LeaderRequest{search: search, job: job})
			}
			part = requests[at].job.(*batchPart)
		}
		part.pending = append(part.pending, i)
	}
	b.running += len(requests)
	return requests
}

func indexOfPart(requests []*LeaderRequest, group consensus.GroupID, isForFullNamespaces bool) int {
	return slices.IndexFunc(requests, func(req *LeaderRequest) bool {
		return req.Group() == group && req.job.(*batchPart).isForFullNamespaces == isForFullNamespaces
	})
}
