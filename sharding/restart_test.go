package sharding

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
)

// A start from the snapshot of a stop is like a replay, for a lease, a lock-delay and the hold of a job.
func TestSavingAtAStopChangesNoTimer(t *testing.T) {
	left := make(map[bool][]int64)
	for _, saves := range []bool{false, true} {
		runInBubble(t, fmt.Sprint("saves ", saves), func(t *testing.T) {
			store := memstore.New()
			n := startConfigured(t, 1, func(c *Config) { c.Cluster.GroupCount, c.Store = 1, keptStore{store} })[0]
			for range 300 { // a log that is worth a snapshot
				filler := oneShot("jobs", strings.Repeat("x", 200), time.Minute, 0)
				executeAll(t, n, release(executeAll(t, n, filler).Grants[0]))
			}
			delayed := oneShot("jobs", "delayed", time.Second, 0)
			delayed.GetAcquire().OneShot.LockDelayMs = 50_000
			executeAll(t, n, oneShot("jobs", "held", time.Minute, 0), delayed)
			executeAll(t, n, release(executeAll(t, n, jobWithHold("jobs")).Grants[0]))
			time.Sleep(10 * time.Second)

			before := store.DurableState(1).Snapshot.Index
			if err := n.HandOverLeadership(t.Context()); err != nil {
				t.Fatal(err)
			}
			if saves {
				if err := n.SaveAndClose(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			stopNode(t, n)
			if hasSaved := store.DurableState(1).Snapshot.Index > before; hasSaved != saves {
				t.Fatalf("the stop has taken a snapshot: %t", hasSaved)
			}

			n = openAgain(t, n.cfg)
			time.Sleep(3 * time.Second)
			left[saves] = []int64{
				readLockByName(t, n, "jobs/held").Holders[0].ExpiresInMs,
				readLockByName(t, n, "jobs/delayed").LockDelayLeftMs,
				readLockByName(t, n, "jobs/job").LockDelayLeftMs,
			}
		})
	}
	if !slices.Equal(left[true], left[false]) || slices.Contains(left[true], 0) {
		t.Errorf("%v ms are left after a snapshot, and %v after a replay", left[true], left[false])
	}
}

// The greetings of the leaders may arrive before or after the replicas have started.
func TestReturningNodeIsReadyBeforeTheNextTick(t *testing.T) {
	const heartbeat = time.Second
	for _, readTime := range []time.Duration{0, heartbeat / 50} {
		runInBubble(t, fmt.Sprint("reads take ", readTime), func(t *testing.T) {
			nodes := startConfigured(t, 3, func(c *Config) {
				c.Heartbeat, c.ElectionTimeout, c.Store = heartbeat, 3*heartbeat, keptStore{memstore.New()}
			})
			n := nodes[2]
			store := n.cfg.Store.(keptStore).Store
			for range 3 { // in different phases of the leaders' ticks
				if err := n.HandOverLeadership(t.Context()); err != nil {
					t.Fatal(err)
				}
				time.Sleep(heartbeat)
				stopNode(t, n)
				time.Sleep(heartbeat + heartbeat/3)
				c := n.cfg
				c.Store = slowSnapshots{keptStore{store}, readTime}
				n = openAgain(t, c)
				within(t, heartbeat/4, "the node is ready", func() bool { return len(n.NotReadyGroups()) == 0 })
			}
		})
	}
}

// slowSnapshots is a store that takes some time to open a snapshot.
type slowSnapshots struct {
	storage.Store
	delay time.Duration
}

func (s slowSnapshots) OpenSnapshot(group uint64, meta storage.SnapshotMeta) (io.ReadCloser, error) {
	time.Sleep(s.delay)
	return s.Store.OpenSnapshot(group, meta)
}
