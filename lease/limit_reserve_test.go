package lease

import (
	"encoding/binary"
	"errors"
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

// acquireWithKey acquires and releases a lock, which leaves only the key of the acquire.
func (g *fullGroup) acquireWithKey(namespace string, change func(*leasepb.Command)) error {
	cmd := g.oneShot(namespace, "x")
	id := cmd.GetAcquire().Lease
	cmd.Key = &leasepb.IdempotencyKey{Hash: binary.BigEndian.AppendUint64(make([]byte, 8), g.leaseCount), BodyHash: make([]byte, 16)}
	cmd.MaxGroupBytes = reserveTestLimit
	if change != nil {
		change(cmd)
	}
	if err := ResultError(g.Apply(1, 1, cmd).Result); err != nil {
		return err
	}
	release := &leasepb.Release{Lease: id, Locks: []*leasepb.ReleaseRef{{Namespace: namespace, Lock: "x"}}}
	return ResultError(g.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_Release{Release: release}}).Result)
}

// fillWithKeys acquires in the given namespaces until a key is refused, and returns the bytes of all keys.
func (g *fullGroup) fillWithKeys(t *testing.T, namespace func(n int) string, change func(*leasepb.Command)) int64 {
	t.Helper()
	for n := range 5000 {
		err := g.acquireWithKey(namespace(n), change)
		if errors.Is(err, ErrFullOfKeys) && errors.Is(err, ErrGroupFull) {
			return g.Stats().KeyBytes
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	t.Fatal("nothing is refused")
	return 0
}

func TestR36SmallNamespacesHaveAReserveOfKeys(t *testing.T) {
	const nodeLimit = reserveTestLimit / 4
	for limit, change := range map[int64]func(*leasepb.Command){
		reserveTestLimit: func(*leasepb.Command) {},
		nodeLimit:        func(cmd *leasepb.Command) { cmd.MaxKeyBytes, cmd.NodeFullOfKeys = nodeLimit, "n1" },
	} {
		g, claim := &fullGroup{State: New()}, ownAll()
		claim.Format = Format
		g.Apply(1, 1, claim)
		wantBytes := func(who string, namespace func(int) string, want int64) {
			t.Helper()
			if got := g.fillWithKeys(t, namespace, change); got < want || got > want+500 {
				t.Errorf("limit %d: %s was refused at %d bytes, want %d", limit, who, got, want)
			}
		}
		wantBytes("the busy namespace", func(int) string { return "busy" }, limit)
		wantBytes("a small namespace", func(int) string { return "quiet" }, limit+reserveTestLimit/128)
		for why, fill := range map[string]func(*leasepb.Command){
			"of locks":     func(cmd *leasepb.Command) { cmd.FullNode = "n1" },
			"of such keys": func(cmd *leasepb.Command) { cmd.KeyReserveIsFull = true },
		} {
			err := g.acquireWithKey("other", func(cmd *leasepb.Command) { change(cmd); fill(cmd) })
			if !errors.Is(err, ErrFullOfKeys) {
				t.Errorf("limit %d: a node that is full %s gives %v", limit, why, err)
			}
		}
		wantBytes("a crowd of namespaces", func(n int) string { return fmt.Sprint("n", n) }, reserveTestLimit*9/8)
		if err := g.Check(); err != nil {
			t.Error(err)
		}
	}
}

func TestOnlyRefusalsForKeysMatchErrFullOfKeys(t *testing.T) {
	g := newFullGroup(t, Format)
	if err := g.acquireWithKey("jobs", nil); !errors.Is(err, ErrGroupFull) || errors.Is(err, ErrFullOfKeys) {
		t.Errorf("a group that is full of locks gives %v", err)
	}
	if err := ResultError(refuseFullKeyTable()); !errors.Is(err, ErrQuotaExceeded) || !errors.Is(err, ErrFullOfKeys) {
		t.Errorf("a full table of keys gives %v", err)
	}
}
