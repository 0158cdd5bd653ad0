package datagroup

import (
	"errors"
	"testing"
	"time"

	"lockd/lease"
	"lockd/sharding/shardpb"
)

// R26: the keepalives of a fenced lease are refused, and neither postpone its expiry nor keep it from being
// checkpointed. Its lock stays taken for exactly its TTL, also under another leader.
func TestR26FencedLeaseIsNotRenewed(t *testing.T) {
	const ttl = 40 * time.Second
	r := newRig(t)
	r.create(1, ttl, 0)
	r.grant(1, "x", 0)
	r.depose()
	r.s.State.FenceLeases()
	r.elect()
	for passed := time.Duration(0); passed < ttl; passed += time.Second {
		if holders := r.view("x").Holders; len(holders) != 1 || !holders[0].IsFenced {
			t.Fatalf("the holders after %v are %v", passed, holders)
		}
		r.s.ExpectQuery(r.now, keepaliveOf(1))
		if got := r.renew(1); got.Outcome != shardpb.Renewed_RENEWED_NOT_FOUND {
			t.Fatalf("keepalive after %v: %+v", passed, got)
		}
		for _, other := range []time.Duration{time.Second, ttl, time.Hour} {
			id := leaseID(1)
			got := r.s.Query(r.now, r.now, &shardpb.ChangeTTL{Lease: id[:], TtlMs: other.Milliseconds()})
			if err, _ := got.(error); !errors.Is(err, lease.ErrLeaseNotFound) {
				t.Fatalf("the TTL %v after %v: %v", other, passed, got)
			}
		}
		if passed == ttl/2 { // the checkpoint was just written
			r.depose()
			r.elect()
		}
		r.pass(time.Second)
	}
	if r.isAlive(1) || len(r.view("x").Holders) != 0 {
		t.Error("the lease has outlived its TTL")
	}
}
