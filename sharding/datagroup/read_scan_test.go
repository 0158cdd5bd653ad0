package datagroup

import (
	"testing"
	"time"

	"lockd/consensus"
	"lockd/internal/overload"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// manualHost runs scans when the test says so.
type manualHost struct{ scans []func() }

func (h *manualHost) RunScan(scan func())                 { h.scans = append(h.scans, scan) }
func (h *manualHost) NoteShed(uint64, overload.Kind, int) {}
func (h *manualHost) HasBacklog() bool                    { return false }

func (h *manualHost) runAll() {
	for ; len(h.scans) > 0; h.scans = h.scans[1:] {
		h.scans[0]()
	}
}

func (r *rig) useManualHost() *manualHost {
	host := new(manualHost)
	r.s.config.Host = host
	r.s.requests.LocalReplica = func(consensus.GroupID) routing.GroupClient { return r }
	return host
}

func (r *rig) listHeld() *routing.Promise {
	return r.s.Query(r.now, r.now, &shardpb.LocksQuery{Namespace: "jobs", HeldOnly: true, Limit: 10}).(*routing.Promise)
}

func TestR35ScansLeaveTheGroupsGoroutine(t *testing.T) {
	r := newRig(t)
	host := r.useManualHost()
	for _, q := range []any{
		&shardpb.LocksQuery{Namespace: "jobs", Limit: 1}, &shardpb.LeasesQuery{Limit: 1, Owner: "o"},
		&shardpb.LeasesQuery{LongestTtl: true}, &shardpb.NamespacesQuery{Limit: 1}, &shardpb.WaitsQuery{Limit: 1},
		&shardpb.JobsQuery{Limit: 1},
	} {
		promise, ok := r.s.Query(r.now, r.now, q).(*routing.Promise)
		if !ok || promise.IsSettled {
			t.Fatalf("%T was answered in the turn", q)
		}
		if host.runAll(); promise.Respond == nil {
			t.Errorf("%T: %v", q, promise.Err)
		}
	}
}

func TestR35ScanShowsOneMoment(t *testing.T) {
	r := newRig(t)
	host := r.useManualHost()
	r.grant(1, "a", time.Minute)
	r.grant(2, "b", time.Minute)
	list := r.listHeld()
	r.release(1, "a")
	r.grant(3, "c", time.Minute)
	host.runAll()
	locks := list.Respond.(*shardpb.Page).Locks
	if len(locks) != 2 || locks[0].Holders[0].ExpiresInMs != 0 || locks[1].Holders[0].ExpiresInMs != 60_000 {
		t.Errorf("listed %v", locks)
	}
}

// R4: the transaction may have been committed, and its client notified, before the list began.
func TestR35ScanRepeatsAfterATransactionEnds(t *testing.T) {
	h := newHomeRig(t)
	host := h.useManualHost()
	token := h.reserves(1, 5, "x")
	list := h.listHeld()
	h.finish(1, 5, "x", token)
	host.runAll()
	if page, _ := list.Respond.(*shardpb.Page); len(page.GetLocks()) != 1 {
		t.Errorf("listed %v, %v", page, list.Err)
	}
}

func TestR35ScansAreBoundedAndEndWithTheLeadership(t *testing.T) {
	r := newRig(t)
	host := r.useManualHost()
	for range maxOpenScans - 1 {
		r.listHeld().Abandon()
	}
	last := r.listHeld()
	if got := r.s.Query(r.now, r.now, &shardpb.NamespacesQuery{Limit: 1}); got != consensus.ErrOverloaded {
		t.Errorf("one scan too many got %v", got)
	}
	r.depose()
	host.runAll()
	if !routing.CertainlyNotDone(last.Err) || r.s.openScans != 0 {
		t.Errorf("got %v, and %d scans are open", last.Err, r.s.openScans)
	}
}
