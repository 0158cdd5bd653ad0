package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"lockd/consensus"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// A story is a sequence of steps, each of which begins when the one before has ended.
type story struct {
	*Sim
	founders []*simulatedNode
	steps    []storyStep
}

type storyStep struct {
	goal      string
	isReached func() bool
}

func (s *story) waitUntil(goal string, isReached func() bool) {
	s.steps = append(s.steps, storyStep{goal, isReached})
}

func (s *story) do(action func()) { s.waitUntil("", func() bool { action(); return true }) }

// letPass gives the cluster the time to do something wrong.
func (s *story) letPass(d time.Duration) {
	var end time.Duration
	s.do(func() { end = s.now + d })
	s.waitUntil("the time has passed", func() bool { return s.now >= end })
}

func (s *story) waitForCount(event string, n int) {
	s.waitUntil(fmt.Sprint(n, " ", event), func() bool { return s.eventCounts[event] >= n })
}

func (s *story) expectCount(event string, n int) {
	s.do(func() {
		if s.eventCounts[event] != n {
			s.reportViolation("%d %s, want %d", s.eventCounts[event], event, n)
		}
	})
}

// waitUntilSettled waits until the machines in service are the members, and all replicas are in their places.
func (s *story) waitUntilSettled() {
	s.waitUntil("the cluster has settled", func() bool {
		return s.checkChangesFinished() == nil && s.checkAnyZoneMayFail() == nil
	})
}

// takeAwayFor takes the machines of a zone away for some time.
func (s *story) takeAwayFor(d time.Duration, zone string, byPartition bool) {
	var bringBack func()
	s.do(func() { bringBack = s.takeAway(s.machinesIn(zone), byPartition) })
	s.letPass(d)
	s.waitUntil("every group has a leader outside zone "+zone, func() bool {
		return !slices.ContainsFunc(allGroups(s.reference.topology), func(g *shardpb.Group) bool {
			leader := s.leaderOf(consensus.GroupID(g.Group))
			return leader == nil || leader.zone == zone
		})
	})
	s.do(func() { bringBack() })
}

func (s *story) advance() {
	for len(s.steps) > 0 && s.steps[0].isReached() {
		s.steps = s.steps[1:]
	}
	s.scheduleFault(50*time.Millisecond, s.advance)
}

// tell simulates a story that begins with a settled cluster. write adds the steps. There is no operator but the story.
func tell(t *testing.T, nodes int, machines machineSettings, write func(*story)) {
	t.Helper()
	for seed := range seedCount(10) {
		var s story
		r, err := simulate(t, Config{
			Seed: seed, FaultDuration: 4 * time.Minute, NodeCount: nodes, GroupCount: 2, ReplicationFactor: 3,
			ClientCount: 1, machines: &machines, endsFaultsEarly: func() bool { return len(s.steps) == 0 },
			startFaults: func(sim *Sim) {
				s = story{Sim: sim, founders: slices.Clone(sim.nodes)}
				s.waitUntilSettled()
				write(&s)
				s.advance()
			},
		})
		if err == nil && len(s.steps) > 0 {
			err = fmt.Errorf("seed %d: waited in vain until %s, with %d steps left", seed, s.steps[0].goal, len(s.steps))
		}
		if err != nil {
			report(t, r, err)
			return
		}
	}
}

// An emptied process takes a name and dies, and a second one takes the name from it. Copies of the first one's requests
// keep arriving, also while the second is down. The displaced disk then returns, and must exit.
func TestEmptiedNodeTakesItsNameBack(t *testing.T) {
	tell(t, 3, machineSettings{}, func(s *story) {
		old := s.founders[2]
		var loser, successor *simulatedNode
		s.do(func() { loser = s.forgetMount(old) })
		s.waitUntil("the member is displaced", func() bool { return s.reference.ownRemovals[uint64(old.id)] != nil })
		s.do(func() { s.switchOffForGood(loser); successor = s.startTwin(old) })
		s.waitUntilSettled()
		s.do(func() { successor.crashProcess("killed") })
		s.letPass(12 * time.Second)
		s.do(func() { successor.startProcess(); s.faults.unmounted = nil; s.returnToService(old) })
		s.waitForCount("removed nodes refused by a peer", 1)
		s.expectCount("members displaced", 2)
	})
}

// The successor cannot be reached for a while, or stops soon after its admission.
func TestRejoinKeepsAllVoters(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		for _, byPartition := range []bool{false, true} {
			tell(t, nodes, machineSettings{}, func(s *story) {
				old := s.founders[2]
				var successor *simulatedNode
				var bringBack func()
				var voters []int
				s.do(func() { voters, successor = s.voterCounts(), s.forgetMount(old) })
				s.waitUntil("the successor has started", func() bool { return successor.isServing() })
				s.do(func() { bringBack = s.takeAway([]*simulatedNode{successor}, byPartition) })
				s.letPass(12 * time.Second)
				s.do(func() {
					if !s.reference.topology.IsJoining(successor.id) || !slices.Equal(s.voterCounts(), voters) {
						s.reportViolation("the groups have %v voters, want %v and a joining node", s.voterCounts(), voters)
					}
					s.faults.unmounted = nil
					bringBack()
				})
				s.waitUntil("the successor is ready", func() bool { return successor.hasFinishedJoining() })
				s.waitUntilSettled()
			})
		}
	}
}

func (s *story) voterCounts() (counts []int) {
	for _, g := range allGroups(s.reference.topology) {
		counts = append(counts, len(s.reference.votersOf(g)))
	}
	return counts
}

// The twin also asks a node that has no link to the member.
func TestTwinDisplacesNoLivingNode(t *testing.T) {
	tell(t, 3, machineSettings{}, func(s *story) {
		s.do(func() {
			leader := s.leaderOf(routing.SystemGroup)
			followers := slices.DeleteFunc(slices.Clone(s.nodes), func(n *simulatedNode) bool { return n == leader })
			linkFaults[0].begin(&s.network, followers[0], followers[1])
		})
		s.letPass(noticeTime)
		s.do(func() {
			for _, n := range s.founders {
				s.startTwin(n)
			}
		})
		s.waitForCount("twins refused", 3)
		s.expectCount("members displaced", 0)
	})
}

// With three nodes, all groups have lost their majority. With five, only a data group has, so the controller runs.
func TestTwoEmptiedNodesWaitForAnOldDisk(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		tell(t, nodes, machineSettings{}, func(s *story) {
			var emptied []*simulatedNode
			s.do(func() {
				for _, id := range s.reference.topology.DataGroups[0].Replicas[:2] {
					emptied = append(emptied, s.machineOf(id))
					s.switchOffForGood(s.machineOf(id))
				}
				s.faults.unmounted = emptied[:1]
			})
			s.letPass(majorityNoticeTime)
			s.do(func() { s.startTwin(emptied[0]); s.startTwin(emptied[1]) })
			s.letPass(8 * time.Second)
			s.do(func() { s.switchOffForGood(s.nodes[len(s.nodes)-2]); s.returnDisk(emptied[0]) })
			s.waitUntilSettled()
			s.expectCount("members displaced", 1)
		})
	}
}

// The zones are uneven, so the system group needs three voters in place of five.
func TestZonesThatAreNamedLaterMayFail(t *testing.T) {
	tell(t, 5, machineSettings{zones: "aaabc", namesZonesLate: true}, func(s *story) {
		for _, n := range s.founders {
			s.do(n.nameZone)
			s.letPass(time.Second)
		}
		s.waitUntilSettled()
		s.takeAwayFor(3*time.Second, "a", false)
	})
}

// The cluster repairs into the other zones, removes nobody, and spreads again after the zone has stopped flapping.
func TestLostZoneKeepsItsMembers(t *testing.T) {
	tell(t, 6, machineSettings{zones: "abc", removeAfter: 6 * time.Second}, func(s *story) {
		s.takeAwayFor(16*time.Second, "b", true)
		s.letPass(2 * time.Second)
		s.takeAwayFor(2*time.Second, "b", false)
		s.expectCount("members removed automatically", 0)
	})
}

// The node has been silent for long enough before its repair, and its removal must wait for that.
func TestCancelledRemovalStaysCancelled(t *testing.T) {
	tell(t, 5, machineSettings{removeAfter: 6 * time.Second, cancelChance: 1}, func(s *story) {
		var bringBack func()
		s.do(func() {
			kept := s.machineOf(s.reference.topology.DataGroups[0].Replicas[0])
			bringBack = s.takeAway([]*simulatedNode{kept}, true)
		})
		s.waitForCount("own removals cancelled", 1)
		s.waitUntil("the change has ended", func() bool { return len(s.reference.topology.PendingChanges) == 0 })
		s.letPass(5 * time.Second)
		s.expectCount("members removed automatically", 0)
		s.do(func() { bringBack() })
	})
}

// A script stops an old machine as soon as a new one has joined. Nobody removes the old ones but the cluster.
func TestRollingReplacementKeepsMajorities(t *testing.T) {
	for _, zones := range []string{"", "abc"} {
		tell(t, 3, machineSettings{zones: zones, removeAfter: 6 * time.Second}, func(s *story) {
			s.do(func() {
				s.replaceMachines(s.founders, func(old *simulatedNode) bool {
					s.switchOffForGood(old)
					s.checkMajoritiesSurvive("a script has stopped " + old.name)
					return true
				})
			})
			s.waitForCount("members removed automatically", 3)
		})
	}
}

// The first dead node has no data left when a second one fails.
func TestDeadNodeStaysWhileFewNodesAreUp(t *testing.T) {
	tell(t, 4, machineSettings{removeAfter: 15 * time.Second}, func(s *story) {
		first, second := s.founders[0], s.founders[1]
		s.do(func() { first.crashProcess("killed") })
		s.waitUntil("it has been replaced", func() bool {
			t := s.reference.topology
			hasReplica := func(g *shardpb.Group) bool { return slices.Contains(g.Replicas, uint64(first.id)) }
			return !slices.ContainsFunc(t.DataGroups, hasReplica) && len(t.PendingChanges) == 0
		})
		s.do(func() { second.crashProcess("killed") })
		s.letPass(18 * time.Second)
		s.do(second.startProcess)
		s.waitForCount("members removed automatically", 1)
	})
}
