package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
)

// longLogEntries is the number of entries of proposeLongLog.
const longLogEntries = 16

// cachingMachine is a listMachine with a cache.
type cachingMachine struct {
	*listMachine
	cache []byte
}

func (m *cachingMachine) EncodeCache(time.Duration) []byte { return m.cache }

func (m *cachingMachine) LoadCache(_ time.Duration, cache []byte) error {
	m.cache = cache
	return nil
}

// stopAndSave stops a node whose state machine has a cache, and returns the stored state of its group.
func (n *testNet) stopAndSave(ctx context.Context, node *testNode, cache []byte) (storage.GroupState, error) {
	node.r.Stop(n.now)
	node.r.stateMachine = &cachingMachine{node.sm, cache}
	write, err := WriteRestartFiles(ctx, node.r)
	if write.Snapshot != nil {
		err = errors.Join(err, node.store.Write([]storage.GroupWrite{write}, true))
	}
	return node.store.DurableState(1), err
}

// loadedCache returns the cache with which a replica would start from a node's store.
func (n *testNet) loadedCache(node *testNode, id ReplicaID) string {
	config, sm := node.r.config, &cachingMachine{listMachine: &listMachine{}}
	config.ID, config.StateMachine, config.Store = id, sm, node.store
	_, err := OpenReplica(config)
	n.must(err)
	return string(sm.cache)
}

// proposeLongLog commits enough for a snapshot at a stop.
func (n *testNet) proposeLongLog(leader NodeID) {
	for i := range longLogEntries {
		n.propose(leader, fmt.Sprint(i, strings.Repeat("x", shortReplayBytes/longLogEntries)))
		n.deliver()
	}
}

func newNetWithLongLog(t *testing.T) (*testNet, *testNode) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.proposeLongLog(1)
	return n, n.nodes[1]
}

func TestStartAfterASavingStopReplaysNothing(t *testing.T) {
	n, node := newNetWithLongLog(t)
	applied, want := node.r.applied, node.sm.Snapshot().(listSnapshot)
	_, err := n.stopAndSave(t.Context(), node, []byte("events"))
	n.must(err)
	n.start(node)
	if node.r.applied != applied || !slices.Equal(node.sm.Snapshot().(listSnapshot), want) {
		t.Errorf("starts at %v, and stopped at %v", node.r.applied, applied)
	}
	if got := n.loadedCache(node, NewReplicaID(1, 0)); got != "events" {
		t.Errorf("the cache is %q", got)
	}
	if got := n.loadedCache(node, NewReplicaID(1, 1)); got != "" {
		t.Errorf("a later replica gets the cache %q", got)
	}
}

func TestStopSavesNothing(t *testing.T) {
	expired, cancel := context.WithCancel(t.Context())
	cancel()
	for name, c := range map[string]struct {
		ctx       context.Context
		isLogLong bool
		cache     []byte
	}{
		"a short log": {t.Context(), false, []byte("events")},
		"no cache":    {t.Context(), true, nil},
		"no time":     {expired, true, []byte("events")},
	} {
		n := newTestNet(t, 3)
		n.elect(1)
		if c.isLogLong {
			n.proposeLongLog(1)
		}
		n.nodes[1].store.InjectFaults(func(memstore.Failpoint) error { return errBroken })
		if _, err := n.stopAndSave(c.ctx, n.nodes[1], c.cache); !errors.Is(err, c.ctx.Err()) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestStopSavesTheCacheOfAnEarlierSnapshot(t *testing.T) {
	n, node := newNetWithLongLog(t)
	n.turn(1, (*Replica).ReplaceSnapshot)
	n.deliver()
	taken := node.store.DurableState(1).Snapshot.Index
	n.propose(1, "later")
	n.deliver()
	stored, err := n.stopAndSave(t.Context(), node, []byte("events"))
	n.must(err)
	if got := n.loadedCache(node, NewReplicaID(1, 0)); got != "events" || stored.Snapshot.Index != taken {
		t.Errorf("the snapshot at %d has the cache %q, want one at %d", stored.Snapshot.Index, got, taken)
	}
}

// A snapshot without its cache would cost watchers events that a replay could have rebuilt.
func TestInterruptedStopKeepsSnapshotAndCacheTogether(t *testing.T) {
	for _, isCrash := range []bool{true, false} {
		for steps, isComplete := 0, false; !isComplete; steps++ {
			n, node := newNetWithLongLog(t)
			want, left := node.sm.Snapshot().(listSnapshot), steps
			ctx, cancel := context.WithCancel(t.Context())
			node.store.InjectFaults(func(memstore.Failpoint) error {
				if left--; left >= 0 {
					return nil
				}
				cancel()
				return map[bool]error{true: errBroken}[isCrash]
			})
			_, err := n.stopAndSave(ctx, node, []byte("events"))
			cancel()
			isComplete, node.store = err == nil, node.store.Crash(steps%2)
			isNew := node.store.DurableState(1).Snapshot.Index > 1
			if hasCache := n.loadedCache(node, NewReplicaID(1, 0)) != ""; hasCache != isNew || isComplete && !isNew {
				t.Errorf("after %d steps and %v: a new snapshot: %t, a cache: %t", steps, err, isNew, hasCache)
			}
			n.start(node)
			n.elect(1)
			if !slices.Equal(node.sm.Snapshot().(listSnapshot), want) {
				t.Errorf("after %d steps, the state differs", steps)
			}
		}
	}
}

func TestStopKeepsTheLogForAFollowerThatIsBehind(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.drop = isolate(3)
	n.proposeLongLog(1)
	_, err := n.stopAndSave(t.Context(), n.nodes[1], []byte("events"))
	n.must(err)
	n.start(n.nodes[1])
	n.drop = func(m raftpb.Message) bool {
		if m.Type == raftpb.MsgSnap {
			t.Error("the follower needs a snapshot")
		}
		return false
	}
	n.elect(1)
	n.tick()
	n.deliver()
	if got, want := n.nodes[3].r.applied, n.nodes[1].r.applied; got != want {
		t.Errorf("the follower has applied %v, and the leader %v", got, want)
	}
}

func TestStopKeepsOnlyTheEndOfTheLog(t *testing.T) {
	const longLogsKept = keptBytesAtStop / shortReplayBytes
	n := newTestNet(t, 1)
	node := n.nodes[1]
	for range 2 {
		n.elect(1)
		for range 2 * longLogsKept {
			n.proposeLongLog(1)
		}
		stored, err := n.stopAndSave(t.Context(), node, []byte("events"))
		n.must(err)
		const want = longLogsKept * longLogEntries
		if kept := stored.Snapshot.Index + 1 - stored.FirstIndex; kept < want*9/10 || kept > want*11/10 {
			t.Fatalf("%d entries are kept, want about %d", kept, want)
		}
		n.start(node)
	}
}

// unfitStore fails a test if a node that should not save anything begins to.
type unfitStore struct {
	storage.Store
	t         *testing.T
	stallTime time.Duration
}

func (s unfitStore) StallTime() time.Duration { return s.stallTime }

func (s unfitStore) FlushWAL(context.Context) error {
	s.t.Error("the node saves")
	return nil
}

func TestUnfitNodeSavesNothing(t *testing.T) {
	for name, spoil := range map[string]func(*Node){
		"a fatal error":  func(n *Node) { n.reportFatal(errBroken) },
		"missing files":  func(n *Node) { n.dataLoss.Store(&storage.ErrDataLost) },
		"a stalled disk": func(n *Node) { n.store = unfitStore{t: t, stallTime: time.Second} },
	} {
		n := &Node{cfg: Config{Fatal: func(error) {}}, store: unfitStore{t: t}, stop: make(chan struct{})}
		n.groups.Store(&map[GroupID]*Group{})
		close(n.stop)
		spoil(n)
		if err := n.SaveForRestart(t.Context()); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
