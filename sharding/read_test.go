package sharding

import (
	"errors"
	"sync/atomic"
	"testing"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// answering is a group that this node leads, with answers given by the test.
type answering struct {
	*world
	query func(any) any
}

func (a *answering) ChangeMember(c consensus.MemberChangeRequest) {
	c.Done(consensus.ErrUnknownChange)
}

func (a *answering) Progress() []consensus.PeerProgress { return nil }

func (a *answering) TransferLeader(consensus.NodeID) error { return nil }

func (a *answering) Query(q any, done func(any, error)) { done(a.query(q), nil) }

// R11: a lease can end while its locks in other groups are read. It must not be shown as
// alive without these locks.
func TestR11LeaseThatEndsDuringARead(t *testing.T) {
	w := newWorld(t)
	w.leads(here, 5)
	ring := w.router.core.AdoptedTopology.Current().Ring
	otherNamespace := "a"
	for ring.GroupForHash(lease.HashNamespace(otherNamespace)) == ring.GroupForHash(lease.HashNamespace("jobs")) {
		otherNamespace += "a"
	}
	ended, alive, near := lease.NewID("jobs", [12]byte{1}), lease.NewID("jobs", [12]byte{2}), lease.NewID("jobs", [12]byte{3})
	views := map[lease.ID]*leasepb.LeaseView{}
	var dropped atomic.Bool
	all := &answering{world: w, query: func(q any) any {
		switch q := q.(type) {
		case *shardpb.LeasesQuery:
			return &shardpb.Page{Leases: []*leasepb.LeaseView{views[ended], views[alive], views[near]}}
		case *shardpb.LeaseQuery:
			if lease.IDFromBytes(q.Lease) == ended && dropped.Load() {
				return lease.ErrLeaseNotFound
			}
			return views[lease.IDFromBytes(q.Lease)]
		case *shardpb.RemoteLeaseQuery:
			if lease.IDFromBytes(q.Lease) == ended {
				dropped.Store(true)
				return &leasepb.LeaseView{}
			}
			v := &leasepb.LeaseView{}
			for _, namespace := range q.Namespaces {
				v.Locks = append(v.Locks, &leasepb.Grant{Namespace: namespace, Lock: "x", Token: 7})
			}
			return v
		}
		t.Errorf("asked %T", q)
		return nil
	}}
	w.router.core.LocalReplica = func(consensus.GroupID) routing.GroupClient { return all }
	reset := func() {
		dropped.Store(false)
		for _, id := range []lease.ID{ended, alive, near} {
			views[id] = &leasepb.LeaseView{Lease: id[:], Namespace: "jobs"}
			if id != near {
				views[id].RemoteNamespaces = []string{otherNamespace}
			}
		}
	}
	reset()
	leases, _, err := w.router.ListLeases(t.Context(), lease.ListOptions{Namespace: "jobs", Limit: 10})
	if err != nil || len(leases) != 2 || lease.IDFromBytes(leases[0].Lease) != alive || len(leases[0].Locks) != 1 || lease.IDFromBytes(leases[1].Lease) != near {
		t.Errorf("listed %v, %v", leases, err)
	}
	reset()
	if v, err := w.router.ReadLease(t.Context(), ended); !errors.Is(err, lease.ErrLeaseNotFound) {
		t.Errorf("shown as %v, %v", v, err)
	}
	if v, err := w.router.ReadLease(t.Context(), alive); err != nil || len(v.Locks) != 1 {
		t.Errorf("shown as %v, %v", v, err)
	}
}

// The locks of a lease in one group are read with one query.
func TestR11EachGroupIsAskedOnce(t *testing.T) {
	w := newWorld(t)
	w.leads(here, 5)
	ring := w.router.core.AdoptedTopology.Current().Ring
	id := lease.NewID("jobs", [12]byte{1})
	v := &leasepb.LeaseView{Lease: id[:], Namespace: "jobs"}
	for name := "a"; len(v.RemoteNamespaces) < 3; name += "a" {
		if ring.GroupForHash(lease.HashNamespace(name)) != ring.GroupForHash(id.HomeHash()) {
			v.RemoteNamespaces = append(v.RemoteNamespaces, name)
		}
	}
	var asked atomic.Int64
	all := &answering{world: w, query: func(q any) any {
		remote, ok := q.(*shardpb.RemoteLeaseQuery)
		if !ok {
			return v
		}
		asked.Add(1)
		there := &leasepb.LeaseView{}
		for _, namespace := range remote.Namespaces {
			there.Locks = append(there.Locks, &leasepb.Grant{Namespace: namespace, Lock: "x"})
		}
		return there
	}}
	w.router.core.LocalReplica = func(consensus.GroupID) routing.GroupClient { return all }
	if got, err := w.router.ReadLease(t.Context(), id); err != nil || len(got.Locks) != 3 || asked.Load() != 1 {
		t.Errorf("asked %d times: %v, %v", asked.Load(), got, err)
	}
}
