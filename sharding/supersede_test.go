package sharding

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// deployment is a superseding acquire that a test sends several times. Its name is its owner and its key.
type deployment struct {
	t          *testing.T
	name, lock string
	lease      []byte // nil: one-shot
	hasNoKey   bool
}

func (d deployment) execute(ctx context.Context, n *Node) error {
	cmd := acquireBy(d.lease, 10*time.Minute, d.lock)
	a := cmd.GetAcquire()
	a.Supersede, a.Owner = true, d.name
	if d.lease == nil {
		a.OneShot = &leasepb.NewLease{TtlMs: time.Hour.Milliseconds()}
	}
	if hash := sha256.Sum256([]byte(d.name + d.lock)); !d.hasNoKey {
		cmd.Key = &leasepb.IdempotencyKey{Hash: hash[:16], BodyHash: hash[16:]}
	}
	_, err := n.ExecuteCommand(ctx, cmd)
	return err
}

// enqueue returns once the request is in the queue. The channel gets its outcome.
func (d deployment) enqueue(ctx context.Context, n *Node) <-chan error {
	d.t.Helper()
	done := make(chan error, 1)
	go func() { done <- d.execute(ctx, n) }()
	eventually(d.t, d.name+" waits", func() bool { return slices.Contains(queuedOwners(d.t, n, d.lock), d.name) })
	return done
}

// enqueueAndLeave leaves a request that has waited, and whose client was gone for longer than the grace period.
func (d deployment) enqueueAndLeave(n *Node) {
	d.t.Helper()
	ctx, leave := context.WithCancel(d.t.Context())
	done := d.enqueue(ctx, n)
	leave()
	<-done
	eventually(d.t, d.name+" has left", func() bool { return !slices.Contains(queuedOwners(d.t, n, d.lock), d.name) })
}

func (d deployment) requireSuperseded(err error, by deployment) {
	d.t.Helper()
	got, ok := errors.AsType[*lease.SupersededError](err)
	if !ok || got.Owner != by.name || by.lease != nil && !bytes.Equal(got.Lease[:], by.lease) {
		d.t.Fatalf("%s: %s ends with %v, want to be superseded by %s", d.lock, d.name, err, by.name)
	}
}

func queuedOwners(t *testing.T, n *Node, lock string) (owners []string) {
	t.Helper()
	for _, w := range readLockByName(t, n, lock).Queue {
		owners = append(owners, w.Owner)
	}
	return owners
}

func requireQueuedOwners(t *testing.T, n *Node, lock string, want ...string) {
	t.Helper()
	if got := queuedOwners(t, n, lock); !slices.Equal(got, want) {
		t.Fatalf("%s has the queue %q, want %q", lock, got, want)
	}
}

func requireGrantAfterRelease(t *testing.T, n *Node, of *leasepb.Grant, waiting <-chan error) {
	t.Helper()
	if _, err := n.ExecuteCommand(t.Context(), release(of)); err != nil {
		t.Fatal(err)
	}
	if err := <-waiting; err != nil {
		t.Fatalf("the newest request for %s/%s ends with %v", of.Namespace, of.Lock, err)
	}
}

// R33: one-shot leases, leases of the lock's group and those of another supersede each other, with or without keys.
func TestR33LeasesOfAnyGroup(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		nodes := startNodes(t, 3)
		namespaces := inGroups(t, nodes[0])
		newLease := func(kind int) []byte {
			if kind == 2 {
				return nil
			}
			return leaseIn(t, nodes[0], namespaces[kind])
		}
		for i := range 3 * 3 * 2 {
			lock := fmt.Sprint(namespaces[0], "/", i)
			holder := held(t, nodes[0], newLease(0), lock)
			older := deployment{t: t, name: "older", lock: lock, lease: newLease(i % 3), hasNoKey: i >= 9}
			newer := deployment{t: t, name: "newer", lock: lock, lease: newLease(i / 3 % 3), hasNoKey: i >= 9}
			first := older.enqueue(t.Context(), nodes[0])
			ctx, leave := context.WithCancel(t.Context())
			ordinary, plain := make(chan error, 1), acquireBy(newLease(1), time.Minute, lock)
			go func() {
				_, err := nodes[1].ExecuteCommand(ctx, plain)
				ordinary <- err
			}()
			eventually(t, "an ordinary request waits", func() bool { return len(queuedOwners(t, nodes[0], lock)) == 2 })
			second := newer.enqueue(t.Context(), nodes[2])
			older.requireSuperseded(<-first, newer)
			if !older.hasNoKey {
				older.requireSuperseded(older.execute(t.Context(), nodes[1]), newer)
			}
			requireQueuedOwners(t, nodes[1], lock, "newer", "")
			if queue := readLockByName(t, nodes[1], lock).Queue; !queue[0].Supersede || queue[1].Supersede {
				t.Errorf("the queue is shown as %v", queue)
			}
			requireGrantAfterRelease(t, nodes[0], holder, second)
			leave()
			if err := <-ordinary; err == nil {
				t.Errorf("the ordinary request is granted %s beside the newer one", lock)
			}
		}
	})
}

// R33: a lease that its home group has ended supersedes nothing.
func TestR33EndedLeaseCancelsNothing(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		n := startNodes(t, 1)[0]
		namespaces := inGroups(t, n)
		lock, id := namespaces[0]+"/l", leaseIn(t, n, namespaces[1])
		holder := held(t, n, leaseIn(t, n, namespaces[0]), lock)
		held(t, n, id, namespaces[0]+"/other")
		waiting := deployment{t: t, name: "alive", lock: lock}.enqueue(t.Context(), n)
		end := &leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id}}}
		if _, err := n.ExecuteCommand(t.Context(), end); err != nil {
			t.Fatal(err)
		}
		err := deployment{t: t, name: "ended", lock: lock, lease: id}.execute(t.Context(), n)
		if !errors.Is(err, lease.ErrLeaseNotFound) {
			t.Errorf("the request of the ended lease gets %v", err)
		}
		requireGrantAfterRelease(t, n, holder, waiting)
	})
}

// deployHistory is a held lock with a request that has left, one that was superseded, and one that waits.
type deployHistory struct {
	left, superseded, newest deployment
	holder                   *leasepb.Grant
	waiting                  <-chan error // the outcome of newest
}

// newDeployHistory uses leases with their home in a namespace, or one-shot leases if that is "".
func newDeployHistory(t *testing.T, n *Node, namespace, home string) *deployHistory {
	t.Helper()
	lock := namespace + "/from-" + home
	named := func(name string) deployment {
		d := deployment{t: t, name: name, lock: lock}
		if home != "" {
			d.lease = leaseIn(t, n, home)
			if err := n.ChangeTTL(t.Context(), lease.IDFromBytes(d.lease), time.Hour); err != nil {
				t.Fatal(err)
			}
		}
		return d
	}
	h := &deployHistory{left: named("left"), superseded: named("superseded"), newest: named("newest")}
	granted, err := n.ExecuteCommand(t.Context(), oneShot(namespace, "from-"+home, time.Hour, 0))
	if err != nil {
		t.Fatal(err)
	}
	h.holder = granted.Grants[0]
	h.left.enqueueAndLeave(n)
	first := h.superseded.enqueue(t.Context(), n)
	h.waiting = h.newest.enqueue(t.Context(), n)
	h.superseded.requireSuperseded(<-first, h.newest)
	return h
}

// requireOrder checks that retries cancel nothing, and that a new request still does.
func (h *deployHistory) requireOrder(t *testing.T, n *Node) {
	t.Helper()
	lock := h.newest.lock
	for _, old := range []deployment{h.left, h.superseded} {
		old.requireSuperseded(old.execute(t.Context(), n), h.newest)
	}
	requireQueuedOwners(t, n, lock, "newest")
	next := deployment{t: t, name: "next", lock: lock}
	waiting := next.enqueue(t.Context(), n)
	h.newest.requireSuperseded(<-h.waiting, next)
	requireGrantAfterRelease(t, n, h.holder, waiting)
}

func TestR33OrderOutlastsTheLeader(t *testing.T) {
	for _, handsOver := range []bool{true, false} {
		runInBubble(t, fmt.Sprint("hand-over ", handsOver), func(t *testing.T) {
			nodes := startNodes(t, 3)
			namespaces := inGroups(t, nodes[0])
			leader, other := leaderOf(t, nodes, namespaces[0])
			var histories []*deployHistory
			for _, home := range []string{"", namespaces[0], namespaces[1]} {
				histories = append(histories, newDeployHistory(t, other, namespaces[0], home))
			}
			if handsOver {
				if err := leader.HandOverLeadership(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			stopNode(t, leader)
			for _, h := range histories {
				h.requireOrder(t, other)
			}
		})
	}
}

// R33: a node that has missed the response to a request without a key sends it again, and gets the refusal.
func TestR33ResentRequestStaysSuperseded(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		nodes := startNodes(t, 3)
		leader, other := leaderOf(t, nodes, "jobs")
		holder := held(t, leader, leaseIn(t, leader, "jobs"), "jobs/l")
		cmd, wasLost, first := oneShot("jobs", "l", time.Minute, time.Minute), false, make(chan error, 1)
		cmd.GetAcquire().Supersede = true
		go func() {
			_, err := losingRouter(other, func() { wasLost = true }).ExecuteCommand(t.Context(), cmd)
			first <- err
		}()
		eventually(t, "the older request waits", func() bool { return queueLength(t, leader, "jobs", "l") == 1 })
		newer := deployment{t: t, name: "newer", lock: "jobs/l"}
		second := newer.enqueue(t.Context(), leader)
		deployment{t: t, name: "older"}.requireSuperseded(<-first, newer)
		if !wasLost {
			t.Error("no response was lost")
		}
		requireGrantAfterRelease(t, leader, holder, second)
	})
}

func TestR33OrderOutlastsMoves(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		n := startNodes(t, 1)[0]
		const count = 12
		name := func(i int) string { return fmt.Sprint("moving-", i%count) }
		var histories []*deployHistory
		var groups []uint64
		for i := range count {
			groups = append(groups, groupOf(n, name(i)))
			histories = append(histories, newDeployHistory(t, n, name(i), ""), newDeployHistory(t, n, name(i), name(i+1)))
		}
		addGroups(t, n, len(n.Topology().Ring.Groups()))
		moved := 0
		for i, before := range groups {
			if groupOf(n, name(i)) != before {
				moved++
			}
		}
		if moved == 0 || moved == count {
			t.Fatalf("%d of %d namespaces have moved, want some", moved, count)
		}
		for _, h := range histories {
			h.requireOrder(t, n)
		}
	})
}

// R33: a restore ends all waits. Their retries keep the order of the first sends.
func TestR33OrderOutlastsARestore(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		n := startNodes(t, 1)[0]
		namespaces := inGroups(t, n)
		var histories []*deployHistory
		for _, home := range []string{"", namespaces[0], namespaces[1]} {
			histories = append(histories, newDeployHistory(t, n, namespaces[0], home))
		}
		var archive bytes.Buffer
		if err := mustBackUp(t, n)(&archive); err != nil {
			t.Fatal(err)
		}
		disk, backup := vfs.NewMem(), bytes.NewReader(archive.Bytes())
		options := RestoreOptions{GrantPause: new(time.Duration(0)), KeepLeases: true}
		if _, err := restoreInto(restoredConfig(t, disk, "data"), backup, backup.Size(), options); err != nil {
			t.Fatal(err)
		}
		restored, err := Open(t.Context(), restoredConfig(t, disk, "data"))
		if err != nil {
			t.Fatal(err)
		}
		defer stopNode(t, restored)
		within(t, time.Minute, "the restored cluster accepts commands", func() bool {
			return restored.Topology().AcceptsCommands()
		})
		for _, h := range histories {
			requireQueuedOwners(t, restored, h.newest.lock)
			h.left.requireSuperseded(h.left.execute(t.Context(), restored), h.newest)
			h.waiting = h.newest.enqueue(t.Context(), restored)
			h.requireOrder(t, restored)
		}
	})
}

// R33: a successor in another mode is granted by the entry that queues it, and its client gets that grant.
func TestR33SuccessorIsGrantedInItsPlace(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		n := startNodes(t, 1)[0]
		namespaces := inGroups(t, n)
		for _, home := range namespaces[:2] {
			lock := namespaces[0] + "/from-" + home
			share := func(supersedes bool) (*leasepb.Result, error) {
				cmd := acquireBy(leaseIn(t, n, home), time.Minute, lock)
				a := cmd.GetAcquire()
				a.Locks[0].Mode, a.Supersede, a.Owner = leasepb.Mode_MODE_SHARED, supersedes, "reader"
				return n.ExecuteCommand(t.Context(), cmd)
			}
			if _, err := share(false); err != nil {
				t.Fatal(err)
			}
			writer := deployment{t: t, name: "writer", lock: lock}
			waiting := writer.enqueue(t.Context(), n)
			if r, err := share(true); err != nil || len(r.Grants) != 1 || r.ExpiresInMs <= 0 {
				t.Fatalf("the successor gets %v, %v", r, err)
			}
			writer.requireSuperseded(<-waiting, deployment{name: "reader"})
			if v := readLockByName(t, n, lock); len(v.Holders) != 2 || v.QueueLength != 0 {
				t.Errorf("the lock is %v", v)
			}
		}
	})
}
