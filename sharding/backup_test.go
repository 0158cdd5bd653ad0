package sharding

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"lockd/api"
	"lockd/consensus/storage"
	"lockd/internal/testing/soak"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
)

// pair acquires two locks of two namespaces with a new one-shot lease.
func pair(n *Node, number int) (id lease.ID, locks []*leasepb.LockRequest, err error) {
	for _, ns := range []string{"left", "right"} {
		locks = append(locks, &leasepb.LockRequest{Namespace: fmt.Sprint(ns, number%16), Lock: fmt.Sprint(number), Mode: leasepb.Mode_MODE_EXCLUSIVE, Permits: 1})
	}
	r, err := n.ExecuteCommand(context.Background(), &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{
		Locks: locks, OneShot: &leasepb.NewLease{TtlMs: 60_000, Owner: "pair"},
	}}})
	if err != nil {
		return id, nil, err
	}
	return lease.IDFromBytes(r.Lease), locks, lease.ResultError(r)
}

// A backup that is taken while multi-locks over several groups come and go contains each
// of them completely or not at all (S5), and all that were acknowledged before it began
// and not released (S4). A cluster restored from it keeps their tokens, and grants
// greater ones (S2).
func TestBackupUnderMultiLocks(t *testing.T) { inBubble(t, testBackupUnderMultiLocks) }

func testBackupUnderMultiLocks(t *testing.T) {
	nodes := startNodes(t, 3)
	kept := make(map[lease.ID][]*leasepb.LockRequest)
	for i := range 20 {
		id, locks, err := pair(nodes[i%3], i)
		if err != nil {
			t.Fatal(err)
		}
		kept[id] = locks
	}
	stop, cancel := context.WithCancel(context.Background())
	var load sync.WaitGroup
	var left atomic.Int64 // leases that the load does not end
	for c := range 8 {
		load.Go(func() {
			random := rand.New(rand.NewPCG(soak.Seed(1), uint64(c)))
			for i := 1000 * (c + 1); stop.Err() == nil; i++ {
				id, _, err := pair(nodes[i%3], i)
				if err != nil {
					t.Error(err)
					return
				}
				if random.IntN(2) == 0 {
					left.Add(1)
					continue
				}
				if _, err := nodes[c%3].ExecuteCommand(context.Background(), &leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id[:]}}}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	defer load.Wait()
	defer cancel()
	within(t, 20*time.Second, "a lease of the load", func() bool { return left.Load() > 0 })
	for round := range 5 {
		write := mustBackUp(t, nodes[round%3])
		var archive bytes.Buffer
		if err := write(&archive); err != nil {
			t.Fatal(err)
		}
		m, all, err := readBackup(context.Background(), bytes.NewReader(archive.Bytes()), int64(archive.Len()),
			counterSource{now: time.Now()}, RestoreOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if len(m.Groups) != 2 {
			t.Fatalf("groups %v", m.Groups)
		}
		whole := 0
		leases, _ := all.Leases("", lease.ID{}, 1<<20)
		for _, v := range leases {
			whole++
			if len(v.Locks) != 2 {
				t.Errorf("S5: lease %v has %v", lease.ID(v.Lease), v.Locks)
			}
		}
		if whole <= len(kept) {
			t.Errorf("only %d leases: the load was too small for the test", whole)
		}
		for id := range kept {
			if v, ok := all.Lease(id); !ok || len(v.Locks) != 2 {
				t.Errorf("S4: lease %v has %v", id, v.GetLocks())
			}
		}
		if round == 4 {
			cancel()
			load.Wait()
			restoreAndLook(t, archive.Bytes(), kept, whole)
		}
	}
}

func mustBackUp(t *testing.T, n *Node) (write func(io.Writer) error) {
	t.Helper()
	write, err := n.StartBackup(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return write
}

// restoredConfig returns the configuration of a restored cluster's first node.
func restoredConfig(t *testing.T, disk vfs.FS, dir string) Config {
	t.Helper()
	store, err := storage.OpenPebble(storage.PebbleConfig{FS: disk, Dir: dir, NewestFormat: lease.Format, OnFatal: func(err error) { t.Error(err) }})
	if err != nil {
		t.Fatal(err)
	}
	c := testConfig(t, "new", listen(t), store)
	c.Cluster.InitialMembers = []routing.Member{{Name: "new", PeerAddr: c.Hello.PeerListen}}
	return c
}

// S1: locks that were granted after the backup may still be held when the cluster is restored (R26).
func TestRestoredBackupWithAGrantPause(t *testing.T) {
	inBubble(t, testRestoredBackupWithAGrantPause)
}

func testRestoredBackupWithAGrantPause(t *testing.T) {
	n := startNodes(t, 1)[0]
	if err := n.ensureTTLBound(t.Context(), time.Hour); err != nil {
		t.Fatal(err)
	}
	within(t, 5*time.Second, "the node adopts the bound", func() bool { return n.core.Topology().LongestTTL == time.Hour })
	var archive bytes.Buffer
	if err := mustBackUp(t, n)(&archive); err != nil {
		t.Fatal(err)
	}
	if _, _, err := pair(n, 1); err != nil {
		t.Fatal(err)
	}
	disk := vfs.NewMem()
	got, err := restoreInto(restoredConfig(t, disk, "data"), bytes.NewReader(archive.Bytes()), int64(archive.Len()),
		RestoreOptions{GrantPause: new(time.Hour)})
	if err != nil || got.GrantPause != time.Hour {
		t.Fatalf("restored %+v, %v", got, err)
	}
	m, err := Open(t.Context(), restoredConfig(t, disk, "data"))
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	within(t, 20*time.Second, "the restored cluster", func() bool { return m.core.Topology() != nil })
	var unavailable *api.UnavailableError
	if _, _, err := pair(m, 1); !errors.As(err, &unavailable) || unavailable.RetryAfter < 50*time.Minute {
		t.Errorf("S1: the locks are granted again: %v", err)
	}
	if got := m.core.Topology().LongestTTL; got != time.Hour {
		t.Errorf("the restored cluster has the bound %v for TTLs", got)
	}
}

// restoreAndLook restores a cluster from a backup, and checks its leases and locks.
func restoreAndLook(t *testing.T, archive []byte, kept map[lease.ID][]*leasepb.LockRequest, leases int) {
	dir := t.TempDir()
	cfg := func() Config {
		c := restoredConfig(t, vfs.Default, dir)
		c.Cluster.GroupCount = 5
		return c
	}
	if _, err := PlanRestore(t.Context(), bytes.NewReader(archive), int64(len(archive)/2), RestoreOptions{}); err == nil {
		t.Error("an incomplete archive was accepted")
	}
	half := cfg()
	if err := beginRestore(half.Store); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(t.Context(), half); !errors.Is(err, errHalfRestored) {
		t.Errorf("after a restore that failed a node begins: %v", err)
	}
	half.Store.Close()
	least := mustClockCounter(t, time.Now())
	got, err := restoreInto(cfg(), bytes.NewReader(archive), int64(len(archive)),
		RestoreOptions{GrantPause: new(time.Second), LeaseKeyGrace: time.Second})
	if err != nil {
		t.Fatal(err)
	}
	if got.Leases != leases || got.Locks != 2*leases || got.LeaseKeyGrace != time.Minute {
		t.Errorf("restored %+v, not %d leases", got, leases)
	}
	n, err := Open(t.Context(), cfg())
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if _, err := n.AccessPolicy(t.Context()); err != nil {
		t.Fatal(err)
	}
	original, _, err := readBackup(context.Background(), bytes.NewReader(archive), int64(len(archive)),
		counterSource{now: time.Now()}, RestoreOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if keys, err := n.LeaseKeys(t.Context()); err != nil || bytes.Equal(keys.Newest.Secret, original.Secret) || len(keys.Old) != 1 || !bytes.Equal(keys.Old[0].Secret, original.Secret) {
		t.Errorf("the lease keys are %+v, %v", keys, err)
	}
	for id, locks := range kept {
		if old := n.Topology().LeaseKeys.Old; len(old) != 1 || !old[0].Leases.Contains(id) {
			t.Errorf("the old key does not prove lease %v", id)
		}
		if v, err := n.ReadLease(t.Context(), id); err != nil || v.ExpiresInMs < 50_000 {
			t.Errorf("lease %v does not have its full TTL: %v, %v", id, v, err)
		}
		for _, r := range locks {
			state, _, err := n.ReadLock(t.Context(), api.LockRead{Namespace: r.Namespace, Lock: r.Lock})
			if err != nil {
				t.Fatal(err)
			}
			v := state
			if len(v.Holders) != 1 || lease.ID(v.Holders[0].Lease) != id {
				t.Errorf("%s/%s is held by %v, not by %v", r.Namespace, r.Lock, v.Holders, id)
				continue
			}
			if token := v.Holders[0].Token; token > least {
				t.Errorf("token %d has changed", token)
			}
		}
	}
	var id lease.ID
	var locks []*leasepb.LockRequest
	within(t, 20*time.Second, "a new grant", func() bool {
		id, locks, err = pair(n, 999)
		return err == nil
	})
	v, err := n.ReadLease(t.Context(), id)
	if err != nil || len(v.Locks) != len(locks) || v.Locks[0].Token <= max(1<<40, least) {
		t.Errorf("a new grant: %v, %v", v, err)
	}
	if moves, err := n.ListMoves(t.Context()); err != nil || len(moves) > 0 {
		t.Errorf("moves %v, %v", moves, err)
	}
}

func restoreInto(c Config, from io.ReaderAt, size int64, o RestoreOptions) (RestoreSummary, error) {
	// In a bubble, a cluster can grant its locks at the instant of its creation. Its tokens are then ahead of the clock.
	time.Sleep(time.Millisecond)
	var got SurvivorsSummary
	plan, err := PlanRestore(context.Background(), from, size, o)
	if err == nil {
		got, err = plan.Write(context.Background(), c.Store, c.Cluster)
	}
	return got.RestoreSummary, errors.Join(err, c.Store.Close(), c.Listener.Close())
}
