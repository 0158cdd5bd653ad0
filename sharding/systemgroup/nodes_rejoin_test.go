package systemgroup

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/internal/access"
	"lockd/lease"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// rejoining returns the query of a process that wants the name n3, and would remove the member that first had it.
func rejoining() *shardpb.VacateQuery {
	n := &shardpb.Node{Name: "n3", Nonce: []byte("n3"), Format: lease.Format}
	return &shardpb.VacateQuery{Add: &shardpb.AddNode{Node: n}, Rejoin: &shardpb.Rejoin{}, Member: 3}
}

func (c *realm) vacate(q *shardpb.VacateQuery) *shardpb.Vacancy {
	c.t.Helper()
	response := c.sys.Query(c.now, c.now, q)
	if promise, isPending := response.(*routing.Promise); isPending {
		c.runUntil(time.Minute, func() bool { return promise.IsSettled })
		response = promise.Respond
	}
	return response.(*shardpb.Vacancy)
}

// newRealmWithN3Down returns a cluster of three in which n3 counts as down.
func newRealmWithN3Down(t *testing.T) *realm {
	c := newRealm(t, 3, "n1", "n2", "n3")
	c.down = []uint64{3}
	c.idle(2 * downAfter)
	return c
}

func TestR46EmptiedNodeTakesItsNameBack(t *testing.T) {
	c := newRealmWithN3Down(t)
	check := rejoining()
	check.Member = 0
	if v := c.vacate(check); v.Member != 3 || c.sys.currentChange() != nil {
		t.Fatalf("the check got %v, and queued %v", v, c.sys.currentChange())
	}
	if v := c.vacate(rejoining()); v.Member != 3 {
		t.Fatalf("got %v", v)
	}
	if v := c.vacate(check); !proto.Equal(v, &shardpb.Vacancy{}) || c.join("n3") != 4 || c.sys.findNode(3) != nil {
		t.Fatalf("after the displacement: %v, with the members %v", v, c.sys.State.Nodes)
	}
	c.runKeepingVoters(3, time.Minute)
	c.mustHaveReplicas(1, 2, 4)

	// Late copies arrive while the successor is down: its own, and one of a process that was never admitted.
	c.down = []uint64{3, 4}
	c.leadAllGroupsBy(1)
	c.idle(2 * downAfter)
	other := rejoining()
	other.Add.Node.Nonce = []byte("earlier process")
	for _, late := range []*shardpb.VacateQuery{rejoining(), check, other} {
		if v := c.vacate(late); v.Member != 0 || c.sys.currentChange() != nil {
			t.Errorf("%v got %v, and queued %v", late, v, c.sys.currentChange())
		}
	}
}

// runKeepingVoters lets the controller work for some time, in which no group may have fewer voters than least.
func (c *realm) runKeepingVoters(least int, d time.Duration) {
	c.t.Helper()
	end := c.now + d
	c.runUntil(d+time.Minute, func() bool {
		for group, m := range c.nodes {
			if len(m.Voters) < least {
				c.t.Fatalf("group %d has the voters %v, after %v", group, m.Voters, c.sys.State.Changes)
			}
		}
		return c.now >= end
	})
}

// The successor is down from the start, or stops when it has replicas and no votes.
func TestR46RejoinLowersNoVoters(t *testing.T) {
	for name, upFor := range map[string]time.Duration{"unreachable": 0, "crashed": 3 * time.Second} {
		for _, hasZones := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " zones=", hasZones), func(t *testing.T) {
				c := newRealmWithN3Down(t)
				q := rejoining()
				if hasZones {
					c.register(1, "a")
					c.register(2, "b")
					q.Add.Node.Zone = "c"
				}
				c.sys.config.ReplaceAfter, c.late = time.Minute, []uint64{4}
				c.vacate(q)
				c.runKeepingVoters(3, upFor)
				c.down, c.late = []uint64{3, 4}, nil
				c.runKeepingVoters(3, 2*time.Minute)
				c.mustStayJoining(4)
				if name := c.topologies.Current().NodeName(3); name != "n3 (displaced)" {
					t.Errorf("the old voter is called %q", name)
				}

				c.down = []uint64{3}
				c.runKeepingVoters(3, time.Minute)
				c.mustHaveReplicas(1, 2, 4)
				if now := c.topologies.Current(); now.IsJoining(4) || now.NodeName(3) != "" || c.votesOf(4) != len(c.nodes) {
					t.Errorf("the successor has %d votes after %v", c.votesOf(4), c.sys.State.Changes)
				}
			})
		}
	}
}

// mustStayJoining checks that a node is still joining, and that the controller has nothing to do for it.
func (c *realm) mustStayJoining(joining consensus.NodeID) {
	c.t.Helper()
	before := c.sys.State.Index
	c.idle(time.Minute)
	if now := c.topologies.Current(); !now.IsJoining(joining) || len(now.PendingChanges) > 0 || now.SystemLogIndex != before {
		c.t.Fatalf("joining: %t, after %v", now.IsJoining(joining), c.sys.State.Changes)
	}
}

func TestR46DisplacedVoterOutlastsLostSuccessors(t *testing.T) {
	for _, end := range []string{"another rejoins", "the name is removed"} {
		c := newRealmWithN3Down(t)
		c.down = []uint64{3, 4}
		c.vacate(rejoining())
		c.runKeepingVoters(3, time.Minute)
		if end == "the name is removed" {
			c.ask(removeNode("n3"))
			if c.votesOf(3) > 0 || c.sys.countDataReplicas(3) > 0 {
				t.Errorf("the displaced member is left in %v", c.sys.State.Groups)
			}
			continue
		}
		next := rejoining()
		next.Add.Node.Nonce, next.Member = []byte("next"), 4
		c.vacate(next)
		c.runKeepingVoters(3, time.Minute)
		c.mustHaveReplicas(1, 2, 5)
	}
}

// The displaced member has no data replica, and nothing is due for the node that returns.
func TestR46DisplacedSystemVoterYieldsToANodeThatReturns(t *testing.T) {
	c := newRealm(t, 1, "n1", "n2", "n3", "n4", "n5", "n6")
	c.sys.config.ReplaceAfter = time.Minute
	const displaced, returning = 3, 6
	const successor = 7 // the id that the new n3 will get; it never comes up
	c.down = []uint64{displaced, returning, successor}
	c.leadAllGroupsBy(1)
	c.idle(2 * downAfter)
	c.vacate(rejoining())
	c.idle(time.Minute)
	if c.votesOf(displaced) != 1 || c.votesOf(returning) != 0 {
		t.Fatalf("the groups are %v", c.nodes)
	}
	c.down = []uint64{displaced, successor}
	c.runKeepingVoters(3, 2*time.Minute)
	if c.votesOf(displaced) != 0 || c.votesOf(returning) != 1 {
		t.Errorf("the system group has the voters %v", c.nodes[routing.SystemGroup].Voters)
	}
}

func TestR46RejoinWaitsForARemoval(t *testing.T) {
	c := newRealmWithN3Down(t)
	removal := removeNode("n3")
	removal.Force = true
	c.request(removal)
	if v := c.vacate(rejoining()); !strings.Contains(v.Obstacle, "removes the former node") {
		t.Errorf("during the removal: %v", v)
	}
	c.run()
	c.join("n3")
	c.run()
	c.mustHaveReplicas(1, 2, 4)
}

func TestOldFormatKeepsTheReplicaOfADisplacedMember(t *testing.T) {
	for format, wantsRefusal := range map[uint64]bool{rejoinFormat - 1: true, rejoinFormat: false} {
		c := newRealmWithN3Down(t)
		c.entry(shardpb.MustMarshal(newDisplacement(rejoining().Add, c.sys.findNode(3))))
		c.setFormat(format)
		applied := c.sys.recordPlacement(&shardpb.PlaceReplica{Group: 1, Node: 3, Removed: true})
		if isRefused := applied.GetRefused() != ""; isRefused != wantsRefusal {
			t.Errorf("format %d: %v", format, applied)
		}
	}
}

func TestOnlyTheControllerDisplaces(t *testing.T) {
	add := rejoining().Add
	add.Displaces = 3
	cmd := &shardpb.SystemCommand{Format: rejoinFormat, Op: &shardpb.SystemCommand_AddNode{AddNode: add}}
	if CheckForwarded(2, shardpb.MustMarshal(cmd)) == nil {
		t.Error("another node may send the command")
	}
	if cmd.Format--; validateSystem(cmd) == nil {
		t.Error("an older format has the command")
	}
}

func TestR46MemberIsNotDisplaced(t *testing.T) {
	for name, tt := range map[string]struct {
		prepare           func(c *realm, q *shardpb.VacateQuery)
		obstacle, refused string // with neither, the admission refuses the process
	}{
		"it is up": {
			prepare:  func(c *realm, _ *shardpb.VacateQuery) { c.down = nil; c.idle(time.Minute) },
			obstacle: "does not count as down",
		},
		"it has been up while a twin waited": {
			prepare: func(c *realm, q *shardpb.VacateQuery) {
				c.down, q.Rejoin.WaitedMs = nil, returnedAfter.Milliseconds()
				c.idle(time.Minute)
			},
			refused: "is running",
		},
		"it has just returned": {
			prepare: func(c *realm, _ *shardpb.VacateQuery) {
				c.down, c.sys.controller.liveness.observeAt = nil, c.now+livenessInterval
			},
			obstacle: "responds to the leader of group",
		},
		"a group does not respond": {
			prepare: func(c *realm, _ *shardpb.VacateQuery) {
				c.fails = func(group consensus.GroupID, _ routing.ReplicaRequest) (bool, bool) { return group == 2, false }
			},
			obstacle: "group 2 has no working majority",
		},
		"another voter lacks entries": {
			prepare:  func(c *realm, _ *shardpb.VacateQuery) { c.late = []uint64{2} },
			obstacle: "no working majority",
		},
		"its removal was cancelled": {
			prepare:  func(c *realm, _ *shardpb.VacateQuery) { c.cancel(c.request(removeNode("n3"))) },
			obstacle: "was cancelled",
		},
		"the process is too old": {
			prepare: func(_ *realm, q *shardpb.VacateQuery) { q.Add.Node.Format-- },
			refused: "needs a newer version",
		},
		"the process is too old without the member": {
			prepare: func(c *realm, q *shardpb.VacateQuery) {
				c.sys.State.Format, c.sys.findNode(3).Format, q.Add.Node.Format = lease.Format-1, lease.Format-1, lease.Format-1
			},
			refused: "needs a newer version",
		},
		"the invitation is wrong": {
			prepare: func(c *realm, q *shardpb.VacateQuery) {
				authority, err := NewAuthority(nil)
				if err != nil {
					c.t.Fatal(err)
				}
				c.sys.replaceAuthority(authority)
				hash := access.HashInvitation("guessed")
				q.Add.Invitation = hash[:]
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			c, q := newRealmWithN3Down(t), rejoining()
			tt.prepare(c, q)
			v := c.vacate(q)
			says := func(got, want string) bool { return (got == "") == (want == "") && strings.Contains(got, want) }
			if v.Member != 0 || !says(v.Obstacle, tt.obstacle) || !says(v.Refused, tt.refused) {
				t.Errorf("got %v", v)
			}
			if n := c.sys.findNode(3); n == nil || pendingRemoval(c.sys.State, n) != nil {
				t.Errorf("queued %v", c.sys.State.Changes)
			}
		})
	}
}

func TestVacateQueryEndsWithTheLeadership(t *testing.T) {
	c := newRealmWithN3Down(t)
	promise := c.sys.Query(c.now, c.now, rejoining()).(*routing.Promise)
	if v := c.vacate(rejoining()); !strings.Contains(v.Obstacle, "earlier request") {
		t.Errorf("a second query got %v", v)
	}
	c.sys.StopLeading()
	c.sys.StartLeading(c.now, c.sys.term+1)
	c.idle(time.Minute)
	if promise.Err != routing.ErrLeaderChanged || len(c.sys.State.Nodes) != 3 {
		t.Errorf("got %v, with %d nodes left", promise.Err, len(c.sys.State.Nodes))
	}
}
