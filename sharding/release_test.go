package sharding

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// inGroups returns one namespace of each data group, in the order of the groups.
func inGroups(t *testing.T, n *Node) (namespaces []string) {
	t.Helper()
	ring := n.core.Topology().Ring
	for _, id := range ring.Groups() {
		for i := 0; ; i++ {
			if name := fmt.Sprint("ns-", i); ring.GroupForHash(lease.HashNamespace(name)) == id {
				namespaces = append(namespaces, name)
				break
			}
		}
	}
	return namespaces
}

// allOf returns an acquire of the same lock in each of some namespaces.
func allOf(namespaces []string, lock string) *leasepb.Command {
	cmd := oneShot(namespaces[0], lock, time.Minute, 0)
	for _, namespace := range namespaces[1:] {
		cmd.GetAcquire().Locks = append(cmd.GetAcquire().Locks, &leasepb.LockRequest{Namespace: namespace, Lock: lock, Permits: 1})
	}
	return cmd
}

// A client may end its lease as soon as it has received its locks, before their groups have
// applied the commit. The answer lists all locks nevertheless.
func TestEndOfALeaseReleasesNewGrants(t *testing.T) {
	inBubble(t, testEndOfALeaseReleasesNewGrants)
}

func testEndOfALeaseReleasesNewGrants(t *testing.T) {
	nodes := startNodes(t, 3)
	namespaces := inGroups(t, nodes[0])
	for i := range 100 {
		n := nodes[i%3]
		got, err := n.ExecuteCommand(t.Context(), allOf(namespaces, "m"))
		if err != nil {
			t.Fatal(err)
		}
		ended, err := n.ExecuteCommand(t.Context(), &leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: got.Lease}}})
		if err != nil {
			t.Fatal(err)
		}
		tokens := func(grants []*leasepb.Grant) (list []string) {
			for _, g := range grants {
				list = append(list, fmt.Sprint(g.Namespace, "/", g.Lock, ":", g.Token))
			}
			slices.Sort(list)
			return list
		}
		if want, got := tokens(got.Grants), tokens(ended.Released); !slices.Equal(got, want) {
			t.Fatalf("round %d: released %v, granted %v", i, got, want)
		}
		for _, namespace := range namespaces {
			state, _, err := n.ReadLock(t.Context(), api.LockRead{Namespace: namespace, Lock: "m"})
			if err != nil || len(state.Holders) > 0 || state.Reserved {
				t.Fatalf("%s after the end: %v %v", namespace, state, err)
			}
		}
	}
}

// The same holds for a release of all locks of a lease.
func TestReleaseOfAllReleasesNewGrants(t *testing.T) {
	inBubble(t, testReleaseOfAllReleasesNewGrants)
}

func testReleaseOfAllReleasesNewGrants(t *testing.T) {
	nodes := startNodes(t, 3)
	namespaces := inGroups(t, nodes[0])
	for i := range 100 {
		n := nodes[i%3]
		got, err := n.ExecuteCommand(t.Context(), allOf(namespaces, "m"))
		if err != nil {
			t.Fatal(err)
		}
		released, err := n.ExecuteCommand(t.Context(), &leasepb.Command{Op: &leasepb.Command_Release{Release: &leasepb.Release{Lease: got.Lease, Multi: true}}})
		if err != nil {
			t.Fatal(err)
		}
		if len(released.Released) != len(namespaces) || len(released.NotHeld) > 0 {
			t.Fatalf("round %d: %v of %v", i, released, got.Grants)
		}
	}
}

// leaseIn creates a lease with its home in a namespace.
func leaseIn(t *testing.T, n *Node, namespace string) []byte {
	t.Helper()
	id := n.core.NewLeaseID(namespace)
	r, err := n.ExecuteCommand(t.Context(), &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{
		Lease: id[:], Namespace: namespace, New: &leasepb.NewLease{TtlMs: 60_000},
	}}})
	if err != nil {
		t.Fatal(err)
	}
	return r.Lease
}

// acquireBy returns an acquire of locks, each written as namespace/lock, with a lease.
func acquireBy(of []byte, wait time.Duration, locks ...string) *leasepb.Command {
	a := &leasepb.Acquire{Lease: of, WaitMs: wait.Milliseconds()}
	for _, text := range locks {
		namespace, lock, _ := strings.Cut(text, "/")
		a.Locks = append(a.Locks, &leasepb.LockRequest{Namespace: namespace, Lock: lock, Permits: 1})
	}
	return &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: a}}
}

// held acquires a free lock.
func held(t *testing.T, n *Node, of []byte, lock string) *leasepb.Grant {
	t.Helper()
	r, err := n.ExecuteCommand(t.Context(), acquireBy(of, 0, lock))
	if err != nil {
		t.Fatal(err)
	}
	return r.Grants[0]
}

// waits starts an acquire of locks, of which the last one is held by another lease. It
// returns when the acquire waits for that lock.
func waits(t *testing.T, n *Node, of []byte, wait time.Duration, locks ...string) (done chan error) {
	t.Helper()
	done = make(chan error, 1)
	last, name, _ := strings.Cut(locks[len(locks)-1], "/")
	go func() {
		_, err := n.ExecuteCommand(t.Context(), acquireBy(of, wait, locks...))
		done <- err
	}()
	within(t, 5*time.Second, "the acquire waits", func() bool {
		if len(locks) == 1 {
			return queueLength(t, n, last, name) > 0
		}
		under, err := n.ListTransactions(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range under.Transactions {
			if v.LeaseID == lease.IDFromBytes(of).String() && slices.Contains(v.WaitingFor, last) {
				return true
			}
		}
		return false
	})
	return done
}

// R10: a released lock is free, even if a transaction of the lease relied on holding it.
func TestR10ReleaseOfALockThatAMultilockNeeds(t *testing.T) {
	inBubble(t, testR10ReleaseOfALockThatAMultilockNeeds)
}

func testR10ReleaseOfALockThatAMultilockNeeds(t *testing.T) {
	nodes := startNodes(t, 3)
	n := nodes[0]
	namespaces := inGroups(t, n)
	// A walk starts in the lesser namespace. It makes an intent on the lock that the lease
	// holds there, and waits in the other namespace.
	home, there := namespaces[0], "a"
	for n.core.Topology().Ring.GroupForHash(lease.HashNamespace(there)) == n.core.Topology().Ring.GroupForHash(lease.HashNamespace(home)) {
		there += "a"
	}
	mine, other := leaseIn(t, n, home), leaseIn(t, n, home)
	x := held(t, n, mine, there+"/x")
	held(t, n, other, home+"/y")
	done := waits(t, n, mine, 3*time.Second, there+"/x", home+"/y")
	released, err := n.ExecuteCommand(t.Context(), release(x))
	if err != nil || released.Cancelled || len(released.Released) != 1 || released.Released[0].Token != x.Token {
		t.Errorf("got %v, %v", released, err)
	}
	state, _, err := n.ReadLock(t.Context(), api.LockRead{Namespace: there, Lock: "x"})
	if err != nil || len(state.Holders) > 0 {
		t.Errorf("then it is %v, %v", state, err)
	}
	if err := <-done; !errors.As(err, new(*lease.LockHeldError)) {
		t.Errorf("the multi-lock got %v", err)
	}
}

// A late release with the token of an earlier grant does not cancel the lease's present
// request, in any group.
func TestLateReleaseOfAnEarlierGrant(t *testing.T) { inBubble(t, testLateReleaseOfAnEarlierGrant) }

func testLateReleaseOfAnEarlierGrant(t *testing.T) {
	nodes := startNodes(t, 3)
	n := nodes[0]
	namespaces := inGroups(t, n)
	home, there := namespaces[0], namespaces[1]
	mine, other := leaseIn(t, n, home), leaseIn(t, n, home)
	before := held(t, n, mine, there+"/x")
	if _, err := n.ExecuteCommand(t.Context(), release(before)); err != nil {
		t.Fatal(err)
	}
	in := held(t, n, other, there+"/x")
	done := waits(t, n, mine, 10*time.Second, there+"/x")
	if _, err := n.ExecuteCommand(t.Context(), release(before)); !errors.Is(err, lease.ErrNotHolder) {
		t.Errorf("the late release got %v", err)
	}
	if _, err := n.ExecuteCommand(t.Context(), release(in)); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Errorf("the wait ended with %v", err)
	}
}

// A release of several locks of another group fails with ErrNotHolder if the lease holds none of them.
func TestReleaseOfSeveralThatAreNotHeld(t *testing.T) {
	inBubble(t, testReleaseOfSeveralThatAreNotHeld)
}

func testReleaseOfSeveralThatAreNotHeld(t *testing.T) {
	nodes := startNodes(t, 1)
	n := nodes[0]
	namespaces := inGroups(t, n)
	mine := leaseIn(t, n, namespaces[0])
	op := &leasepb.Release{Lease: mine, Multi: true, Namespace: namespaces[1], Locks: []*leasepb.ReleaseRef{
		{Namespace: namespaces[1], Lock: "x"}, {Namespace: namespaces[1], Lock: "y"},
	}}
	if _, err := n.ExecuteCommand(t.Context(), &leasepb.Command{Op: &leasepb.Command_Release{Release: op}}); !errors.Is(err, lease.ErrNotHolder) {
		t.Errorf("got %v", err)
	}
}

// A release of all locks is divided by group, and with a key it runs in steps.
func TestReportTravelsInEveryPart(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		n := startNodes(t, 1)[0]
		namespaces, hash := inGroups(t, n), make([]byte, len(lease.KeyHash{}))
		for lock, key := range map[string]*leasepb.IdempotencyKey{"parts": nil, "steps": {Hash: hash, BodyHash: hash}} {
			grant, err := n.ExecuteCommand(t.Context(), allOf(namespaces, lock))
			if err != nil {
				t.Fatal(err)
			}
			release := &leasepb.Command_Release{Release: &leasepb.Release{Lease: grant.Lease, Multi: true}}
			cmd := &leasepb.Command{Key: key, Ending: &leasepb.Ending{ExitStatus: new(uint32(3))}, Op: release}
			if _, err := n.ExecuteCommand(t.Context(), cmd); err != nil {
				t.Fatal(err)
			}
			for _, namespace := range namespaces {
				history, err := n.ReadHistory(t.Context(), namespace, lock)
				if err != nil || len(history.Holds) != 1 || history.Holds[0].GetExitStatus() != 3 {
					t.Errorf("%s/%s has the history %v, %v", namespace, lock, history, err)
				}
			}
		}
	})
}
