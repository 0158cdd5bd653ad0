package sharding

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// keyedRelease sends one copy of a release without tokens, and returns the locks that the response lists as released.
func keyedRelease(t *testing.T, n *Node, of []byte, isMulti bool, locks ...string) (released []string, err error) {
	op := &leasepb.Release{Lease: of, Multi: isMulti}
	for _, l := range acquireBy(of, 0, locks...).GetAcquire().Locks {
		op.Locks = append(op.Locks, &leasepb.ReleaseRef{Namespace: l.Namespace, Lock: l.Lock})
		op.Namespace = op.Locks[0].Namespace
	}
	key := &leasepb.IdempotencyKey{Hash: of[4:], BodyHash: of[4:]}
	r, err := n.ExecuteCommand(t.Context(), &leasepb.Command{Key: key, Op: &leasepb.Command_Release{Release: op}})
	for _, g := range r.GetReleased() {
		released = append(released, g.Namespace+"/"+g.Lock)
	}
	slices.Sort(released)
	return released, err
}

func requireHeld(t *testing.T, n *Node, g *leasepb.Grant) {
	t.Helper()
	v, _, err := n.ReadLock(t.Context(), api.LockRead{Namespace: g.Namespace, Lock: g.Lock, Token: g.Token})
	if err != nil || !v.Found {
		t.Errorf("%s/%s is not held under token %d: %v, %v", g.Namespace, g.Lock, g.Token, v, err)
	}
}

func addGroups(t *testing.T, n *Node, count int) {
	t.Helper()
	id, err := n.QueueChange(t.Context(), api.ChangeRequest{Kind: api.AddGroups, Add: count}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		c, err := n.ReadChange(t.Context(), id)
		if err == nil && c.State == api.ChangeDone {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the change does not complete: %+v, %v", c, err)
		}
	}
}

// R8: a late copy of a keyed release gets the first response and ends no newer grant, also in namespaces where the
// first copy found nothing, and after the namespaces have been spread over other groups.
func TestR8LateCopyOfAReleaseEndsNoNewerGrant(t *testing.T) {
	for _, form := range []string{"all", "list"} {
		runInBubble(t, form, func(t *testing.T) {
			n := startNodes(t, 1)[0]
			id := leaseIn(t, n, "home")
			var locks, listed, want []string
			for i := range 40 {
				lock := fmt.Sprintf("ns-%02d/x", i)
				locks = append(locks, lock)
				if g := held(t, n, id, lock); i%2 == 0 {
					want = append(want, lock)
				} else if _, err := n.ExecuteCommand(t.Context(), release(g)); err != nil {
					t.Fatal(err)
				}
			}
			if form == "list" {
				listed = locks
			}
			sendCopy := func() {
				t.Helper()
				if got, err := keyedRelease(t, n, id, true, listed...); err != nil || !slices.Equal(got, want) {
					t.Fatalf("released %v, %v; want %v", got, err, want)
				}
			}
			sendCopy()

			var newer []*leasepb.Grant
			for _, lock := range locks {
				newer = append(newer, held(t, n, id, lock))
			}
			sendCopy()
			addGroups(t, n, 4)
			sendCopy()
			for _, g := range newer {
				requireHeld(t, n, g)
			}
		})
	}
}

func TestR8LateCopyOfAReleaseThatCancelledAWait(t *testing.T) {
	inBubble(t, testR8LateCopyOfAReleaseThatCancelledAWait)
}

func testR8LateCopyOfAReleaseThatCancelledAWait(t *testing.T) {
	n := startNodes(t, 1)[0]
	namespaces := inGroups(t, n)
	for i, c := range []struct{ isMulti, isTransaction bool }{{false, false}, {true, false}, {false, true}, {true, true}} {
		lock, isMulti := fmt.Sprint(namespaces[1], "/", i), c.isMulti
		id, other := leaseIn(t, n, namespaces[0]), held(t, n, leaseIn(t, n, namespaces[1]), lock)
		locks := []string{lock}
		if c.isTransaction {
			locks = []string{namespaces[0] + "/free", lock}
		}
		waited := waits(t, n, id, time.Minute, locks...)
		if _, err := keyedRelease(t, n, id, isMulti, lock); err != nil {
			t.Fatal(err)
		}
		if err := <-waited; err == nil {
			t.Fatal("the cancelled request was granted")
		}
		if _, err := n.ExecuteCommand(t.Context(), release(other)); err != nil {
			t.Fatal(err)
		}
		newer := held(t, n, id, lock)
		if released, err := keyedRelease(t, n, id, isMulti, lock); err != nil || len(released) > 0 {
			t.Errorf("the copy released %v, %v", released, err)
		}
		requireHeld(t, n, newer)
	}
}

func TestR8RefusedReleaseIsNotRemembered(t *testing.T) {
	inBubble(t, testR8RefusedReleaseIsNotRemembered)
}

func testR8RefusedReleaseIsNotRemembered(t *testing.T) {
	n := startNodes(t, 1)[0]
	namespaces := inGroups(t, n)
	id, lock := leaseIn(t, n, namespaces[0]), namespaces[1]+"/x"
	if _, err := keyedRelease(t, n, id, true, lock); !errors.Is(err, lease.ErrNotHolder) {
		t.Fatalf("a release of a free lock: %v", err)
	}
	held(t, n, id, lock)
	if released, err := keyedRelease(t, n, id, true, lock); err != nil || !slices.Equal(released, []string{lock}) {
		t.Errorf("released %v, %v; want %s", released, err, lock)
	}
}
