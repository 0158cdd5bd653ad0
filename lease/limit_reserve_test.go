package lease

import (
	"encoding/binary"
	"fmt"
	"testing"

	"lockd/lease/leasepb"
)

const reserveTestLimit = 256 << 10

// fullGroup is a group that the namespace jobs has filled.
type fullGroup struct {
	*State
	leaseCount uint64
}

func newFullGroup(t *testing.T, format uint64) *fullGroup {
	g, claim := &fullGroup{State: New()}, ownAll()
	claim.Format = format
	g.Apply(1, 1, claim)
	g.fill(t, func(n int) *leasepb.Command { return g.oneShot("jobs", fmt.Sprint(n)) })
	if size := g.Stats().Bytes; size < reserveTestLimit || size > reserveTestLimit+1000 {
		t.Fatalf("a large namespace was refused at %d bytes, want %d", size, reserveTestLimit)
	}
	return g
}

func (g *fullGroup) newID(namespace string) ID {
	var random [12]byte
	g.leaseCount++
	binary.BigEndian.PutUint64(random[:], g.leaseCount)
	return NewID(namespace, random)
}

func (g *fullGroup) oneShot(namespace, lock string) *leasepb.Command {
	cmd := acquireCommand(g.newID(namespace), lock, 1000)
	cmd.GetAcquire().Locks[0].Namespace = namespace
	cmd.GetAcquire().OneShot = &leasepb.NewLease{TtlMs: 30_000}
	cmd.GetAcquire().Attempt.Id = g.leaseCount
	return cmd
}

func (g *fullGroup) refuses(cmd *leasepb.Command) bool {
	cmd.MaxGroupBytes = reserveTestLimit
	return g.Apply(1, 1, cmd).Result.Code == leasepb.Code_GROUP_FULL
}

// fill applies commands until one is refused, and returns by how many bytes the group has grown.
func (g *fullGroup) fill(t *testing.T, command func(n int) *leasepb.Command) int64 {
	t.Helper()
	before := g.Stats().Bytes
	for n := 0; !g.refuses(command(n)); n++ {
		if n > 2000 {
			t.Fatal("nothing is refused")
		}
	}
	if err := g.Check(); err != nil {
		t.Fatal(err)
	}
	return g.Stats().Bytes - before
}

func TestR36SmallNamespacesGetAShareOfTheReserve(t *testing.T) {
	g := newFullGroup(t, Format)
	for kind, command := range map[string]func(int) *leasepb.Command{
		"locks": func(n int) *leasepb.Command { return g.oneShot("locks", fmt.Sprint(n)) },
		"waits": func(int) *leasepb.Command { return g.oneShot("waits", "hot") },
		"leases": func(int) *leasepb.Command {
			cmd := createCommand(g.newID("leases"))
			cmd.GetCreateLease().Namespace = "leases"
			return cmd
		},
		"locks under a lease of the large namespace": func(n int) *leasepb.Command {
			cmd := acquireCommand(numberedLease(1), fmt.Sprint(n), 0)
			cmd.GetAcquire().Locks[0].Namespace = "guests"
			return cmd
		},
	} {
		const share = reserveTestLimit / 128
		if grown := g.fill(t, command); grown < share || grown > share+1000 {
			t.Errorf("%s: got %d bytes, want %d", kind, grown, share)
		}
	}
}

func TestR36ReserveIsBounded(t *testing.T) {
	g := newFullGroup(t, Format)
	both := g.oneShot("a", "x")
	large := &leasepb.LockRequest{Namespace: "jobs", Lock: "x", Permits: 1}
	both.GetAcquire().Locks = append(both.GetAcquire().Locks, large)
	if !g.refuses(both) {
		t.Error("a large namespace grows through a multi-lock")
	}
	onFullNode := g.oneShot("a", "x")
	onFullNode.FullNode = "n1"
	if !g.refuses(onFullNode) {
		t.Error("the reserve exceeds the budget of a node")
	}
	g.fill(t, func(n int) *leasepb.Command { return g.oneShot(fmt.Sprint("small-", n), "x") })
	if size, want := g.Stats().Bytes, int64(reserveTestLimit*9/8); size < want || size > want+1000 {
		t.Errorf("small namespaces were refused at %d bytes, want %d", size, want)
	}
}

func TestR36NoReserveInAnOlderFormat(t *testing.T) {
	if g := newFullGroup(t, 6); !g.refuses(g.oneShot("small", "x")) {
		t.Error("a full group of format 6 has granted a lock")
	}
}

func TestR36IntentsCountForTheirNamespace(t *testing.T) {
	s := newScript(t)
	s.commands("own far\nprepare 1 far/x a")
	size := namespaceBytes + intentOf(s.state, "far", "x").sizeBytes()
	if s.state.isNamespaceBelow("far", size) || !s.state.isNamespaceBelow("far", size+1) {
		t.Errorf("a namespace with only an intent does not have %d bytes", size)
	}
}

func TestR36PoolsAndLockDelaysCountForTheirNamespace(t *testing.T) {
	s := newScript(t)
	s.commands("create a\nacquire far/p:pool:1/x+y a\nrelease far/p a delay=5s")
	pool := s.state.lockRecord(lockName{namespace: "far", lock: "p"}).slots.sizeBytes()
	if pool == 0 {
		t.Fatal("the lock-delay has not kept the pool")
	}
	size := namespaceBytes + pool + lockDelayBytes
	if s.state.isNamespaceBelow("far", size) || !s.state.isNamespaceBelow("far", size+1) {
		t.Errorf("a namespace with only a pool and a lock-delay does not have %d bytes", size)
	}
}
