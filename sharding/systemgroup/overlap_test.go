package systemgroup

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// overlapSeeds is the number of runs of TestOverlappingActivities. The tag soak raises it.
var overlapSeeds = uint64(12)

// The controller's workers do not wait for each other, so each order that safety needs has to be kept on purpose.
// Here changes, cancellations, resets, failures and new controllers strike at random moments of each other. The test
// checks the outcome, and not the rules that should lead to it (R23).
func TestOverlappingActivities(t *testing.T) {
	seen, runs := make(map[string]int), uint64(0)
	for seed := range overlapSeeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			runs++
			c := newOverlapRealm(t, seed, seen)
			for range 12 {
				c.disturb()
			}
			c.settle()
			c.checkLeases()
			c.checkReplicas()
			c.mustOwnTheRing(len(c.sys.State.Groups))
		})
	}
	if runs < overlapSeeds {
		return // -run has chosen some seeds
	}
	t.Log(seen)
	for _, what := range []string{
		"reset of a group in a move", "reset beside a move", "cancel with several moves",
		"new controller with several moves", "replicas change during a move",
	} {
		if seen[what] == 0 {
			t.Errorf("never happened: %s", what)
		}
	}
}

// overlapRealm is a timedRealm with leases, each of which has a lock at its home and one in another namespace.
type overlapRealm struct {
	*timedRealm
	random *rand.Rand
	seen   map[string]int
	leases []spreadLease
	lost   map[string]bool // namespaces whose group was reset
}

type spreadLease struct {
	id         lease.ID
	home, away string
}

func newOverlapRealm(t *testing.T, seed uint64, seen map[string]int) *overlapRealm {
	c := &overlapRealm{
		timedRealm: newTimedRealm(t, slowDatacenter, 1, 5), random: rand.New(rand.NewPCG(seed, 0)),
		seen: seen, lost: make(map[string]bool),
	}
	c.setFormat(lease.Format)
	c.sys.config.ReplaceAfter = 6 * time.Second
	for i := range 150 {
		l := spreadLease{home: fmt.Sprint("home-", i), away: fmt.Sprint("away-", i)}
		l.id = lease.NewID(l.home, [12]byte{byte(i)})
		cmd := oneShot(l.home, "x", realmTTL, 0)
		acquire := cmd.GetAcquire()
		acquire.Lease, acquire.Attempt = l.id[:], &leasepb.Attempt{Boot: 9, Id: uint64(i + 1), SendCount: 1}
		acquire.Locks = append(acquire.Locks, &leasepb.LockRequest{Namespace: l.away, Lock: "x", Permits: 1})
		if r := c.command(1, cmd); r.Code != leasepb.Code_OK {
			t.Fatal(r)
		}
		c.leases = append(c.leases, l)
	}
	c.request(addGroupsChange(3))
	c.awaitChanges(time.Minute)
	c.each = c.checkStep
	return c
}

// disturb makes sure that there is a change of the groups, lets it run for a while, and then strikes.
func (c *overlapRealm) disturb() {
	s := c.sys.State
	if c.sys.closedGroupRefusal() != nil && c.random.IntN(2) == 0 {
		c.pass(5 * time.Second)
	}
	if !slices.ContainsFunc(s.Changes, func(o *shardpb.Change) bool { return !IsFinished(o) && !ChangesReplicas(o) }) {
		if len(s.Groups) < 7 {
			c.offer(addGroupsChange(2))
		} else {
			c.offer(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_REMOVE_GROUP, Group: c.anyGroup()})
		}
	}
	c.pass(time.Duration(1+c.random.IntN(600)) * time.Millisecond)

	node := s.Nodes[1+c.random.IntN(len(s.Nodes)-1)] // the controller runs on the first
	if len(s.Moves) > 0 && c.random.IntN(2) == 0 {
		c.delayMove(s.Moves[c.random.IntN(len(s.Moves))])
	}
	switch c.random.IntN(8) {
	case 0, 7:
		c.reset(c.anyGroup())
	case 1:
		c.note("cancel with several moves", len(s.Moves) > 1)
		c.cancelCurrentChange()
	case 2:
		c.note("new controller with several moves", len(s.Moves) > 1)
		c.replaceController()
	case 3:
		c.stallWith(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_DRAIN_NODE, Name: node.Name})
		c.offer(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_UNDRAIN_NODE, Name: node.Name})
	case 4:
		if len(s.Nodes) > 4 {
			c.stallWith(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_REMOVE_NODE, Name: node.Name})
		}
	case 5:
		c.join(fmt.Sprint("n", s.LastNode+1))
	case 6:
		if len(c.down) == 0 {
			c.kill(node.Id)
			c.after(15*time.Second, func() { c.down = nil })
		}
	}
}

// delayMove silences the target of a move for longer than the controller waits, so that other work overtakes the move.
func (c *overlapRealm) delayMove(m *shardpb.Move) {
	if m.To != uint64(routing.SystemGroup) {
		c.silence(m.To, 2*freezeTimeout)
	}
}

// silence keeps a group from responding for a time, or for ever if it is reset meanwhile.
func (c *overlapRealm) silence(group uint64, d time.Duration) {
	id := consensus.GroupID(group)
	c.silent[id] = true
	c.after(d, func() { c.silent[id] = c.sys.findGroup(group) == nil })
}

func (c *overlapRealm) note(what string, hasHappened bool) {
	if hasHappened {
		c.seen[what]++
	}
}

func (c *overlapRealm) anyGroup() uint64 {
	return c.sys.State.Groups[c.random.IntN(len(c.sys.State.Groups))].Group
}

// offer requests a change that the cluster may refuse.
func (c *overlapRealm) offer(change *shardpb.Change) (refusal string) {
	change.Nonce = fmt.Append(nil, c.index)
	return c.entry(queueing(change)).(*shardpb.SystemApplied).Refused
}

// stallWith silences a group until a change of the nodes has had the time to pass the change of the groups.
func (c *overlapRealm) stallWith(change *shardpb.Change) {
	d := stalledAfter + time.Duration(c.random.IntN(3000))*time.Millisecond
	c.silence(c.anyGroup(), d)
	c.offer(change)
	c.pass(d)
}

func (c *overlapRealm) reset(group uint64) {
	id := consensus.GroupID(group)
	for _, m := range c.sys.State.Moves {
		isInMove := m.From == group || m.To == group
		c.note("reset of a group in a move", isInMove)
		c.note("reset beside a move", !isInMove)
	}
	for _, l := range c.leases {
		for _, namespace := range []string{l.home, l.away} {
			c.lost[namespace] = c.lost[namespace] || c.groupOf(namespace) == id
		}
	}
	change := resetChange(group, "n1")
	change.ClosedMs = 1000
	if refusal := c.offer(change); refusal != "" {
		c.t.Fatal(refusal)
	}
	c.silent[id] = true
}

func (c *overlapRealm) groupOf(namespace string) consensus.GroupID {
	return c.sys.ring.GroupForHash(lease.HashNamespace(namespace))
}

// checkStep runs before each entry of the system group.
func (c *overlapRealm) checkStep() {
	s := c.sys.State
	running := make(map[bool]int)
	for _, change := range s.Changes {
		if change.State == shardpb.ChangeState_CHANGE_RUNNING {
			running[ChangesReplicas(change)]++
		}
	}
	if running[true] > 1 || running[false] > 1 {
		c.t.Fatalf("two changes of one kind are running: %v", s.Changes)
	}
	c.note("replicas change during a move", running[true] > 0 && len(s.Moves) > 0)
	for _, g := range s.Groups {
		for _, node := range g.Replicas {
			if n := c.sys.findNode(node); n == nil || n.Retired {
				c.t.Fatalf("group %d has a replica on node %d, which was told to exit", g.Group, node)
			}
		}
	}
}

// settle waits until the cluster has nothing left to do, including the repairs that it queues itself.
func (c *overlapRealm) settle() {
	calmSince := c.now
	c.await(10*time.Minute, "the cluster comes to rest", func() bool {
		if !c.isOpen() || c.sys.currentChange() != nil || len(c.sys.State.Moves) > 0 || len(c.down) > 0 {
			calmSince = c.now
		}
		return c.now > calmSince+returnedAfter+inspectionPause
	})
	c.discardStaged()
}

// checkLeases checks that a lease lives if and only if it has lost nothing, and then has both its locks (S1).
func (c *overlapRealm) checkLeases() {
	for _, l := range c.leases {
		_, isAlive := c.shards[c.groupOf(l.home)].State.Lease(l.id)
		if hasLost := c.lost[l.home] || c.lost[l.away]; isAlive == hasLost {
			c.t.Errorf("the lease in %s is alive: %v; it had a part in a lost group: %v", l.home, isAlive, hasLost)
		}
		for _, namespace := range []string{l.home, l.away} {
			if isAlive && len(c.shards[c.groupOf(namespace)].State.Lock(namespace, "x").Holders) != 1 {
				c.t.Errorf("the lease in %s is alive without its lock in %s", l.home, namespace)
			}
		}
	}
}

// checkReplicas checks that each group has the members that the log has placed.
func (c *overlapRealm) checkReplicas() {
	s := c.sys.State
	for _, g := range append(slices.Clone(s.Groups), s.System) {
		m := c.nodes[consensus.GroupID(g.Group)]
		members := slices.Sorted(slices.Values(slices.Concat(m.Voters, m.Learners)))
		if !slices.Equal(members, g.Replicas) {
			c.t.Errorf("group %d is placed on %v, and has the members %v", g.Group, g.Replicas, members)
		}
		if g.Group != uint64(routing.SystemGroup) && len(m.Voters) != 3 {
			c.t.Errorf("group %d has the voters %v", g.Group, m.Voters)
		}
	}
}
