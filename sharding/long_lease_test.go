package sharding

import (
	"errors"
	"strconv"
	"testing"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

func TestHolderOutsideItsHomeGroup(t *testing.T) {
	for ttl, validity := range map[time.Duration]time.Duration{api.MaxLongTTL: time.Hour, 2 * time.Hour: 2 * time.Hour} {
		runInBubble(t, ttl.String(), func(t *testing.T) { testHolderOutsideItsHomeGroup(t, ttl, validity) })
	}
}

func testHolderOutsideItsHomeGroup(t *testing.T, ttl, validity time.Duration) {
	n, ctx := startNodes(t, 1)[0], t.Context()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	wantNearly := func(what string, millis int64, want time.Duration) {
		t.Helper()
		if got := time.Duration(millis) * time.Millisecond; got > want || got < want-time.Minute {
			t.Errorf("%s: %v, want %v", what, got, want)
		}
	}
	id, other := lease.NewID("home", [12]byte{1}), lease.NewID("home", [12]byte{2})
	for _, id := range []lease.ID{id, other} {
		op := &leasepb.CreateLease{Lease: id[:], Namespace: "home", New: &leasepb.NewLease{TtlMs: ttl.Milliseconds()}}
		_, err := n.ExecuteCommand(ctx, &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: op}})
		check(err)
	}
	away, ring := "home", n.Topology().Ring
	for i := 0; ring.GroupForHash(lease.HashNamespace(away)) == ring.GroupForHash(id.HomeHash()); i++ {
		away = "away" + strconv.Itoa(i)
	}
	acquire := func(id lease.ID, lock string, namespaces ...string) (*leasepb.Result, error) {
		op := &leasepb.Acquire{Lease: id[:]}
		for _, namespace := range namespaces {
			op.Locks = append(op.Locks, &leasepb.LockRequest{Namespace: namespace, Lock: lock, Permits: 1})
		}
		return n.ExecuteCommand(ctx, &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: op}})
	}
	for lock, namespaces := range map[string][]string{"direct": {away}, "transaction": {away, "home"}} {
		granted, err := acquire(id, lock, namespaces...)
		check(err)
		wantNearly(lock, granted.ExpiresInMs, validity)
	}

	read, _, err := n.ReadLock(ctx, api.LockRead{Namespace: away, Lock: "direct"})
	check(err)
	listed, _, err := n.ListLocks(ctx, api.LocksPage{Namespace: away, Limit: 10})
	check(err)
	_, err = acquire(other, "direct", away)
	held, isHeld := errors.AsType[*lease.LockHeldError](err)
	if !isHeld {
		t.Fatal(err)
	}
	for what, v := range map[string]*leasepb.LockView{"read": read, "list": listed[0], "refusal": held.BlockingLocks[0]} {
		wantNearly("the end in a "+what, v.Holders[0].ExpiresInMs, ttl)
		wantNearly("the TTL in a "+what, v.Holders[0].TtlMs, ttl)
	}

	_, err = n.ExecuteCommand(ctx, &leasepb.Command{
		Ending: &leasepb.Ending{ForcedBy: "ops"},
		Op:     &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id[:], Forced: true, Reason: "urgent"}},
	})
	check(err)
	for _, namespace := range []string{"home", away} {
		closed, _, err := n.ReadLock(ctx, api.LockRead{Namespace: namespace, Lock: "transaction"})
		check(err)
		wantNearly("the delay in "+namespace, closed.LockDelayLeftMs, validity)
		history, err := n.ReadHistory(ctx, namespace, "transaction")
		check(err)
		if len(history.Holds) != 1 || history.Holds[0].ForcedBy != "ops" {
			t.Errorf("the history in %s is %v", namespace, history)
		}
	}
}
