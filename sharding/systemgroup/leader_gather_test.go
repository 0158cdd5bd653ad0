package systemgroup

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/consensus/links"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// workload is what the clients cause, in shares of one node's limits. It follows the leaders of the data groups.
type workload struct {
	cpu, connections, waits float64
	shedsAbove              float64 // the CPU share above which a node refuses work; 0: never
}

// loadedRealm is a timedRealm whose nodes have one core each, and report their loads.
type loadedRealm struct {
	*timedRealm
	workload
	loads      map[uint64]*shardpb.NodeLoad
	unmeasured []uint64 // nodes that cannot read their cores
	unreported []uint64
}

const (
	loadedGroups = 4
	loadedLimit  = 1000 // of connections and of waits
)

// newLoadedRealm returns a cluster that has just started with evenly spread leaders.
func newLoadedRealm(t *testing.T, nodes int) *loadedRealm {
	c := &loadedRealm{
		timedRealm: newTimedRealm(t, slowDatacenter, loadedGroups, nodes), loads: make(map[uint64]*shardpb.NodeLoad),
	}
	c.sys.config.BalanceAfter = DefaultBalanceAfter
	c.sys.requests.Loads.SetMeter(c)
	c.sys.requests.LocalReplica = func(id consensus.GroupID) routing.GroupClient { return ledLoop{loop{c: c.realm}, id} }
	c.replaceController()
	c.work(0)
	return c
}

// ledLoop is a replica on node 1, where the controller always runs.
type ledLoop struct {
	loop
	id consensus.GroupID
}

func (l ledLoop) Status() consensus.ReplicaStatus {
	status := l.loop.Status()
	status.IsLeading = l.c.nodes[l.id].GetLeader() == 1
	return status
}

func (c *loadedRealm) Refresh()                {}
func (c *loadedRealm) Read() *shardpb.NodeLoad { return proto.CloneOf(c.loads[1]) }

// work adds one second to the loads of all nodes, for ever. The other nodes report every five seconds.
func (c *loadedRealm) work(second int) {
	for _, n := range c.sys.State.Nodes {
		if c.loads[n.Id] == nil {
			c.loads[n.Id] = &shardpb.NodeLoad{MaxConnections: loadedLimit, MaxWaits: loadedLimit}
		}
		l := c.loads[n.Id]
		l.LedGroups, l.UptimeMs, l.Cores = uint32(c.ledBy(n.Id)), c.now.Milliseconds(), 1
		share := float64(l.LedGroups) / loadedGroups
		l.CpuMs += int64(1000 * share * c.cpu)
		l.Connections, l.Waits = uint32(loadedLimit*share*c.connections), uint32(loadedLimit*share*c.waits)
		if c.shedsAbove > 0 && share*c.cpu > c.shedsAbove {
			l.Shed++
		}
		if slices.Contains(c.unmeasured, n.Id) {
			l.Cores = 0
		}
		if n.Id != 1 && second%5 == 0 && !c.isDown(n.Id) && !slices.Contains(c.unreported, n.Id) {
			c.sys.requests.Loads.Note(c.now, consensus.NodeID(n.Id), proto.CloneOf(l))
		}
	}
	c.after(time.Second, func() { c.work(second + 1) })
}

// ledBy returns the number of data groups that a node leads.
func (c *loadedRealm) ledBy(node uint64) int {
	return count(c.sys.State.Groups, func(g *shardpb.Group) bool {
		return c.nodes[consensus.GroupID(g.Group)].Leader == node
	})
}

func (c *loadedRealm) isGathered() bool { return c.leaderSpread() == len(c.nodes) }

func (c *loadedRealm) awaitGathering(within time.Duration) (node uint64) {
	c.t.Helper()
	c.await(within, "the leaders gather", c.isGathered)
	return c.nodes[1].Leader
}

func (c *loadedRealm) moveAllLeaders(to uint64) {
	for _, m := range c.nodes {
		m.Leader = to
	}
}

func (c *loadedRealm) mustRest(d time.Duration) {
	c.t.Helper()
	transfers, index := c.transfers, c.sys.State.Index
	if c.pass(d); c.transfers != transfers || c.sys.State.Index != index {
		c.t.Fatalf("%d transfers and entries up to %d since %d", c.transfers-transfers, c.sys.State.Index, index)
	}
}

// newSpreadRealm returns a cluster whose leaders have had to spread.
func newSpreadRealm(t *testing.T) *loadedRealm {
	c := newLoadedRealm(t, 3)
	c.awaitGathering(20 * time.Second)
	c.cpu = 0.8
	c.awaitBalance(time.Minute)
	return c
}

func TestLeadersGatherSoonAndStay(t *testing.T) {
	c := newLoadedRealm(t, 3)
	c.workload = workload{cpu: 0.6, connections: 0.4, waits: 0.4}
	first := c.awaitGathering(15 * time.Second)
	c.pass(time.Second)
	c.mustRest(time.Hour)

	c.kill(first)
	c.pass(modelElectionTime)
	c.nodes[4].Leader = 3 // the groups elect different nodes
	if c.awaitGathering(30*time.Second) == 3 {
		t.Error("most groups have moved, instead of one")
	}
	c.down = nil
	c.pass(time.Second)
	c.mustRest(time.Minute)
}

func TestLeadersSpreadWhereTheyCannotGather(t *testing.T) {
	for name, newCluster := range map[string]func() *loadedRealm{
		"more nodes than replicas": func() *loadedRealm { return newLoadedRealm(t, 5) },
		"beside the last release": func() *loadedRealm {
			c := newLoadedRealm(t, 3)
			c.sys.State.Format, c.cpu = gatheringFormat-1, 1
			c.sys.findNode(3).Format = gatheringFormat - 1
			c.moveAllLeaders(1)
			return c
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster()
			entries := len(c.log)
			if c.pass(time.Minute); c.leaderSpread() > 2 || len(c.log) != entries {
				t.Errorf("the leaders differ by %d, after %d entries", c.leaderSpread(), len(c.log)-entries)
			}
		})
	}
}

func TestLeadersDoNotGatherOnADrainedNode(t *testing.T) {
	c := newLoadedRealm(t, 3)
	c.moveAllLeaders(2) // as after elections
	c.sys.findNode(2).Draining = true
	c.await(20*time.Second, "the leaders gather elsewhere", func() bool { return c.isGathered() && c.ledBy(2) == 0 })
}

// Two nodes can each remember a broken link of their own that the other has not noticed. If that moved the leaders, the
// controller would follow them, and the next one would move them back.
func TestRememberedBrokenLinkMovesNoLeader(t *testing.T) {
	c := newLoadedRealm(t, 3)
	c.moveAllLeaders(1)
	c.nodes[4].Leader = 2
	observe := func(times int, view links.View) {
		for range times {
			c.sys.requests.Links.Observe(links.Observation{Self: 1, View: view})
		}
	}
	broken, healed := links.View{2: 2}, links.View{2: 2, 3: 2}
	observe(10, broken)
	observe(1, healed)
	c.mustRest(30 * time.Second)

	observe(int(time.Minute/links.Interval), healed)
	if node := c.awaitGathering(time.Minute); node != 1 {
		t.Errorf("the leaders gather on node %d", node)
	}
}

func TestChosenLeadersAndGathering(t *testing.T) {
	c := newLoadedRealm(t, 3)
	c.moveAllLeaders(1)
	choose := func(group consensus.GroupID, node uint64) {
		c.entry(shardpb.MustMarshal(NewLeaderPin(uint64(group))))
		c.nodes[group].Leader = node
	}
	choose(1, 3)
	c.mustRest(leaderPinDuration - time.Second)
	if node := c.awaitGathering(20 * time.Second); node != 1 {
		t.Errorf("one chosen leader has drawn the others to node %d", node)
	}
	for group := range consensus.GroupID(3) {
		choose(group+1, 3)
	}
	if node := c.awaitGathering(20 * time.Second); node != 3 {
		t.Errorf("the leaders gather on node %d, not where the operator has put most of them", node)
	}
}

// Each load fits three nodes, and not one. So the leaders spread once, and stay spread.
func TestLeadersSpreadUnderLoadAndGatherAfterIt(t *testing.T) {
	for _, test := range []struct {
		name, reason string
		workload
		within time.Duration
	}{
		{"shed", "has refused work", workload{cpu: 0.3, shedsAbove: 0.25}, 3 * time.Second},
		{"saturated", "of its 1 cores", workload{cpu: 0.95}, 8 * time.Second},
		{"busy", "of its 1 cores", workload{cpu: 0.72}, 33 * time.Second},
		{"connections", "600 of at most 1000 connections", workload{connections: 0.6}, 3 * time.Second},
		{"waits", "600 of at most 1000 waiting requests", workload{waits: 0.6}, 3 * time.Second},
	} {
		for node, reportDelay := range map[uint64]time.Duration{1: 0, 2: 5 * time.Second} {
			t.Run(test.name, func(t *testing.T) {
				c := newLoadedRealm(t, 3)
				c.moveAllLeaders(node)
				c.pass(time.Minute)
				c.workload = test.workload
				c.awaitBalance(test.within + reportDelay)
				if reason := c.sys.State.LeaderSpread.GetReason(); !strings.HasSuffix(reason, test.reason) {
					t.Errorf("the reason is %q", reason)
				}
				c.mustRest(time.Hour)

				c.workload = workload{cpu: 0.05, connections: 0.2, waits: 0.2}
				c.mustRest(gatherAfter - time.Second)
				c.awaitGathering(time.Minute)
			})
		}
	}
}

func TestShortPeakSpreadsNothing(t *testing.T) {
	c := newLoadedRealm(t, 3)
	c.moveAllLeaders(1)
	c.pass(time.Minute)
	c.cpu = 0.85
	c.mustRest(20 * time.Second)
	c.cpu = 0
	c.mustRest(time.Minute)
}

// The load would let a cluster gather that has never had to spread.
func TestNewControllersKnowThatTheLeadersHadToSpread(t *testing.T) {
	c := newSpreadRealm(t)
	c.cpu = 0.4
	for range 3 {
		var snapshot bytes.Buffer
		if err := c.sys.Snapshot().Encode(&snapshot); err != nil {
			t.Fatal(err)
		}
		install, err := c.sys.Restore(&snapshot)
		if err != nil {
			t.Fatal(err)
		}
		install()
		c.replaceController()
		c.mustRest(2 * gatherAfter)
	}
	c.cpu = 0.3
	c.mustRest(gatherAfter / 2)
	c.replaceController()
	c.mustRest(gatherAfter - time.Second)
	c.awaitGathering(time.Minute)
}

func TestUnknownLoadIsNotLow(t *testing.T) {
	for name, hide := range map[string]func(*loadedRealm){
		"no cores":  func(c *loadedRealm) { c.unmeasured = []uint64{3} },
		"no report": func(c *loadedRealm) { c.unreported = []uint64{3} },
	} {
		t.Run(name, func(t *testing.T) {
			spread := newSpreadRealm(t)
			spread.cpu = 0
			hide(spread)
			spread.mustRest(2 * gatherAfter)

			fresh := newLoadedRealm(t, 3)
			hide(fresh)
			fresh.sys.requests.Loads = routing.Loads{}
			fresh.sys.requests.Loads.SetMeter(fresh)
			if fresh.pass(time.Minute); fresh.transfers > 0 {
				t.Errorf("%d transfers", fresh.transfers)
			}
		})
	}
	c := newLoadedRealm(t, 3)
	c.unmeasured = []uint64{c.awaitGathering(20 * time.Second)}
	c.awaitBalance(time.Minute)
}

// An upgraded cluster has no record, although it may need all its nodes.
func TestLeadersDoNotGatherWhereTheLoadWouldNotFit(t *testing.T) {
	for _, load := range []workload{{cpu: 0.9}, {connections: 0.9}, {waits: 0.9}} {
		c := newLoadedRealm(t, 3)
		c.workload = load
		c.mustRest(time.Minute)
		c.workload = workload{}
		c.awaitGathering(30 * time.Second)
	}
}

func TestStrainedNodeIsRelievedWhileANodeKeepsRestarting(t *testing.T) {
	c := newLoadedRealm(t, 3)
	c.moveAllLeaders(1)
	var restart func()
	restart = func() {
		c.down = []uint64{3}
		c.after(2*time.Second, func() { c.down = nil })
		c.after(4*time.Second, restart)
	}
	restart()
	c.pass(10 * time.Second)
	c.workload = workload{cpu: 0.5, shedsAbove: 0.4}
	c.await(3*time.Second, "node 2 takes its share", func() bool { return c.ledBy(2) == 2 })
}

func TestReliefBacksOff(t *testing.T) {
	c := newLoadedRealm(t, 3)
	c.sys.config.BalanceAfter = 0
	c.workload = workload{cpu: 0.5, shedsAbove: 0.4}
	const minutes = 10
	for range minutes * 600 {
		c.moveAllLeaders(1) // the others lose each leadership again
		c.pass(100 * time.Millisecond)
	}
	if most := 3 * (minutes + 6); c.transfers == 0 || c.transfers > most {
		t.Errorf("%d transfers, want at most %d", c.transfers, most)
	}
}

func TestOnlyTheControllerSpreadsLeaders(t *testing.T) {
	if CheckForwarded(1, shardpb.MustMarshal(newSpreadCommand(nil))) == nil {
		t.Error("any node can end the record")
	}
}
