package systemgroup

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// latencies are the times that a timedRealm charges.
type latencies struct{ roundTrip, fsync, snapshot time.Duration }

// slowDatacenter is meant to be slower than real nodes in one region. TestModelIsSlowerThanTheSimulator checks it.
var slowDatacenter = latencies{roundTrip: 10 * time.Millisecond, fsync: 10 * time.Millisecond, snapshot: time.Second}

func (l latencies) commit() time.Duration { return l.roundTrip + 2*l.fsync }

// of returns the time from the arrival of a request at a group's leader to its effect.
func (l latencies) of(q routing.ReplicaRequest) time.Duration {
	switch q.Query.(type) {
	case nil:
		return l.commit()
	case *shardpb.ChangeMember, *shardpb.TransferLeaderQuery:
		return 3 * l.commit()
	}
	return l.roundTrip // the leader confirms its leadership
}

// modelElectionTime is how long a group has no leader after that has died.
const modelElectionTime = 2 * time.Second

// timedRealm is a realm in which steps take time, and overlap. The controller and the state machine of the system
// group are the real ones. Raft is modelled: a group responds if its leader and a majority of its voters are up, and a
// new replica catches up after the time for a snapshot.
type timedRealm struct {
	*realm
	latencies
	events       []timedEvent // the next one is the last
	lastCommitAt time.Duration
	lastKillAt   time.Duration
	snapshots    map[groupReplica]uint64    // under way, with their senders
	silent       map[consensus.GroupID]bool // groups that never respond
	moveRecords  uint64                     // if not 0, the groups report this size for every move

	// These count since the start.
	placements, transfers, peakSnapshots, peakSnapshotsOfNode, peakMoves int
}

type timedEvent struct {
	at time.Duration
	do func()
}

type groupReplica struct {
	group consensus.GroupID
	node  uint64
}

// newTimedRealm returns a cluster of the nodes n1, n2, and so on, with evenly spread leaders.
func newTimedRealm(t *testing.T, l latencies, groups, nodes int) *timedRealm {
	var names []string
	for i := range nodes {
		names = append(names, fmt.Sprint("n", i+1))
	}
	c := &timedRealm{
		realm: newRealm(t, groups, names...), latencies: l,
		snapshots: make(map[groupReplica]uint64), silent: make(map[consensus.GroupID]bool),
	}
	for id, m := range c.nodes {
		m.Leader = m.Voters[int(id)%len(m.Voters)]
	}
	c.sys.requests.Dispatch = c.dispatch
	return c
}

func (c *timedRealm) after(d time.Duration, do func()) {
	at, _ := slices.BinarySearchFunc(c.events, c.now+d, func(e timedEvent, at time.Duration) int {
		return cmp.Compare(at, e.at)
	})
	c.events = slices.Insert(c.events, at, timedEvent{c.now + d, do})
}

// await runs the cluster until a condition holds, and returns the simulated time that has passed.
func (c *timedRealm) await(within time.Duration, what string, holds func() bool) time.Duration {
	c.t.Helper()
	began := c.now
	for !holds() {
		if c.now > began+within {
			c.t.Fatalf("not within %v: %s; current change: %v", within, what, c.sys.currentChange())
		}
		proposals, wake := c.sys.CollectProposals(c.now, 0)
		for _, p := range proposals {
			// The system group's entries are not batched here, so each waits for an fsync of its own.
			c.lastCommitAt = max(c.now+c.commit(), c.lastCommitAt+c.fsync)
			c.after(c.lastCommitAt-c.now, func() { c.commitEntry(p) })
		}
		if n := len(c.events); n == 0 || wake < c.events[n-1].at {
			c.now = max(wake, c.now+time.Microsecond)
			continue
		}
		c.now = c.events[len(c.events)-1].at
		for n := len(c.events); n > 0 && c.events[n-1].at == c.now; n = len(c.events) {
			do := c.events[n-1].do
			c.events = c.events[:n-1]
			do()
		}
	}
	return c.now - began
}

func (c *timedRealm) awaitChanges(within time.Duration) time.Duration {
	c.t.Helper()
	return c.await(within, "all changes end", func() bool { return c.sys.currentChange() == nil })
}

func (c *timedRealm) pass(d time.Duration) {
	isOver := false
	c.after(d, func() { isOver = true })
	c.await(2*d, "time passes", func() bool { return isOver })
}

func (c *timedRealm) commitEntry(p consensus.Proposal) {
	cmd, err := decodeSystemCommand(p.Data)
	if err != nil {
		c.t.Fatal(err)
	}
	if place := cmd.GetPlaceReplica(); place.GetGroup() != 0 && !place.Removed {
		c.placements++
	}
	c.apply(p)
	if cmd.GetEndMove().GetClosed() {
		c.discardStaged() // the copy of a cancelled move would block the next one
	}
	c.peakMoves = max(c.peakMoves, len(c.sys.State.Moves))
}

// kill stops a node. The groups that it led elect the first voter that is up.
func (c *timedRealm) kill(node uint64) {
	c.down, c.lastKillAt = append(c.down, node), c.now
	c.after(modelElectionTime, func() {
		for _, m := range c.nodes {
			if i := slices.IndexFunc(m.Voters, func(n uint64) bool { return !c.isDown(n) }); m.Leader == node && i >= 0 {
				m.Leader = m.Voters[i]
			}
		}
	})
}

func (c *timedRealm) canRespond(id consensus.GroupID) bool {
	m := c.nodes[id]
	return !c.silent[id] && !c.isDown(m.Leader) && 2*count(m.Voters, c.isDown) < len(m.Voters)
}

// dispatch runs a request until its response or its own timeout.
func (c *timedRealm) dispatch(e *routing.LeaderRequest, done func(error)) (cancel func()) {
	hasEnded := false
	var step func(routing.RequestEvent)
	step = func(ev routing.RequestEvent) {
		if hasEnded {
			return
		}
		action := e.Step(c.now, consensus.ReplicaStatus{IsLeading: true, Term: 1}, ev)
		if hasEnded = action.Done; hasEnded {
			done(nil)
			return
		}
		c.after(action.Until-c.now, func() { step(routing.RequestEvent{}) })
		if !action.Send {
			return
		}
		// Each request first goes to a node that is not the leader.
		q := e.ReplicaRequest(c.now)
		c.after(c.roundTrip*3/2+c.of(q), func() {
			if c.canRespond(e.Group()) {
				c.serve(e.Group(), q).Then(func(response proto.Message, err error) {
					c.after(c.roundTrip/2, func() { step(routing.RequestEvent{HasResponse: true, Response: response, Err: err}) })
				})
			}
		})
	}
	c.after(0, func() { step(routing.RequestEvent{}) })
	return func() { hasEnded = true }
}

func (c *timedRealm) serve(id consensus.GroupID, q routing.ReplicaRequest) routing.PendingResponse {
	transfer, _ := q.Query.(*shardpb.TransferLeaderQuery)
	if c.isDown(transfer.GetNode()) && c.now <= c.lastKillAt+2*c.roundTrip+c.of(q) {
		refusal := &shardpb.SystemApplied{Refused: "the node has died since the controller chose it"}
		return &routing.Promise{IsSettled: true, Respond: refusal}
	}
	before := c.nodes[id]
	result := c.do(id, q)
	if pending, ok := result.(routing.PendingResponse); ok {
		return pending
	}
	response := proto.Clone(result.(proto.Message))
	switch q.Query.(type) {
	case *shardpb.CountQuery:
		n := response.(*shardpb.Count)
		n.Records = cmp.Or(c.moveRecords, n.Records)
	case *shardpb.MembersQuery:
		m := response.(*shardpb.Members)
		m.CaughtUp = slices.DeleteFunc(m.CaughtUp, func(n uint64) bool { return c.snapshots[groupReplica{id, n}] != 0 })
	case *shardpb.TransferLeaderQuery:
		c.transfers++
		if id == routing.SystemGroup {
			c.after(0, c.replaceController)
		}
	case *shardpb.ChangeMember:
		for _, n := range c.nodes[id].Learners {
			if !slices.Contains(before.Learners, n) && id != routing.SystemGroup {
				c.sendSnapshot(groupReplica{id, n}, before.Leader)
			}
		}
		for _, n := range c.nodes[id].Voters {
			if c.snapshots[groupReplica{id, n}] != 0 {
				c.t.Errorf("group %d: node %d votes before it has its snapshot (R21)", id, n)
			}
		}
	}
	return &routing.Promise{IsSettled: true, Respond: response}
}

func (c *timedRealm) cancelCurrentChange() {
	cancel := &shardpb.CancelChange{Change: c.sys.currentChange().GetId()}
	c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_CancelChange{CancelChange: cancel}}))
}

func (c *timedRealm) replaceController() {
	c.sys.StopLeading()
	c.sys.StartLeading(c.now, c.sys.term+1)
}

func (c *timedRealm) sendSnapshot(to groupReplica, from uint64) {
	c.snapshots[to] = from
	c.after(c.snapshot, func() { delete(c.snapshots, to) })
	ofNode := make(map[uint64]int)
	for r, sender := range c.snapshots {
		ofNode[r.node]++
		ofNode[sender]++
	}
	c.peakSnapshots = max(c.peakSnapshots, len(c.snapshots))
	c.peakSnapshotsOfNode = max(c.peakSnapshotsOfNode, slices.Max(slices.Collect(maps.Values(ofNode))))
}

// grow lets nodes join, one in each interval, and returns the time from the first join to the end of the last change.
func (c *timedRealm) grow(nodes int, interval, within time.Duration) time.Duration {
	c.t.Helper()
	first := len(c.sys.State.Nodes)
	for i := first; i < nodes; i++ {
		c.after(time.Duration(i-first)*interval, func() { c.join(fmt.Sprint("n", i+1)) })
	}
	return c.await(within, "all nodes have joined", func() bool {
		return len(c.sys.State.Nodes) == nodes && c.sys.currentChange() == nil
	})
}

func (c *timedRealm) replicasOn(node uint64) int {
	return count(c.sys.State.Groups, func(g *shardpb.Group) bool { return slices.Contains(g.Replicas, node) })
}

// leaderSpread returns the difference between the most and the fewest groups that a node leads.
func (c *timedRealm) leaderSpread() int {
	led := make([]int, len(c.sys.State.Nodes))
	for _, m := range c.nodes {
		led[m.Leader-1]++
	}
	return slices.Max(led) - slices.Min(led)
}
