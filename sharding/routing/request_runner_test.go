package routing

import (
	"errors"
	"slices"
	"testing"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/sharding/ring"
	"lockd/sharding/shardpb"
)

// silentPeers records the nodes that are called, and never responds.
type silentPeers struct{ called []consensus.NodeID }

func (p *silentPeers) Call(to consensus.NodeID, _ []byte, _ func([]byte, error)) (cancel func()) {
	p.called = append(p.called, to)
	return func() {}
}

// replaceGroup removes group 1, and gives its namespaces to group 2 on another node.
func (r *batchRig) replaceGroup() *silentPeers {
	peers := new(silentPeers)
	r.Peers = peers
	r.LocalReplica = func(consensus.GroupID) GroupClient { return nil }
	r.AfterFunc = func(d time.Duration, _ func()) Timer { return time.NewTimer(d) }
	r.changeTopology(func(t *Topology) {
		t.Ring = ring.New([]ring.GroupWeight{{Group: 2, Weight: 1}})
		t.DataGroups = []*shardpb.Group{{Group: 2, Replicas: []uint64{uint64(there)}}}
	})
	return peers
}

func TestRequestFollowsItsHashOutOfARemovedGroup(t *testing.T) {
	r := newBatchRig(t)
	request := r.NewRequestByHash(lease.HashNamespace("a"), &QueryRequest{Query: &shardpb.JobsQuery{}})
	peers := r.replaceGroup()
	r.Run(request, func(err error) { t.Errorf("the request has completed with %v", err) })
	if request.Group() != 2 || !slices.Equal(peers.called, []consensus.NodeID{there}) {
		t.Errorf("the request is for group %d, and has called the nodes %v", request.Group(), peers.called)
	}
}

func TestBatchIsDividedAgainIfItsGroupIsRemoved(t *testing.T) {
	r := newBatchRig(t)
	batch, requests := r.start(batchOf("+a"))
	r.replaceGroup()
	next := batch.Continue(requests[0], r.RunAndWait(t.Context(), requests[0], nil))
	if len(next) != 1 || next[0].Group() != 2 {
		t.Errorf("the batch continues with %v, want one request to group 2", next)
	}
}

func TestRequestThatNamesARemovedGroupFails(t *testing.T) {
	r := newBatchRig(t)
	request := r.NewLeaderRequest(1, &QueryRequest{Query: &shardpb.JobsQuery{}})
	r.replaceGroup()
	if err := r.RunAndWait(t.Context(), request, nil); !errors.Is(err, ErrNotStarted) {
		t.Errorf("got %v, want %v", err, ErrNotStarted)
	}
}
