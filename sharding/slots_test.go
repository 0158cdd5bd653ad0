package sharding

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"lockd/lease"
	"lockd/lease/leasepb"
)

var phones = []string{"pixel-7", "pixel-8", "iphone-15"}

// phoneRequest is a keyed acquire of one of phones from each of some locks.
type phoneRequest struct {
	t     *testing.T
	key   string
	lease []byte // nil: one-shot
	locks []string
}

func (r phoneRequest) command(wait time.Duration) *leasepb.Command {
	cmd := acquireBy(r.lease, wait, r.locks...)
	if r.lease == nil {
		cmd.GetAcquire().OneShot = &leasepb.NewLease{TtlMs: time.Minute.Milliseconds()}
	}
	for _, l := range cmd.GetAcquire().Locks {
		l.Mode, l.Limit, l.Slots, l.Pool = leasepb.Mode_MODE_PERMIT, int64(len(phones)), true, phones
	}
	hash := sha256.Sum256(fmt.Append(nil, r.key, r.locks))
	cmd.Key = &leasepb.IdempotencyKey{Hash: hash[:16], BodyHash: hash[16:]}
	return cmd
}

// mustGet sends the request, which must get the same slot of each lock.
func (r phoneRequest) mustGet(n *Node, slot int32) []*leasepb.Grant {
	r.t.Helper()
	result, err := n.ExecuteCommand(r.t.Context(), r.command(10*time.Second))
	if err != nil {
		r.t.Fatalf("%s for %v: %v", r.key, r.locks, err)
	}
	r.checkGrants(result, slot)
	return result.Grants
}

func (r phoneRequest) checkGrants(result *leasepb.Result, slot int32) {
	r.t.Helper()
	if len(result.GetGrants()) != len(r.locks) {
		r.t.Errorf("%s for %v: got %v", r.key, r.locks, result)
	}
	for _, g := range result.GetGrants() {
		if !slices.Equal(g.Slots, []int32{slot}) || !slices.Equal(g.Resources, phones[slot:slot+1]) {
			r.t.Errorf("%s for %v: got %v, want the slot %d", r.key, r.locks, g, slot)
		}
	}
}

// startWaiting returns when the request waits. await checks that it is granted a slot.
func (r phoneRequest) startWaiting(n *Node) (await func(slot int32)) {
	r.t.Helper()
	granted := make(chan *leasepb.Result, 1)
	go func() {
		result, err := n.ExecuteCommand(r.t.Context(), r.command(40*time.Second))
		if err != nil {
			r.t.Errorf("%s for %v: %v", r.key, r.locks, err)
		}
		granted <- result
	}()
	eventually(r.t, "the request waits", func() bool {
		return slices.ContainsFunc(r.locks, func(l string) bool { return readLockByName(r.t, n, l).QueueLength > 0 })
	})
	synctest.Wait()
	return func(slot int32) {
		r.t.Helper()
		r.checkGrants(<-granted, slot)
	}
}

// phoneRequests returns a request of each shape, with locks of its own: one-shot or with a lease, and for locks in
// the lease's group, in another one, or in both. Lock names do not depend on the key.
func phoneRequests(t *testing.T, n *Node, namespaces []string, key string) (requests []phoneRequest) {
	here, there := namespaces[0], namespaces[1]
	for i, id := range [][]byte{nil, leaseIn(t, n, here)} {
		for j, in := range [][]string{{here}, {there}, {there, there}, {here, there}, {there, here}} {
			r := phoneRequest{t: t, key: key, lease: id}
			for k, namespace := range in {
				r.locks = append(r.locks, fmt.Sprintf("%s/%d-%d-%d", namespace, i, j, k))
			}
			requests = append(requests, r)
		}
	}
	return requests
}

func releaseAll(t *testing.T, n *Node, grants []*leasepb.Grant) {
	t.Helper()
	for _, g := range grants {
		if _, err := n.ExecuteCommand(t.Context(), release(g)); err != nil {
			t.Fatal(err)
		}
	}
}

// R32: holders, remembered keys and waiting requests keep their slots and pools, wherever the lease and the locks are.
func TestR32SlotsOutlastChangesOfTheCluster(t *testing.T) {
	// nodes[0] has the waiting requests, and must stay.
	changes := map[string]func(t *testing.T, nodes []*Node, namespaces []string){
		"nothing": func(*testing.T, []*Node, []string) {},
		"new leaders": func(t *testing.T, nodes []*Node, namespaces []string) {
			for _, namespace := range namespaces {
				if err := nodes[0].TransferLeadership(t.Context(), groupOf(nodes[0], namespace), "n3"); err != nil {
					t.Fatal(err)
				}
			}
			stopNode(t, nodes[2])
		},
		"a move": func(t *testing.T, nodes []*Node, namespaces []string) {
			groups := func() []uint64 {
				return []uint64{groupOf(nodes[0], namespaces[0]), groupOf(nodes[0], namespaces[1])}
			}
			for before := groups(); groups()[0] == before[0] || groups()[1] == before[1]; {
				addGroups(t, nodes[0], 2)
			}
		},
	}
	for name, change := range changes {
		runInBubble(t, name, func(t *testing.T) {
			nodes := startNodes(t, 3)
			n, namespaces := nodes[0], inGroups(t, nodes[0])
			var holders [3][]phoneRequest
			var middle [][]*leasepb.Grant
			for slot := range holders {
				holders[slot] = phoneRequests(t, n, namespaces, fmt.Sprint("holder ", slot))
				for _, r := range holders[slot] {
					if grants := r.mustGet(nodes[slot], int32(slot)); slot == 1 {
						middle = append(middle, grants)
					}
				}
			}
			var waits []func(int32)
			for _, r := range phoneRequests(t, n, namespaces, "waiter") {
				waits = append(waits, r.startWaiting(n))
			}

			change(t, nodes, namespaces)

			for i, r := range holders[2] {
				r.mustGet(nodes[1], 2) // a retry
				releaseAll(t, n, middle[i])
				waits[i](1)
				if r.lease != nil {
					r.key = "again"
					r.mustGet(n, 2)
				}
				r.key, r.lease = "other pool", nil
				other := r.command(0)
				other.GetAcquire().Locks = other.GetAcquire().Locks[:1]
				other.GetAcquire().Locks[0].Pool = []string{"x", "y", "z"}
				if _, err := n.ExecuteCommand(t.Context(), other); !errors.Is(err, lease.ErrModeConflict) {
					t.Errorf("%v with another pool: %v", r.locks, err)
				}
			}
		})
	}
}

func TestR32TransactionWithAnotherPoolLeavesNothing(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		n := startNodes(t, 1)[0]
		namespaces := inGroups(t, n)
		free, used := namespaces[0]+"/phones", namespaces[1]+"/phones"
		phoneRequest{t: t, locks: []string{used}}.mustGet(n, 0)
		cmd := phoneRequest{t: t, locks: []string{free, used}}.command(time.Minute)
		for _, l := range cmd.GetAcquire().Locks {
			l.Pool = []string{"x", "y", "z"}
		}
		if _, err := n.ExecuteCommand(t.Context(), cmd); !errors.Is(err, lease.ErrModeConflict) {
			t.Fatalf("got %v", err)
		}
		phoneRequest{t: t, locks: []string{free}}.mustGet(n, 0)
	})
}

func TestR32RestoredHoldersKeepTheirSlots(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		n := startNodes(t, 1)[0]
		namespaces := inGroups(t, n)
		first, second := phoneRequests(t, n, namespaces, "first"), phoneRequests(t, n, namespaces, "second")
		for i := range first {
			grants := first[i].mustGet(n, 0)
			second[i].mustGet(n, 1)
			releaseAll(t, n, grants)
		}
		var archive bytes.Buffer
		if err := mustBackUp(t, n)(&archive); err != nil {
			t.Fatal(err)
		}
		disk, from := vfs.NewMem(), bytes.NewReader(archive.Bytes())
		options := RestoreOptions{GrantPause: new(time.Second)}
		if _, err := restoreInto(restoredConfig(t, disk, "data"), from, from.Size(), options); err != nil {
			t.Fatal(err)
		}
		restored, err := Open(t.Context(), restoredConfig(t, disk, "data"))
		if err != nil {
			t.Fatal(err)
		}
		defer restored.Close()
		within(t, 20*time.Second, "the restored cluster grants", func() bool {
			_, err := restored.ExecuteCommand(t.Context(), oneShot("probe", "a", time.Second, 0))
			return err == nil
		})
		for _, r := range second {
			r.lease = nil
			for _, slot := range []int32{0, 2} {
				r.key = fmt.Sprint("restored ", slot)
				r.mustGet(restored, slot)
			}
		}
	})
}
