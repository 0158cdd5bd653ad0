package consensus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"
	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
	"lockd/consensus/transport"
)

// liveCluster is a cluster of Nodes with loopback sockets and real disks.
type liveCluster struct {
	replicaIDs map[NodeID]map[GroupID]ReplicaID // those with another number than 0
	t          testing.TB
	dir        string
	addrs      map[NodeID]string // of all members; dial resolves them
	sockets    sync.Map          // the loopback addresses of the running nodes, by their addrs
	nodes      map[NodeID]*liveNode
	// voters are the initial voters of all groups. Other nodes join them.
	voters  []NodeID
	removed map[NodeID]string
	format  uint64 // newest data format of the nodes that start
	fatal   func(NodeID, error)
	// refusals counts the calls of Config.OnRefusal.
	refusals atomic.Int64
	join     func(context.Context, transport.PeerIdentity, []byte) ([]byte, error)
}

type liveNode struct {
	*Node
	store storage.Store
}

// patience keeps tests with a liveCluster from hanging.
const patience = time.Minute

// dial connects to the process that runs at a member's address. Each process listens on a new free port, because
// another program may take the port of a stopped one.
func (c *liveCluster) dial(ctx context.Context, addr string) (net.Conn, error) {
	socket, ok := c.sockets.Load(addr)
	if !ok {
		return nil, &net.AddrError{Err: "no listener", Addr: addr}
	}
	return new(net.Dialer).DialContext(ctx, "tcp", socket.(string))
}

func newLiveCluster(t testing.TB, size int) *liveCluster {
	c := &liveCluster{t: t, dir: t.TempDir(), addrs: map[NodeID]string{}, nodes: map[NodeID]*liveNode{}, format: 2}
	c.fatal = func(id NodeID, err error) { t.Errorf("node %d: %v", id, err) }
	for i := range size {
		id := NodeID(i + 1)
		c.addrs[id] = fmt.Sprint("node-", id)
		c.voters = append(c.voters, id)
	}
	for _, id := range c.voters {
		c.start(id)
	}
	t.Cleanup(func() {
		for id := range c.nodes {
			c.stop(id)
		}
	})
	return c
}

func (c *liveCluster) members() map[NodeID]Peer {
	members := map[NodeID]Peer{}
	for id, addr := range c.addrs {
		members[id] = Peer{Name: fmt.Sprint("n", id), Addr: addr}
	}
	return members
}

func (c *liveCluster) start(id NodeID) {
	c.t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		c.t.Fatal(err)
	}
	c.sockets.Store(c.addrs[id], l.Addr().String())
	store, err := storage.OpenPebble(storage.PebbleConfig{
		FS: vfs.Default, Dir: filepath.Join(c.dir, fmt.Sprint("n", id)), Logger: zerolog.Nop(),
		OnFatal: func(err error) { c.t.Errorf("node %d: store: %v", id, err) },
	})
	if err != nil {
		c.t.Fatal(err)
	}
	began := time.Now()
	n, err := Open(Config{
		Boot: uint64(began.UnixNano()), Now: func() time.Duration { return time.Since(began) },
		Name: fmt.Sprint("n", id), ID: id, Listener: l, Dialer: c.dial,
		Members: c.members(), Hello: transport.Hello{NewestFormat: c.format},
		Heartbeat: 20 * time.Millisecond, ElectionTimeout: 200 * time.Millisecond, SnapshotBytes: 1 << 20,
		ServeRequest: func(_ transport.Hello, payload []byte, reply func([]byte)) func(bool) {
			reply(append([]byte("echo "), payload...))
			return nil
		},
		Fatal:        func(err error) { c.fatal(id, err) },
		Observer:     Observer{OnRefusal: func(string, error) { c.refusals.Add(1) }},
		RemovedNodes: c.removed, ServeJoinRequest: c.join,
		Logger: zerolog.Nop(),
	}, store)
	if err != nil {
		c.t.Fatal(err)
	}
	var voters []NodeID
	if slices.Contains(c.voters, id) {
		voters = c.voters
	}
	for group := range GroupID(3) {
		if _, err := n.StartReplica(group, cmp.Or(c.replicaIDs[id][group], ReplicaID(id)), voters, &listMachine{}); err != nil {
			c.t.Fatal(err)
		}
	}
	c.nodes[id] = &liveNode{n, store}
}

func (c *liveCluster) stop(id NodeID) {
	n := c.nodes[id]
	delete(c.nodes, id)
	c.sockets.Delete(c.addrs[id])
	n.Close()
	if err := n.store.Close(); err != nil {
		c.t.Error(err)
	}
}

// leader waits until a group has a leader.
func (c *liveCluster) leader(group GroupID) (leading *Group) {
	c.t.Helper()
	c.await(fmt.Sprintf("a leader of group %d", group), func() bool {
		for _, n := range c.nodes {
			if g := n.Group(group); g != nil && g.Status().IsLeading {
				leading = g
			}
		}
		return leading != nil
	})
	return leading
}

func (c *liveCluster) propose(group GroupID, data string) (any, error) {
	type answer struct {
		result any
		err    error
	}
	ch := make(chan answer, 1)
	c.leader(group).Propose(Proposal{Data: []byte(data), Done: func(r any, err error) { ch <- answer{r, err} }})
	a := <-ch
	return a.result, a.err
}

// proposeMany proposes many large entries, and waits for their outcomes, even if they
// fail.
func (c *liveCluster) proposeMany(group GroupID, count int) {
	c.t.Helper()
	var wg sync.WaitGroup
	g := c.leader(group)
	for i := range count {
		wg.Add(1)
		g.Propose(Proposal{Data: fmt.Appendf(nil, "%0300d", i), Done: func(any, error) { wg.Done() }})
	}
	wg.Wait()
}

// growUntilCompacted proposes entries until no running replica has the start of the log, whichever of them leads
// later. They write their snapshots in the background.
func (c *liveCluster) growUntilCompacted(group GroupID) {
	c.t.Helper()
	for _, n := range c.nodes {
		for firstIndex(n.Group(group)) < 100 {
			c.proposeMany(group, keptEntries/2)
		}
	}
}

func (c *liveCluster) mustPropose(group GroupID, data string) {
	c.t.Helper()
	var err error
	// The leader may change, or may be about to transfer the leadership.
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); {
		if _, err = c.propose(group, data); err == nil {
			return
		}
	}
	c.t.Fatalf("group %d takes no proposal: %v", group, err)
}

func (c *liveCluster) query(group GroupID, q string) any {
	c.t.Helper()
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); {
		ch := make(chan any, 1)
		c.leader(group).Query(q, func(r any, err error) {
			if err != nil {
				r = err
			}
			ch <- r
		})
		if r, ok := (<-ch).(bool); ok {
			return r
		}
	}
	c.t.Fatalf("group %d answers no query", group)
	return nil
}

func TestClusterSurvivesItsLeadersAndARestart(t *testing.T) {
	c := newLiveCluster(t, 3)
	for group := range GroupID(3) {
		c.mustPropose(group, fmt.Sprint("first of ", group))
	}
	old := c.leader(0).node.cfg.ID
	c.stop(old)
	if now := c.leader(0).node.cfg.ID; now == old {
		t.Fatal("a stopped node leads")
	}
	c.mustPropose(0, "second")
	c.start(old)
	for id := range c.addrs {
		c.stop(id)
	}
	for id := range c.addrs {
		c.start(id)
	}
	for _, want := range []string{"first of 0", "second"} {
		if c.query(0, want) != true {
			t.Errorf("%q was acknowledged and is lost", want)
		}
	}
}

func TestLaggingNodeGetsASnapshotOverTheWire(t *testing.T) {
	c := newLiveCluster(t, 3)
	c.mustPropose(1, "first")
	behind := (c.leader(1).node.cfg.ID % 3) + 1
	c.stop(behind)
	c.growUntilCompacted(1)
	c.mustPropose(1, "last")
	c.start(behind)
	g := c.nodes[behind].Group(1)
	c.await("it catches up", func() bool { return c.has(behind, 1, "last") })
	if firstIndex(g) < 100 {
		t.Error("it caught up without a snapshot")
	}
}

// The disk of the leader damages its snapshot. The leader has the state in memory, and writes another
// snapshot for a node that needs one.
func TestDamagedSnapshotIsReplaced(t *testing.T) {
	c := newLiveCluster(t, 3)
	c.mustPropose(1, "first")
	behind := (c.leader(1).node.cfg.ID % 3) + 1
	c.stop(behind)
	c.growUntilCompacted(1)
	leader := c.leader(1)
	files, err := filepath.Glob(filepath.Join(c.dir, fmt.Sprint("n", leader.node.cfg.ID), "snapshots", "0000000000000001-*.snap"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no snapshots: %v", err)
	}
	for _, file := range files {
		content, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		content[len(content)/2]++
		if err := os.WriteFile(file, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c.start(behind)
	g := c.nodes[behind].Group(1)
	c.await("the node gets a snapshot", func() bool { return g.AppliedIndex() >= leader.AppliedIndex() })
}

// firstIndex returns the index at which a replica's log begins.
func firstIndex(g *Group) uint64 {
	ch := make(chan uint64, 1)
	g.PostTask(func(time.Duration) { ch <- g.replica.log.firstIndex })
	return <-ch
}

func TestNodeWithAnotherDirectoryIsRefused(t *testing.T) {
	c := newLiveCluster(t, 3)
	c.mustPropose(0, "first")
	c.await("node 1 has met the others", func() bool { return linked(c.nodes[1], 2) })
	h := transport.Hello{Name: "n2", Node: 2, StoreID: "another", Boot: 1}
	if err := c.nodes[1].acceptPeer(h); err == nil {
		t.Error("R21: a node that lost its disk came back under its raft id")
	}
	for _, stranger := range []transport.Hello{{Name: "n9", Node: 9, StoreID: "new", Boot: 1}, {Name: "n9", Node: 3, StoreID: "new", Boot: 1}} {
		if err := c.nodes[1].acceptPeer(stranger); err == nil {
			t.Errorf("%+v is no member, and was accepted", stranger)
		}
	}
	h = transport.Hello{Name: "n3", Node: 3, StoreID: c.nodes[3].StoreID(), Boot: 1, ClusterID: "elsewhere"}
	if err := c.nodes[1].SetClusterID("here"); err != nil {
		t.Fatal(err)
	}
	if err := c.nodes[1].acceptPeer(h); err == nil {
		t.Error("a node of another cluster was accepted")
	}
}

func TestOneRefusalDoesNotStopANode(t *testing.T) {
	c := newLiveCluster(t, 3)
	n := c.nodes[1]
	var fatal []error
	n.cfg.Fatal = func(err error) { fatal = append(fatal, err) }
	if err := n.SetClusterID("here"); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		(*transportHandler)(n.Node).RefusedByPeer(2, "another cluster")
	}
	if len(fatal) > 0 {
		t.Fatalf("one stranger ended the node: %v", fatal)
	}
	(*transportHandler)(n.Node).RefusedByPeer(3, "another cluster")
	if len(fatal) != 1 {
		t.Fatal("a node that a majority refuses is still running")
	}
}

// R21: a message for a group without a replica on this node does not create one.
func TestR21MessageForAnUnknownGroupCreatesNone(t *testing.T) {
	c := newLiveCluster(t, 1)
	h := (*transportHandler)(c.nodes[1].Node)
	h.ReceiveMessages(2, []transport.GroupMessage{{Group: 99, Message: raftpb.Message{Type: raftpb.MsgHeartbeat, From: 2, To: 1, Term: 7}}})
	header := transport.SnapshotHeader{Group: 99, Message: raftpb.Message{Type: raftpb.MsgSnap, From: 2, To: 1, Term: 7}}
	if err := h.ReceiveSnapshot(2, header, strings.NewReader("")); !errors.Is(err, ErrNoGroup) {
		t.Errorf("snapshot of an unknown group: %v", err)
	}
	if g := c.nodes[1].Group(99); g != nil {
		t.Error("a message created a group")
	}
}

// The heartbeats of idle groups arrive together. The cost of each must not grow with their number.
func TestMessagesOfManyGroupsShareMemory(t *testing.T) {
	h := (*transportHandler)(newLiveCluster(t, 1).nodes[1].Node)
	var msgs []transport.GroupMessage
	for group := range uint64(1000) {
		msgs = append(msgs, transport.GroupMessage{Group: 10 + group, Message: raftpb.Message{Type: raftpb.MsgHeartbeat, From: 2, To: 1, Term: 7}})
	}
	if n := testing.AllocsPerRun(10, func() { h.ReceiveMessages(2, msgs) }); n > 500 {
		t.Errorf("%.0f allocations for the messages of %d groups", n, len(msgs))
	}
}

// A node returns with a version that is too old for the cluster's data format. It must
// end and name the reason.
func TestNodeWithAnOldVersionIsRefused(t *testing.T) {
	c := newLiveCluster(t, 3)
	c.leader(0)
	for _, n := range c.nodes {
		if err := n.SetClusterID("c1"); err != nil {
			t.Fatal(err)
		}
		n.SetClusterFormat(2)
		n.SetClusterFormat(1) // an older format is ignored
	}
	c.stop(3)
	refused := make(chan error, 3)
	c.fatal = func(id NodeID, err error) {
		if id != 3 {
			t.Errorf("node %d: %v", id, err)
		}
		refused <- err
	}
	c.format = 1
	c.start(3)
	if err := <-refused; !strings.HasSuffix(err.Error(), `upgrade node "n3"`) {
		t.Errorf("it says %q", err)
	}
}

// outdatedMachine cannot apply the entry "new", which a newer version could.
type outdatedMachine struct{ listMachine }

func (m *outdatedMachine) Apply(now time.Duration, e Entry) any {
	if string(e.Data) == "new" {
		panic(&OutdatedError{Err: errors.New("upgrade this node")})
	}
	return m.listMachine.Apply(now, e)
}

// A node that is too old for its log must say so, and not that its data are damaged.
func TestOutdatedNodeStops(t *testing.T) {
	c := newLiveCluster(t, 1)
	fatal := make(chan error, 1)
	c.nodes[1].cfg.Fatal = func(err error) { fatal <- err }
	g, err := c.nodes[1].StartReplica(7, 1, c.voters, &outdatedMachine{})
	if err != nil {
		t.Fatal(err)
	}
	c.mustPropose(7, "old")
	g.Propose(Proposal{Data: []byte("new"), Done: func(any, error) {}})
	if err := <-fatal; err.Error() != "group 7: upgrade this node" {
		t.Errorf("it says %q", err)
	}
}
