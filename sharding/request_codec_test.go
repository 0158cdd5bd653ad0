package sharding

import (
	"errors"
	"math"
	"testing"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/datagroup"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// A command that this version cannot decode is refused before it is proposed. In the log it
// would stop every replica of the group, at each start again.
func TestUnreadableCommandIsNotProposed(t *testing.T) {
	unknown := []byte{0xfa, 0x3f, 0} // only a field with the number 1023
	for _, id := range []consensus.GroupID{routing.SystemGroup, 1} {
		g := &refusingGroup{}
		raw := shardpb.MustMarshal(&shardpb.Request{Group: uint64(id), Term: 1, Ask: &shardpb.Request_Command{Command: unknown}})
		var err error
		coreWithShard(newLoopback().Shard).ServeRequest(2, func(consensus.GroupID) routing.GroupClient { return g }, raw, func(answer []byte) {
			_, err = routing.DecodeResponse(id, answer)
		})
		if !errors.Is(err, routing.ErrMalformed) || g.proposals != 0 {
			t.Errorf("group %d answered %v, %d entries proposed", id, err, g.proposals)
		}
	}
}

// coreWithShard returns a Core with a replica of group 1.
func coreWithShard(sh *datagroup.Shard) *Core {
	c := NewCore(CoreConfig{Requests: routing.Config{Now: func() time.Duration { return time.Second }}})
	c.shards.Store(&map[consensus.GroupID]*datagroup.Shard{1: sh})
	return c
}

type refusingGroup struct {
	routing.GroupClient
	proposals int
}

func (g *refusingGroup) Propose(p consensus.Proposal) {
	g.proposals++
	p.Done(nil, consensus.ErrStopped)
}

// loopback is a data group of a single replica, which applies each command at once.
type loopback struct {
	routing.GroupClient
	*datagroup.Shard
	now   time.Duration
	index uint64
}

func newLoopback() *loopback {
	r := routing.NewRequests(routing.Config{Now: func() time.Duration { return time.Second }, WallClock: time.Now})
	r.AdoptedTopology.Publish(&routing.Topology{ClusterFormat: lease.Format})
	all := []*leasepb.HashRange{{Last: math.MaxUint64}}
	g := &loopback{Shard: datagroup.NewShard(1, all, datagroup.Config{ElectionTimeout: time.Second}, r), now: time.Second}
	g.StartLeading(g.now, 1)
	g.pass(0)
	return g
}

// pass applies all that the leader proposes within a time.
func (g *loopback) pass(d time.Duration) {
	g.now += d
	for proposals, _ := g.CollectProposals(g.now, 0); len(proposals) > 0; proposals, _ = g.CollectProposals(g.now, 0) {
		for _, p := range proposals {
			g.Propose(p)
		}
	}
}

func (g *loopback) Propose(p consensus.Proposal) {
	g.index++
	p.Done(g.Apply(g.now, consensus.Entry{Index: g.index, Term: 1, Data: p.Data, ProposedAt: g.now}), nil)
}

func (g *loopback) Query(q any, done func(any, error)) { done(g.Shard.Query(g.now, g.now, q), nil) }

func (g *loopback) PostTask(f func(time.Duration)) { f(g.now) }

func (g *loopback) Status() consensus.ReplicaStatus {
	return consensus.ReplicaStatus{IsLeading: true, Term: 1}
}

func (g *loopback) Progress() []consensus.PeerProgress { return nil }

func (g *loopback) AppliedIndex() uint64 { return g.index }

func (g *loopback) ChangeMember(c consensus.MemberChangeRequest) {
	c.Done(consensus.ErrUnknownChange)
}

// FuzzRequest checks that no bytes from another node make this one panic.
func FuzzRequest(f *testing.F) {
	for _, q := range []routing.ReplicaRequest{
		{Command: shardpb.MustMarshal(oneShot("jobs", "l", time.Minute, time.Second))},
		{Command: []byte("garbage")},
		{Query: &shardpb.KeepaliveQuery{Leases: make([]byte, 32)}},
		{Query: &shardpb.LockQuery{Namespace: "jobs", Lock: "l"}},
		{Query: &shardpb.LeaseQuery{Lease: []byte{1}}},
		{Query: &shardpb.LocksQuery{Namespace: "jobs", Prefix: "p", After: "a", Limit: -1}},
		{Query: &shardpb.LeasesQuery{After: []byte("x"), Limit: 1 << 40}},
		{Query: &shardpb.NamespacesQuery{}},
		{Query: &shardpb.JobsQuery{After: "x", Limit: -1}},
		{Query: &shardpb.LockQuery{Namespace: "jobs", Lock: "l", Wait: true, After: 1 << 40}},
		{Query: &shardpb.EventsQuery{Namespace: "jobs", After: 1 << 40, Wait: true}},
	} {
		raw, err := q.Encode(1, 2)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(raw)
	}
	f.Add([]byte{})
	f.Add(shardpb.MustMarshal(&shardpb.Request{Ask: &shardpb.Request_FullNotice{FullNotice: &shardpb.FullNotice{}}}))
	f.Fuzz(func(t *testing.T, raw []byte) {
		r := newLoopback()
		r.Propose(consensus.Proposal{Data: shardpb.MustMarshal(oneShot("jobs", "l", time.Minute, 0)), Done: func(any, error) {}})
		answers := 0
		cancel := coreWithShard(r.Shard).ServeRequest(2, func(id consensus.GroupID) routing.GroupClient {
			if id != 1 {
				return nil
			}
			return r
		}, raw, func(answer []byte) {
			answers++
			if _, err := routing.DecodeResponse(1, answer); err != nil && errors.Is(err, routing.ErrMalformed) {
				return
			}
		})
		if cancel != nil {
			cancel(false)
		}
		r.pass(time.Hour)
		if answers != 1 {
			t.Fatalf("%d answers", answers)
		}
	})
}
