package systemgroup

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/datagroup"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// realm is a system group with a cluster controller that works on real states of data
// groups, one entry after the other. Each request is answered at once, unless it fails.
type realm struct {
	t          *testing.T
	now        time.Duration
	sys        *StateMachine
	topologies *routing.TopologyCache
	index      uint64
	shards     map[consensus.GroupID]*datagroup.Shard
	nodes      map[consensus.GroupID]*shardpb.Members
	todo       []func()
	// fails tells which requests get no answer, and whether they are carried out all the
	// same.
	fails func(group consensus.GroupID, q routing.ReplicaRequest) (fails, done bool)
	// each is called before each request and each entry of the system group.
	each  func()
	down  []uint64          // nodes that are dead
	late  []uint64          // nodes that answer, and lack much of the logs
	mute  []uint64          // nodes that have just stopped, and still count as active
	seen  []string          // requests to groups
	log   []consensus.Entry // of the system group
	taken uint64            // number of acquired locks
	// leaseMetadata is that of all leases.
	leaseMetadata []*leasepb.MetadataPair
}

func newRealm(t *testing.T, groups int, nodes ...string) *realm {
	c := &realm{t: t, now: time.Second, shards: make(map[consensus.GroupID]*datagroup.Shard), nodes: make(map[consensus.GroupID]*shardpb.Members), topologies: routing.NewTopologyCache()}
	r := routing.NewRequests(routing.Config{
		Self: 1, Now: func() time.Duration { return c.now }, WallClock: func() time.Time { return time.UnixMilli(5000) }, RandomSource: zeros{},
	})
	r.Dispatch = c.dispatch
	r.LocalReplica = func(consensus.GroupID) routing.GroupClient { return loop{c: c} }
	c.sys = New(r, Config{GroupCount: groups, InitialMembers: membersNamed(nodes)}, c.topologies, new(atomic.Pointer[[]*shardpb.Deadlock]))
	c.sys.StartLeading(c.now, 2)
	c.runUntil(time.Minute, func() bool { return len(c.sys.State.System.GetReplicas()) == len(nodes) })
	c.run()
	return c
}

// loop stands for the goroutine of the system group.
type loop struct {
	routing.GroupClient
	c *realm
}

func (l loop) PostTask(f func(time.Duration)) { f(l.c.now) }

func (l loop) Status() consensus.ReplicaStatus {
	return consensus.ReplicaStatus{Voters: routing.NodeIDs(l.c.nodes[routing.SystemGroup].GetVoters())}
}

func (l loop) Progress() (members []consensus.PeerProgress) {
	for _, n := range slices.Concat(l.c.nodes[routing.SystemGroup].GetVoters(), l.c.nodes[routing.SystemGroup].GetLearners()) {
		// The controller stays on its node when another one becomes the leader, and must still see that one.
		if n != l.c.nodes[routing.SystemGroup].Leader || consensus.NodeID(n) != l.c.sys.requests.Self {
			p := consensus.PeerProgress{Node: consensus.NodeID(n), RecentlyActive: !l.c.isDown(n)}
			if p.RecentlyActive && !slices.Contains(l.c.mute, n) {
				p.MatchIndex = l.c.index
			}
			members = append(members, p)
		}
	}
	return members
}

func (c *realm) isDown(node uint64) bool { return slices.Contains(c.down, node) }

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { return len(p), nil }

func membersNamed(names []string) (members []routing.Member) {
	for i, n := range names {
		members = append(members, routing.Member{ID: consensus.NodeID(i + 1), Name: n})
	}
	return members
}

// run lets the controller work until no change is left, but not longer than a simulated minute.
func (c *realm) run() {
	c.t.Helper()
	c.runUntil(time.Minute, func() bool {
		return c.sys.State.Cluster != "" && c.sys.currentChange() == nil && len(c.sys.State.Moves) == 0
	})
	c.discardStaged()
}

// runUntil lets the controller work until a condition holds, but not longer than a limit.
func (c *realm) runUntil(within time.Duration, done func() bool) {
	c.t.Helper()
	for limit := c.now + within; c.now < limit; {
		if len(c.todo) == 0 && done() {
			return
		}
		proposals, wake := c.sys.CollectProposals(c.now, 0)
		for _, p := range proposals {
			c.apply(p)
		}
		switch {
		case len(proposals) > 0:
		case len(c.todo) > 0:
			do := c.todo[0]
			c.todo = c.todo[1:]
			do()
		default:
			c.discardStaged()
			c.now = max(wake, c.now+time.Millisecond)
		}
	}
	c.t.Fatalf("the cluster controller has not finished: %v %v", c.sys.State.Changes, c.sys.State.Moves)
}

// discardStaged lets the leaders of the data groups discard what cancelled moves have left.
func (c *realm) discardStaged() {
	for _, id := range slices.Sorted(maps.Keys(c.shards)) {
		proposals, _ := c.shards[id].CollectProposals(c.now, 0)
		for _, p := range proposals {
			p.Done(c.applyTo(id, p.Data), nil)
		}
	}
}

func (c *realm) apply(p consensus.Proposal) {
	c.strike()
	if p.RequiredTerm != c.sys.term {
		p.Done(nil, &consensus.NotLeaderError{})
		return
	}
	p.Done(c.entry(p.Data), nil)
}

func (c *realm) entry(data []byte) any {
	c.index++
	e := consensus.Entry{Index: c.index, Term: 2, Data: data}
	c.log = append(c.log, e)
	applied := c.sys.Apply(c.now, e)
	if t := c.topologies.Current(); t != nil {
		c.sys.requests.AdoptedTopology.Publish(t)
		c.found(t)
	}
	return applied
}

// found creates the data groups of a topology.
func (c *realm) found(t *routing.Topology) {
	for _, g := range t.DataGroups {
		id := consensus.GroupID(g.Group)
		if c.shards[id] != nil {
			continue
		}
		sh := datagroup.NewShard(id, g.Ranges, datagroup.Config{ElectionTimeout: time.Second}, c.sys.requests)
		sh.StartLeading(c.now, 1)
		c.shards[id] = sh
		if len(g.Ranges) > 0 {
			c.command(id, &leasepb.Command{Format: lease.Format, Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: &leasepb.ClaimInitialRanges{Ranges: g.Ranges}}})
		}
		c.nodes[id] = &shardpb.Members{Leader: g.Founders[0], Voters: slices.Clone(g.Founders), Applied: 1}
	}
	if c.nodes[routing.SystemGroup] == nil {
		c.nodes[routing.SystemGroup] = &shardpb.Members{Leader: t.SystemGroup.Founders[0], Voters: slices.Clone(t.SystemGroup.Founders), Applied: 1}
	}
}

func (c *realm) command(id consensus.GroupID, cmd *leasepb.Command) *leasepb.Result {
	return c.applyTo(id, shardpb.MustMarshal(cmd)).(*leasepb.Result)
}

// applyTo applies an entry of a data group.
func (c *realm) applyTo(id consensus.GroupID, entry []byte) any {
	c.index++
	return c.shards[id].Apply(c.now, consensus.Entry{Index: c.index, Term: 1, Data: entry, ProposedAt: c.now})
}

func (c *realm) strike() {
	if c.each != nil {
		c.each()
	}
}

func (c *realm) dispatch(e *routing.LeaderRequest, done func(error)) (cancel func()) {
	gone := false
	c.todo = append(c.todo, func() {
		c.strike()
		if gone {
			return
		}
		st := consensus.ReplicaStatus{IsLeading: true, Term: 1}
		if w := e.Step(c.now, st, routing.RequestEvent{}); !w.Send {
			c.t.Fatalf("a leader request returned the unknown action %+v", w)
		}
		q := e.ReplicaRequest(c.now)
		answer, err := c.answer(e.Group(), q)
		if err != nil {
			c.now += 300 * time.Millisecond
			e.Step(c.now, st, routing.RequestEvent{Cancelled: err})
			done(nil)
			return
		}
		if !e.Step(c.now, st, routing.RequestEvent{HasResponse: true, Response: answer.(proto.Message)}).Done {
			c.t.Fatalf("a leader request did not accept the answer %v", answer)
		}
		done(nil)
	})
	return func() { gone = true }
}

func (c *realm) answer(id consensus.GroupID, q routing.ReplicaRequest) (any, error) {
	if m, ok := q.Query.(*shardpb.ChangeMember); ok && slices.ContainsFunc(routing.DecodeMemberChange(m).Promote, func(n consensus.NodeID) bool { return slices.Contains(c.down, uint64(n)) }) {
		return nil, routing.ErrNoResponse // it never catches up
	}
	if c.fails != nil {
		fails, done := c.fails(id, q)
		if fails && !done {
			return nil, routing.ErrNoResponse
		}
		if fails {
			c.do(id, q)
			return nil, routing.ErrNoResponse
		}
	}
	return c.do(id, q), nil
}

func (c *realm) do(id consensus.GroupID, q routing.ReplicaRequest) any {
	if q.Command != nil {
		cmd, err := lease.DecodeCommand(q.Command)
		if err != nil {
			c.t.Fatal(err)
		}
		c.seen = append(c.seen, fmt.Sprintf("%T", cmd.Op))
		return c.command(id, cmd)
	}
	switch q := q.Query.(type) {
	case *shardpb.MembersQuery:
		m := c.nodes[id]
		m.CaughtUp = slices.DeleteFunc(slices.Concat(m.Voters, m.Learners), func(n uint64) bool { return c.isDown(n) || slices.Contains(c.late, n) })
		return m
	case *shardpb.TransferLeaderQuery:
		if slices.Contains(c.down, q.Node) {
			c.t.Errorf("group %d: the leadership goes to node %d, which is down", id, q.Node)
		}
		c.nodes[id].Leader = q.Node
		return &shardpb.SystemApplied{}
	case *shardpb.CheckpointQuery:
		return &shardpb.SystemApplied{}
	case *shardpb.ChangeMember:
		c.changeMember(id, q)
		return &shardpb.SystemApplied{}
	}
	return c.shards[id].Query(c.now, c.now, q.Query)
}

// changeMember changes the members of a group, and reports changes that a controller must
// never ask for.
func (c *realm) changeMember(id consensus.GroupID, q *shardpb.ChangeMember) {
	m := c.nodes[id]
	if q.BasedOn == 0 {
		c.t.Fatalf("group %d: %v is based on no index, so it could undo a later change", id, q)
	}
	if q.BasedOn < m.Applied {
		return // as the leader of the group does
	}
	change := routing.DecodeMemberChange(q)
	var added []consensus.NodeID
	for _, id := range change.AddLearners {
		added = append(added, consensus.NodeOf(id))
	}
	without := func(all []uint64) []uint64 {
		named := routing.NodeNumbers(slices.Concat(added, change.Promote, change.Remove))
		return slices.DeleteFunc(slices.Clone(all), func(n uint64) bool { return slices.Contains(named, n) })
	}
	next := &shardpb.Members{Leader: m.Leader, Voters: without(m.Voters), Learners: without(m.Learners), Applied: m.Applied + 1}
	next.Voters = append(next.Voters, routing.NodeNumbers(change.Promote)...)
	next.Learners = append(next.Learners, routing.NodeNumbers(added)...)
	next.ReplicaIds = slices.DeleteFunc(slices.Concat(m.ReplicaIds, q.AddLearners), func(id uint64) bool { return slices.Contains(change.Remove, consensus.NodeOf(id)) })
	for _, n := range change.Promote {
		if !slices.Contains(m.Learners, uint64(n)) {
			c.t.Errorf("group %d: node %d is promoted, and is no learner", id, n)
		}
	}
	if !slices.Contains(next.Voters, m.Leader) {
		c.t.Errorf("group %d: its leader %d is to lose its vote (R21)", id, m.Leader)
	}
	c.nodes[id] = next
	c.seen = append(c.seen, change.String())
}

// ask requests a change, runs the controller, and returns the change.
func (c *realm) ask(change *shardpb.Change) *shardpb.Change {
	c.t.Helper()
	change.Nonce = fmt.Append(nil, c.index)
	a := c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_QueueChange{QueueChange: &shardpb.QueueChange{Change: change}}})).(*shardpb.SystemApplied)
	if a.Refused != "" {
		c.t.Fatalf("refused: %s", a.Refused)
	}
	c.run()
	return c.sys.findChange(a.Change)
}

const (
	realmNamespaces = 200
	realmTTL        = 24 * time.Hour // no lease ends
)

// fill acquires one lock in each of realmNamespaces namespaces.
func (c *realm) fill() {
	for i := range realmNamespaces {
		c.take(fmt.Sprint("ns-", i), "x")
	}
}

// take acquires a lock with a new one-shot lease.
func (c *realm) take(namespace, lock string) {
	c.taken++
	var random [12]byte
	binary.BigEndian.PutUint64(random[:], c.taken)
	id := lease.NewID(namespace, random)
	r := c.command(c.sys.ring.GroupForHash(lease.HashNamespace(namespace)), &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{
		Lease: id[:], OneShot: &leasepb.NewLease{TtlMs: realmTTL.Milliseconds(), Metadata: c.leaseMetadata}, Attempt: &leasepb.Attempt{Boot: 9, Id: c.taken, SendCount: 1},
		Locks: []*leasepb.LockRequest{{Namespace: namespace, Lock: lock, Permits: 1}},
	}}})
	if r.Code != leasepb.Code_OK {
		c.t.Fatalf("%s/%s: %v", namespace, lock, r)
	}
}

// mustBeWhole checks that each lock is held in the group that the ring says, and
// mustOwnTheRing.
func (c *realm) mustBeWhole(groups int) {
	c.t.Helper()
	for i := range realmNamespaces {
		namespace := fmt.Sprint("ns-", i)
		at := c.sys.ring.GroupForHash(lease.HashNamespace(namespace))
		for _, g := range c.sys.State.Groups {
			id := consensus.GroupID(g.Group)
			if held := len(c.shards[id].State.Lock(namespace, "x").Holders) == 1; held != (id == at) {
				c.t.Errorf("%s: held in group %d: %v, and group %d has it", namespace, id, held, at)
			}
		}
	}
	c.mustOwnTheRing(groups)
}

// mustOwnTheRing checks that each group owns exactly its part of the ring, and that no move is
// open.
func (c *realm) mustOwnTheRing(groups int) {
	c.t.Helper()
	for _, g := range c.sys.State.Groups {
		st := c.shards[consensus.GroupID(g.Group)].State
		var owned []*leasepb.HashRange
		for _, r := range st.ActiveRanges() {
			owned = append(owned, &leasepb.HashRange{First: r.First, Last: r.Last})
		}
		if !slices.EqualFunc(owned, c.sys.ring.GroupRanges(consensus.GroupID(g.Group)), func(a, b *leasepb.HashRange) bool { return a.First == b.First && a.Last == b.Last }) {
			c.t.Errorf("group %d owns %v", g.Group, owned)
		}
		if n := st.Stats().OpenMoves; n != 0 {
			c.t.Errorf("group %d has %d moves under way", g.Group, n)
		}
		if err := st.Check(); err != nil {
			c.t.Errorf("group %d: %v", g.Group, err)
		}
	}
	if len(c.sys.State.Moves) != 0 || len(c.sys.State.Groups) != groups || len(c.sys.ring.Groups()) != groups {
		c.t.Errorf("%d moves, %d groups of which %d have ranges", len(c.sys.State.Moves), len(c.sys.State.Groups), len(c.sys.ring.Groups()))
	}
}

func addGroupsChange(n uint32) *shardpb.Change {
	return &shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_ADD_GROUPS, Add: n}
}

func TestGroupsAreAddedAndRemoved(t *testing.T) {
	c := newRealm(t, 3, "n1", "n2", "n3")
	c.fill()
	added := c.ask(addGroupsChange(2))
	if added.State != shardpb.ChangeState_CHANGE_DONE || added.Done != added.Total || added.Done < realmNamespaces/5 || added.Done > realmNamespaces*3/5 {
		t.Errorf("%v", added)
	}
	c.mustBeWhole(5)
	epoch := c.sys.State.Epoch
	removed := c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_REMOVE_GROUP, Group: 1})
	if removed.State != shardpb.ChangeState_CHANGE_DONE || c.sys.State.Epoch <= epoch || c.sys.findGroup(1) != nil {
		t.Errorf("%v, epoch %d", removed, c.sys.State.Epoch)
	}
	c.mustBeWhole(4)
	if again := c.ask(addGroupsChange(1)); again.Groups[0] != 6 {
		t.Errorf("group %v: numbers are never given again", again.Groups)
	}
	c.mustBeWhole(5)
}

func TestLargeRangesMoveInSeveralChunks(t *testing.T) {
	c := newRealm(t, 1, "n1")
	c.leaseMetadata = []*leasepb.MetadataPair{{Key: "k", Value: strings.Repeat("v", 8*lease.MaxChunkBytes/realmNamespaces)}}
	c.fill()
	c.ask(addGroupsChange(1))
	c.mustBeWhole(2)
	count := func(command string) (n int) {
		for _, seen := range c.seen {
			if seen == command {
				n++
			}
		}
		return n
	}
	if moves, chunks := count("*leasepb.Command_Freeze"), count("*leasepb.Command_Import"); chunks <= moves {
		t.Errorf("%d moves had %d chunks: this tests nothing", moves, chunks)
	}
}

// A change is completed even if the leader of the system group is replaced before any one
// of its steps, and the next request to a group, or its answer, is lost.
func TestNextControllerContinuesAtAnyStep(t *testing.T) {
	total := 0
	for at := 1; at <= max(total, 1); at++ {
		for _, lost := range []bool{false, true} {
			c := newRealm(t, 2, "n1", "n2", "n3")
			c.fill()
			step := 0
			c.each = func() {
				if step++; step == at {
					c.sys.StopLeading()
					c.sys.StartLeading(c.now, c.sys.term+1)
				}
			}
			c.fails = func(consensus.GroupID, routing.ReplicaRequest) (bool, bool) { return step == at+1, lost }
			if change := c.ask(addGroupsChange(1)); change.State != shardpb.ChangeState_CHANGE_DONE {
				t.Fatalf("step %d: %v", at, change)
			}
			c.mustBeWhole(3)
			total = max(total, step)
		}
	}
	if total < 25 {
		t.Errorf("the change has only %d steps", total)
	}
}

// R23: if the receiving group dies during the import, the move is cancelled, and the old
// group serves the ranges again.
func TestMoveToAGroupThatDiesIsCancelled(t *testing.T) {
	c := newRealm(t, 2, "n1", "n2", "n3")
	c.fill()
	dead := false
	c.fails = func(_ consensus.GroupID, q routing.ReplicaRequest) (bool, bool) {
		if q.Command == nil {
			return false, false
		}
		cmd, err := lease.DecodeCommand(q.Command)
		if err != nil {
			t.Fatal(err)
		}
		switch {
		case cmd.GetImport() != nil && !slices.Contains(c.seen, "*leasepb.Command_Thaw"):
			dead = true
			return true, false
		case cmd.GetThaw() != nil: // the target group stays dead
			dead = false
		}
		return false, false
	}
	if change := c.ask(addGroupsChange(1)); change.State != shardpb.ChangeState_CHANGE_DONE || dead {
		t.Fatalf("%v", change)
	}
	if !slices.Contains(c.seen, "*leasepb.Command_Thaw") || slices.Contains(c.seen, "*leasepb.Command_Discard") {
		t.Error("nothing was cancelled")
	}
	c.mustBeWhole(3)
}

// A move has at most maxRecordsPerMove records, because both groups serve no requests
// while they export and import them. Only a single namespace may have more.
func TestMovesAreBounded(t *testing.T) {
	c := newRealm(t, 1, "n1", "n2", "n3")
	c.fill()
	for i := range 3 * maxRecordsPerMove {
		c.take(fmt.Sprint("ns-", i%realmNamespaces), fmt.Sprint("lock-", i))
	}
	last, moves, moved := uint64(0), 0, uint64(0)
	c.each = func() {
		for _, m := range c.sys.State.Moves {
			if records := c.sys.controller.rangePlan.movers[0].records; m.Number != last {
				last, moves, moved = m.Number, moves+1, moved+records
				if records > maxRecordsPerMove {
					t.Errorf("move %d has %d records of %d namespaces", m.Number, records, m.Namespaces)
				}
			}
		}
	}
	if change := c.ask(addGroupsChange(1)); change.State != shardpb.ChangeState_CHANGE_DONE {
		t.Fatalf("%v", change)
	}
	if moved < 2*maxRecordsPerMove || moves > int(moved)/maxRecordsPerMove*3 {
		t.Errorf("%d records in %d moves", moved, moves)
	}
	c.mustBeWhole(2)
}

func TestCancelledChangeIsReverted(t *testing.T) {
	c := newRealm(t, 2, "n1", "n2", "n3")
	c.fill()
	before := c.sys.ring
	moves := 0
	c.each = func() {
		if change := c.sys.currentChange(); change != nil && change.Done > 0 && moves == 0 {
			moves++
			cancel := &shardpb.SystemCommand{Op: &shardpb.SystemCommand_CancelChange{CancelChange: &shardpb.CancelChange{Change: change.Id}}}
			if a := c.entry(shardpb.MustMarshal(cancel)).(*shardpb.SystemApplied); a.Refused != "" {
				t.Errorf("not cancelled: %s", a.Refused)
			}
		}
	}
	change := c.ask(addGroupsChange(2))
	if moves != 1 || change.State != shardpb.ChangeState_CHANGE_CANCELLED || !slices.Equal(c.sys.ring.Segments(), before.Segments()) {
		t.Errorf("cancelled %d times: %v", moves, change)
	}
	c.mustBeWhole(2)
}

// A change is cancelled before each of its steps, also when the entry of the next step is on its
// way. If that succeeds, everything is as it was.
func TestChangeIsCancelledAtEachStep(t *testing.T) {
	drain := func(name string) *shardpb.Change {
		return &shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_DRAIN_NODE, Name: name}
	}
	for _, change := range []*shardpb.Change{
		addGroupsChange(1), {Kind: shardpb.ChangeKind_CHANGE_REMOVE_GROUP, Group: 1}, drain("n1"), drain("n2"),
		{Kind: shardpb.ChangeKind_CHANGE_UNDRAIN_NODE, Name: "n1"}, {Kind: shardpb.ChangeKind_CHANGE_UNDRAIN_NODE, Name: "n2"},
	} {
		for strikeAt, struck := 1, true; struck; strikeAt++ {
			c := newRealm(t, 2, "n1", "n2", "n3")
			c.ask(drain("n2"))
			nodes, groups, segments := c.sys.State.Nodes, c.sys.State.Groups, c.sys.ring.Segments()
			step, refusal := 0, ""
			struck = false
			c.each = func() {
				if now := c.sys.currentChange(); now != nil && !struck {
					if step++; step == strikeAt {
						struck = true
						cancel := &shardpb.SystemCommand{Op: &shardpb.SystemCommand_CancelChange{CancelChange: &shardpb.CancelChange{Change: now.Id}}}
						refusal = c.entry(shardpb.MustMarshal(cancel)).(*shardpb.SystemApplied).Refused
					}
				}
			}
			got := c.ask(proto.CloneOf(change))
			if !struck || refusal != "" {
				if got.State != shardpb.ChangeState_CHANGE_DONE {
					t.Errorf("not cancelled: %v", got)
				}
				continue
			}
			same := slices.Equal(c.sys.ring.Segments(), segments) &&
				slices.EqualFunc(c.sys.State.Nodes, nodes, func(a, b *shardpb.Node) bool { return a.Draining == b.Draining }) &&
				slices.EqualFunc(c.sys.State.Groups, groups, func(a, b *shardpb.Group) bool { return a.Group == b.Group })
			if got.State != shardpb.ChangeState_CHANGE_CANCELLED || !same {
				t.Errorf("cancelled at step %d, and all is as before: %v; %v", strikeAt, same, got)
			}
		}
	}
}

func TestNodesAreAddedAndRemoved(t *testing.T) {
	c := newRealm(t, 4, "n1", "n2", "n3")
	join := func(name string) uint64 {
		t.Helper()
		node := &shardpb.Node{Name: name, Nonce: []byte(name), Format: lease.Format}
		add := shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_AddNode{AddNode: &shardpb.AddNode{Node: node}}})
		a := c.entry(add).(*shardpb.SystemApplied)
		if again := c.entry(add).(*shardpb.SystemApplied); again.Node != a.Node || a.Node == 0 {
			t.Fatalf("joined as %v, and asking again as %v", a, again)
		}
		c.run()
		return a.Node
	}
	n4 := join("n4")
	c.mustHaveReplicas(1, 2, 3, n4)
	for g, m := range c.nodes {
		if g == routing.SystemGroup && !slices.Contains(m.Learners, n4) {
			t.Errorf("the system group is %v", m)
		}
	}
	for _, m := range c.nodes {
		m.Leader = m.Voters[0]
	}
	if change := c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_REMOVE_NODE, Name: "n1"}); change.State != shardpb.ChangeState_CHANGE_DONE || change.Done != change.Total {
		t.Errorf("%v", change)
	}
	c.mustHaveReplicas(2, 3, n4)
	if n5 := join("n1"); n5 != 5 {
		t.Errorf("the new node has raft id %d", n5)
	}
	if len(c.sys.State.Removed) != 1 || c.sys.State.Removed[0].Id != 1 {
		t.Errorf("removed: %v", c.sys.State.Removed)
	}
}

// The controller never makes a dead node a leader. While a node is dead, another can
// join, and the dead one can be removed.
func TestDeadNodeIsReplaced(t *testing.T) {
	for dead := range uint64(3) {
		c := newRealm(t, 4, "n1", "n2", "n3")
		c.down = []uint64{dead + 1}
		for _, m := range c.nodes {
			m.Leader = (dead+1)%3 + 1
		}
		add := &shardpb.AddNode{Node: &shardpb.Node{Name: "n4", Nonce: []byte("n4"), Format: lease.Format}}
		c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_AddNode{AddNode: add}}))
		c.run()
		name := c.sys.findNode(dead + 1).Name
		if change := c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_REMOVE_NODE, Name: name}); change.State != shardpb.ChangeState_CHANGE_DONE {
			t.Fatalf("%s is dead: %v", name, change)
		}
		c.mustHaveReplicas(slices.DeleteFunc([]uint64{1, 2, 3, 4}, func(n uint64) bool { return n == dead+1 })...)
	}
}

// A node that dies before it has its replicas does not block later changes: its admission
// can be cancelled, and the node removed.
func TestAddedNodeThatNeverStarts(t *testing.T) {
	c := newRealm(t, 4, "n1", "n2", "n3")
	c.down = []uint64{4}
	add := &shardpb.AddNode{Node: &shardpb.Node{Name: "n4", Nonce: []byte("n4"), Format: lease.Format}}
	id := c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_AddNode{AddNode: add}})).(*shardpb.SystemApplied).Change
	tried := 0
	c.each = func() {
		if tried++; tried == 50 {
			c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_CancelChange{CancelChange: &shardpb.CancelChange{Change: id}}}))
		}
	}
	c.run()
	if change := c.sys.findChange(id); change.State != shardpb.ChangeState_CHANGE_CANCELLED {
		t.Fatalf("%v", change)
	}
	if change := c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_REMOVE_NODE, Name: "n4"}); change.State != shardpb.ChangeState_CHANGE_DONE {
		t.Fatalf("%v", change)
	}
	c.mustHaveReplicas(1, 2, 3)
}

func TestDrainedNodeLeadsNothing(t *testing.T) {
	c := newRealm(t, 4, "n1", "n2", "n3")
	for _, m := range c.nodes {
		m.Leader = 2
	}
	c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_DRAIN_NODE, Name: "n2"})
	for g, m := range c.nodes {
		if m.Leader == 2 || len(m.Voters) != 3 {
			t.Errorf("group %d: %v; with three nodes it keeps its replicas", g, m)
		}
	}
	c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_UNDRAIN_NODE, Name: "n2"})
	if c.sys.findNodeByName("n2").Draining {
		t.Error("still drained")
	}
}

// mustHaveReplicas checks that the replicas are spread evenly over nodes, and that the
// members of each group are its three replicas.
func (c *realm) mustHaveReplicas(nodes ...uint64) {
	c.t.Helper()
	on := currentPlacement(c.sys.State)
	var hosts []ring.Host
	for _, n := range nodes {
		hosts = append(hosts, ring.Host{Node: n, Weight: 1})
	}
	if better := ring.Place(on, hosts, 3); !maps.EqualFunc(on, better, slices.Equal[[]uint64]) {
		c.t.Errorf("the replicas are %v, and %v is better", on, better)
	}
	for _, g := range c.sys.State.Groups {
		voters := slices.Sorted(slices.Values(c.nodes[consensus.GroupID(g.Group)].Voters))
		if !slices.Equal(voters, g.Replicas) || len(voters) != 3 || len(c.nodes[consensus.GroupID(g.Group)].Learners) != 0 {
			c.t.Errorf("group %d: replicas on %v, members %v", g.Group, g.Replicas, c.nodes[consensus.GroupID(g.Group)])
		}
	}
	system := c.nodes[routing.SystemGroup]
	if members := slices.Sorted(slices.Values(slices.Concat(system.Voters, system.Learners))); !slices.Equal(members, nodes) || len(system.Voters) != ring.VoterCount(len(nodes)) {
		c.t.Errorf("the system group is %v, not on %v", system, nodes)
	}
}

// The number of replicas and the weights of nodes can be changed, and changed back.
func TestReplicasAndWeights(t *testing.T) {
	c := newRealm(t, 8, "n1", "n2", "n3", "n4", "n5")
	if change := c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_SET_REPLICAS, Number: 5}); change.State != shardpb.ChangeState_CHANGE_DONE || change.Done != 16 {
		t.Errorf("%v", change)
	}
	for g, m := range c.nodes {
		if len(m.Voters) != 5 {
			t.Errorf("group %d: %v", g, m)
		}
	}
	c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_SET_REPLICAS, Number: 1})
	c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_SET_WEIGHT, Name: "n2", Number: 4})
	heavy := 0
	for _, on := range currentPlacement(c.sys.State) {
		if slices.Contains(on, 2) {
			heavy++
		}
	}
	if heavy != 4 {
		t.Errorf("a node with four times the weight has %d replicas", heavy)
	}
}

func TestInvalidChangesAreRefused(t *testing.T) {
	c := newRealm(t, 1, "n1", "n2", "n3")
	for name, change := range map[string]*shardpb.Change{
		"not_found":     {Kind: shardpb.ChangeKind_CHANGE_REMOVE_GROUP, Group: 7},
		"last_group":    {Kind: shardpb.ChangeKind_CHANGE_REMOVE_GROUP, Group: 1},
		"too_few_nodes": {Kind: shardpb.ChangeKind_CHANGE_REMOVE_NODE, Name: "n1"},
		"no such node":  {Kind: shardpb.ChangeKind_CHANGE_DRAIN_NODE, Name: "n9"},
		"no groups":     {Kind: shardpb.ChangeKind_CHANGE_ADD_GROUPS},
	} {
		change.Nonce = []byte(name)
		a := c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_QueueChange{QueueChange: &shardpb.QueueChange{Change: change}}})).(*shardpb.SystemApplied)
		if a.Refused == "" || a.Change != 0 || a.RefusalCode == "" {
			t.Errorf("%s: %v", name, a)
		}
	}
	if len(c.sys.State.Changes) != 0 {
		t.Errorf("%v", c.sys.State.Changes)
	}
	// The same request twice is one change.
	twice := shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_QueueChange{QueueChange: &shardpb.QueueChange{Change: &shardpb.Change{
		Kind: shardpb.ChangeKind_CHANGE_ADD_GROUPS, Add: 1, Nonce: []byte("twice"),
	}}}})
	first, second := c.entry(twice).(*shardpb.SystemApplied), c.entry(twice).(*shardpb.SystemApplied)
	if first.Change == 0 || first.Change != second.Change || len(c.sys.State.Changes) != 1 {
		t.Errorf("%v, then %v", first, second)
	}
}

// R1: a move is either committed or cancelled, once, and no other move begins before it
// is closed.
func TestMoveEndsOnce(t *testing.T) {
	c := newRealm(t, 2, "n1", "n2", "n3")
	change := shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_QueueChange{QueueChange: &shardpb.QueueChange{Change: &shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_ADD_GROUPS, Add: 1, Nonce: []byte("one")}}}})
	id := c.entry(change).(*shardpb.SystemApplied).Change
	open := func() *shardpb.SystemApplied {
		return c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_OpenMove{OpenMove: &shardpb.OpenMove{Move: &shardpb.Move{
			Change: id, From: 1, To: 2, Ranges: c.sys.ring.GroupRanges(1)[:1],
		}}}})).(*shardpb.SystemApplied)
	}
	end := func(e *shardpb.EndMove) string {
		e.Number = c.sys.State.Moves[0].Number
		return c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_EndMove{EndMove: e}})).(*shardpb.SystemApplied).Refused
	}
	if a := open(); a.Refused != "" {
		t.Fatal(a.Refused)
	}
	if open().Refused == "" {
		t.Error("a second move began")
	}
	if end(&shardpb.EndMove{Closed: true}) == "" {
		t.Error("an open move was forgotten")
	}
	epoch := c.sys.State.Epoch
	if why := end(&shardpb.EndMove{State: shardpb.MoveState_MOVE_COMMITTED}); why != "" || c.sys.State.Epoch != epoch+1 {
		t.Errorf("not committed: %s", why)
	}
	if end(&shardpb.EndMove{State: shardpb.MoveState_MOVE_CANCELLED}) == "" || c.sys.State.Epoch != epoch+1 {
		t.Error("a committed move was cancelled")
	}
	if why := end(&shardpb.EndMove{Closed: true}); why != "" || len(c.sys.State.Moves) != 0 {
		t.Errorf("not closed: %s", why)
	}
}

// R21: a founder of a group starts with the first voters only once. If its replica is
// removed and added again, it joins like any later node: with an empty log, it must not
// vote.
func TestInitialVoters(t *testing.T) {
	g := &shardpb.Group{Founders: []uint64{1, 2, 3}, Replicas: []uint64{1, 3, 4}, RemovedFounders: []uint64{3}}
	for node, want := range map[uint64]struct {
		begin  []uint64
		hosted bool
	}{1: {g.Founders, true}, 2: {nil, false}, 3: {nil, true}, 4: {nil, true}, 5: {nil, false}} {
		if begin, hosted := InitialVoters(g, node); !slices.Equal(begin, want.begin) || hosted != want.hosted {
			t.Errorf("node %d: begins with %v, hosted %v", node, begin, hosted)
		}
	}
}

func (c *realm) setFormat(format uint64) { c.sys.setFormat(format) }

// setFormat gives the cluster and all of its nodes a format.
func (s *StateMachine) setFormat(format uint64) {
	s.State.Format = format
	for _, n := range s.State.Nodes {
		n.Format = format
	}
}

// R21: a node that returns to a group has a new one each time.
func TestR21ReplicaNumberIsNotUsedAgain(t *testing.T) {
	c := newRealm(t, 1, "n1", "n2", "n3")
	for round, want := range [][]uint64{{1<<32 | 2, 2<<32 | 3}, {3<<32 | 2, 4<<32 | 3}} {
		c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_SET_REPLICAS, Number: 1})
		if round == 1 { // a late request adds a replica that is gone
			c.changeMember(1, &shardpb.ChangeMember{BasedOn: c.nodes[1].Applied, AddLearners: []uint64{1<<32 | 2}})
		}
		c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_SET_REPLICAS, Number: 3})
		if m := c.nodes[1]; !slices.Equal(m.ReplicaIds, want) || len(m.Voters) != 3 {
			t.Errorf("round %d: voters %v, added %x, want %x", round, m.Voters, m.ReplicaIds, want)
		}
	}
}
