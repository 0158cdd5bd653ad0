package sim

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
	"lockd/sharding/routing"
)

// serveBatch runs one send of a batch as package httpapi and sharding.Router do. At times the node refuses an
// operation that other nodes accept, as it does when their access rules or the caller's rates differ.
func (n *simulatedNode) serveBatch(body *leasepb.Batch, answer func(requestOutcome)) (onDisconnect func()) {
	s, began := n.sim, n.sim.now
	sent := proto.CloneOf(body)
	for _, op := range sent.Operations {
		if s.randomChance(0.05) {
			op.NodeRefusal, op.Lease = leasepb.NodeRefusal(1+s.rng.IntN(3)), nil
		}
	}
	b, err := n.clusterCore.NewBatch(&leasepb.Command{Op: &leasepb.Command_Batch{Batch: sent}})
	if err != nil {
		answer(toRequestOutcome(nil, err))
		return func() {}
	}
	s.eventCounts["batches"]++
	if body.Lane == nil {
		s.eventCounts["batches without a lane"]++
	}
	hasLeft := false
	finish := func() {
		results := b.Results()
		n.traceEvent("batch", sent.Sequence, 0, func() string { return fmt.Sprint(body.NewLease.Owner, " ", results) })
		if !hasLeft {
			s.checkAnswerTime(n, body.NewLease.Owner, began, 0)
		}
		s.reference.checkBatchResults(sent, results, began)
		answer(requestOutcome{kind: summaryOf(results), batchResults: results})
	}

	var cancels []func()
	var run func([]*routing.LeaderRequest)
	running := 0
	run = func(requests []*routing.LeaderRequest) {
		if running += len(requests); running == 0 {
			finish()
		}
		for _, e := range requests {
			cancel := n.runRequest(e, func(err error) {
				running--
				next := b.Continue(e, err)
				s.eventCounts["parts of batches that a move has divided again"] += min(1, len(next))
				run(next)
			})
			if cancels = append(cancels, cancel); hasLeft {
				cancel()
			}
		}
	}
	requests := b.Start()
	if len(requests) > 1 {
		s.eventCounts["batches for several groups"]++
	}
	run(requests)
	return func() {
		hasLeft = true
		for _, cancel := range cancels {
			cancel()
		}
	}
}
