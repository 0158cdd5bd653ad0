package datagroup

import (
	"testing"

	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// R4: no outcome of a transaction ends a holder. So the keepalive of a shared lock must not depend on the home group
// of a multi-lock that has reserved it, which may have lost its majority.
func TestR4HolderIsConfirmedDespiteAnIntent(t *testing.T) {
	h := newHomeRig(t)
	reserveShared := func(n byte) uint64 {
		cmd := h.preparing(n, uint64(n), "x", 0, false)
		cmd.GetPrepare().Acquire.Locks[0].Mode = leasepb.Mode_MODE_SHARED
		return h.do(cmd).result.Grants[0].Token
	}
	h.finish(1, 1, "x", reserveShared(1))
	reserveShared(2)
	readFor := func(n byte) any {
		id := h.remoteLeaseID(n)
		return h.s.Query(h.now, h.now, &shardpb.LockQuery{Namespace: "jobs", Lock: "x", Lease: id[:]})
	}

	if view, _ := readFor(1).(*leasepb.LockView); !view.GetFound() {
		t.Errorf("the holder is not confirmed immediately: %v", view)
	}
	h.expect()
	if _, waits := readFor(2).(*routing.Promise); !waits {
		t.Error("the lease with the intent gets a response before its home group is queried")
	}
	h.expect("query")
}
