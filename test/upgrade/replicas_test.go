//go:build upgrade && soak

package upgrade

import (
	"bytes"
	"crypto/rand"
	"math"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"lockd/consensus"
	"lockd/consensus/storage"
	"lockd/internal/testing/proc"
	"lockd/lease"
	"lockd/lease/lockhistory"
	"lockd/sharding"
	"lockd/sharding/datagroup"
	"lockd/sharding/routing"
)

// stopAndCompareReplicas requires that all replicas of each group encode to the same bytes at the same log index, that
// the data groups have the format, and that the lock history is full. The nodes need snapshotArgs.
func (c *cluster) stopAndCompareReplicas(format int64) {
	c.t.Helper()
	groups := c.groups()
	forceSnapshots(c) // the states must come from the nodes' memory, and not from this test's replay of their logs
	c.awaitFollowers()
	c.stop(syscall.SIGKILL, c.Nodes...)
	var historyBytes int64
	for _, group := range groups {
		index, states := c.readReplicas(uint64(group))
		for i, state := range states {
			if !bytes.Equal(state, states[0]) {
				c.t.Errorf("group %d differs at index %d: %s has %d bytes, and %s has %d",
					group, index, c.Nodes[0].Name, len(states[0]), c.Nodes[i].Name, len(state))
			}
		}
		if consensus.GroupID(group) == routing.SystemGroup {
			continue
		}
		state, err := lease.DecodeSnapshot(bytes.NewReader(states[0]))
		if err != nil {
			c.t.Fatal(err)
		}
		if state.Format() != uint64(format) {
			c.t.Errorf("group %d has format %d, want %d", group, state.Format(), format)
		}
		historyBytes += state.Stats().HistoryBytes
	}
	c.t.Logf("the history has %d of %d bytes", historyBytes, lockhistory.ClusterBudget)
	if math.Abs(float64(historyBytes)/lockhistory.ClusterBudget-1) > 0.01 {
		c.t.Error("the history is not at its limit")
	}
}

// awaitFollowers waits until every node has applied all that the data groups have committed so far.
func (c *cluster) awaitFollowers() {
	c.t.Helper()
	for _, namespace := range c.namespaceOfEachGroup() {
		path := lockPath(namespace, "last")
		c.must(post(path+"/acquire", object{"ttl": "10m"}))
		for _, n := range c.Nodes {
			proc.Eventually(c.t, patience, n.Name+" has applied the grant of "+path, func() bool {
				return c.sendTo(n, get(path+"?consistency=stale")).Body["held"] == true
			})
		}
	}
}

// readReplicas returns each stopped node's encoded state of a group, at a committed index that all of them can reach.
func (c *cluster) readReplicas(group uint64) (index uint64, states [][]byte) {
	c.t.Helper()
	var replicas []storedReplica
	newestSnapshot, commonCommit := uint64(0), uint64(math.MaxUint64)
	for _, n := range c.Nodes {
		r := openReplica(c.t, n, group)
		newestSnapshot = max(newestSnapshot, r.state.Snapshot.Index)
		commonCommit = min(commonCommit, r.state.HardState.Commit)
		replicas = append(replicas, r)
	}
	index = max(newestSnapshot, commonCommit)
	for _, r := range replicas {
		states = append(states, r.encodeAt(c.t, index))
		if err := r.Close(); err != nil {
			c.t.Fatal(err)
		}
	}
	return index, states
}

// storedReplica is a node's store, narrowed to one group.
type storedReplica struct {
	storage.Reader
	state storage.GroupState
}

func (r storedReplica) GroupStates() ([]storage.GroupState, error) {
	return []storage.GroupState{r.state}, nil
}

func openReplica(t *testing.T, n *proc.Node, group uint64) storedReplica {
	t.Helper()
	cfg := storage.PebbleConfig{FS: vfs.Default, Dir: n.DataDir, NewestFormat: lease.Format}
	store, err := storage.OpenReadOnly(cfg)
	if err != nil {
		t.Fatal(err)
	}
	states, err := store.GroupStates()
	if err != nil {
		t.Fatal(err)
	}
	for _, state := range states {
		if state.Group == group && state.Snapshot.Index != 0 {
			return storedReplica{store, state}
		}
	}
	t.Fatalf("%s has no replica of group %d", n.Name, group)
	return storedReplica{}
}

// encodeAt applies the log up to index to the replica's snapshot, and encodes the result.
func (r storedReplica) encodeAt(t *testing.T, index uint64) []byte {
	t.Helper()
	r.state.LastIndex = index
	logs, err := consensus.SurvivingLogs(r)
	if err != nil {
		t.Fatal(err)
	}
	core := sharding.NewCore(sharding.CoreConfig{Requests: routing.Config{
		Now: func() time.Duration { return 0 }, WallClock: time.Now, RandomSource: rand.Reader,
	}})
	var machine consensus.StateMachine = core.NewSystemMachine()
	if group := logs[0].Group(); group != routing.SystemGroup {
		machine = datagroup.NewShard(group, nil, datagroup.Config{}, core.Requests)
	}
	if err := logs[0].ApplyAll(machine); err != nil {
		t.Fatal(err)
	}
	var encoded bytes.Buffer
	if err := machine.Snapshot().Encode(&encoded); err != nil {
		t.Fatal(err)
	}
	return encoded.Bytes()
}
