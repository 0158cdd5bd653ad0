package sharding

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// withdrawable is a keyed acquire that a test sends several times.
type withdrawable struct {
	t     *testing.T
	lease []byte // nil: one-shot
	locks []string
}

func (w withdrawable) command() *leasepb.Command {
	cmd := acquireBy(w.lease, time.Minute, w.locks...)
	if w.lease == nil {
		cmd.GetAcquire().OneShot = &leasepb.NewLease{TtlMs: time.Hour.Milliseconds()}
	}
	hash := sha256.Sum256([]byte(w.locks[0]))
	cmd.Key = &leasepb.IdempotencyKey{Hash: hash[:16], BodyHash: hash[16:]}
	return cmd
}

func (w withdrawable) acquire(n *Node) error {
	_, err := n.ExecuteCommand(w.t.Context(), w.command())
	return err
}

func (w withdrawable) withdraw(n *Node) {
	w.t.Helper()
	cmd := w.command()
	lease.MakeWithdrawal(cmd.GetAcquire())
	_, err := n.ExecuteCommand(w.t.Context(), cmd)
	w.requireWithdrawn("the withdrawal", err)
}

func (w withdrawable) requireWithdrawn(request string, err error) {
	w.t.Helper()
	if !errors.Is(err, lease.ErrWithdrawn) {
		w.t.Fatalf("%v: %s ends with %v", w.locks, request, err)
	}
}

func readLockByName(t *testing.T, n *Node, name string) *leasepb.LockView {
	t.Helper()
	namespace, lock, _ := strings.Cut(name, "/")
	v, _, err := n.ReadLock(t.Context(), api.LockRead{Namespace: namespace, Lock: lock})
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// R30: whenever a withdrawal arrives, and wherever the lease and the locks are, it leaves nothing of its acquire.
func TestR30WithdrawalLeavesNothing(t *testing.T) {
	moments := map[string]func(w withdrawable, nodes []*Node, rival []byte){
		"before the acquire": func(withdrawable, []*Node, []byte) {},
		"after the grant": func(w withdrawable, nodes []*Node, _ []byte) {
			if err := errors.Join(w.acquire(nodes[0]), w.acquire(nodes[1])); err != nil {
				w.t.Fatal(err)
			}
		},
		"during the wait": func(w withdrawable, nodes []*Node, rival []byte) {
			last := w.locks[len(w.locks)-1]
			blocking, ended := held(w.t, nodes[0], rival, last), make(chan error, 2)
			for _, n := range nodes[:2] {
				go func() { ended <- w.acquire(n) }()
			}
			within(w.t, time.Minute, "the acquire waits", func() bool {
				return readLockByName(w.t, nodes[0], last).QueueLength == 1
			})
			synctest.Wait()
			w.withdraw(nodes[2])
			w.requireWithdrawn("the wait", <-ended)
			w.requireWithdrawn("its overlapping retry", <-ended)
			if _, err := nodes[0].ExecuteCommand(w.t.Context(), release(blocking)); err != nil {
				w.t.Fatal(err)
			}
		},
	}
	for moment, prepare := range moments {
		runInBubble(t, moment, func(t *testing.T) {
			nodes := startNodes(t, 3)
			namespaces := inGroups(t, nodes[0])
			here, there := namespaces[0], namespaces[1]
			rival := leaseIn(t, nodes[0], there)
			for i, id := range [][]byte{nil, leaseIn(t, nodes[0], here)} {
				for j, in := range [][]string{{here}, {there}, {there, there}, {here, there}, {there, here}} {
					w := withdrawable{t: t, lease: id}
					for k, namespace := range in {
						w.locks = append(w.locks, fmt.Sprintf("%s/%d-%d-%d", namespace, i, j, k))
					}
					prepare(w, nodes, rival)
					w.withdraw(nodes[2])
					w.requireWithdrawn("a late copy", w.acquire(nodes[0]))
					for _, lock := range w.locks {
						if v := readLockByName(t, nodes[0], lock); len(v.Holders) > 0 {
							t.Errorf("%v: %s is held after the withdrawal", w.locks, lock)
						}
						// The round of an aborted transaction ends in the background, and is never granted.
						within(t, time.Minute, lock+" is unused", func() bool {
							v := readLockByName(t, nodes[0], lock)
							return len(v.Holders) == 0 && v.QueueLength == 0 && !v.Reserved
						})
					}
				}
			}
		})
	}
}

// R30: a withdrawal releases no lock that another request of the lease has acquired too, in any group.
func TestR30WithdrawalKeepsWhatOthersRelyOn(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		n := startNodes(t, 1)[0]
		namespaces := inGroups(t, n)
		here, there := namespaces[0], namespaces[1]
		id := leaseIn(t, n, here)
		w := withdrawable{t, id, []string{here + "/before", there + "/before", here + "/after", there + "/after"}}
		kept := []*leasepb.Grant{held(t, n, id, w.locks[0]), held(t, n, id, w.locks[1])}
		if err := w.acquire(n); err != nil {
			t.Fatal(err)
		}
		kept = append(kept, held(t, n, id, w.locks[2]), held(t, n, id, w.locks[3]))
		w.withdraw(n)
		for _, g := range kept {
			requireHeld(t, n, g)
		}
	})
}
