package sim

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/consensus/transport"
	"lockd/lease"
	"lockd/sharding"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// This file lets nodes join and leave, as the shell around package sharding does. The
// decisions are made by the real code.

// knowsMember tells whether o is a member, as far as this process knows.
func (n *simulatedNode) knowsMember(o *simulatedNode) bool {
	if n.peerRegistry == nil {
		return false
	}
	_, ok := n.peerRegistry.Members()[o.id]
	return ok
}

// newHelloFor returns the handshake that this process sends to another.
func (n *simulatedNode) newHelloFor(to *simulatedNode) transport.Hello {
	h := n.peerRegistry.Hello()
	lastCommit := n.peerCommits.LastCommitOf(uint64(to.id))
	h.HeardCommit, h.HeardBoot = lastCommit.CommitNumber, lastCommit.Boot
	h.Boot, h.Listen, h.PeerListen = n.bootID, n.name, n.name
	return h
}

// announceFormat tells the system group periodically which format this node supports.
// When all nodes support a newer format, the cluster uses it.
func (n *simulatedNode) announceFormat() {
	const within = 4 * time.Second
	e := n.clusterCore.NewIntroduction(&shardpb.Node{
		Id: uint64(n.id), Name: n.name, Listen: n.name, PeerListen: n.name, Store: n.peerRegistry.Hello().StoreID, Format: lease.Format,
		Zone: n.namedZone,
	})
	if e != nil {
		n.runRequest(e, func(error) {})
	}
	n.scheduleAfter(n.sim.randomDuration(time.Second, within), n.announceFormat)
}

func (n *simulatedNode) setMembers(members []routing.Member, removed map[consensus.NodeID]string) error {
	if members == nil {
		n.peerRegistry.SetMembers(nil, removed)
		return nil
	}
	if err := sharding.PersistMembers(n.disk.store, members); err != nil {
		return err
	}
	n.peerRegistry.SetMembers(sharding.PeersByNodeID(members), removed)
	n.sim.network.disconnectNonMembers(n)
	for _, o := range n.sim.nodes {
		if o != n && n.sim.network.connectionBetween(n, o) == nil {
			n.sim.network.connectUntilDone(n, o)
		}
	}
	return nil
}

// maxJoinRetryTime is the longest time between two requests to join.
const maxJoinRetryTime = 2 * time.Second

// requestToJoin asks a random node to add this one to the cluster, and repeats that until
// an answer arrives.
func (n *simulatedNode) requestToJoin() error {
	s := n.sim
	me := &shardpb.Node{Name: n.name, Listen: n.name, PeerListen: n.name, Format: lease.Format, Zone: n.namedZone}
	payload, err := sharding.NewJoinRequest(n.disk.store, s.randomSource, me, "")
	if err != nil {
		return err
	}
	n.joinNonce, payload = me.Nonce, n.withRejoin(payload)
	to, boot := s.randomNode(), n.bootID
	reach := func(from, to *simulatedNode, do func()) {
		if !s.network.linkBetween(from, to).isCut && !s.randomChance(s.network.linkBetween(from, to).lossRate) {
			s.scheduleEvent(to, s.network.drawLatency(s.network.linkBetween(from, to)), do)
		}
	}
	reach(n, to, func() {
		to.answerJoinRequest(payload, func(answer []byte, err error) {
			reach(to, n, func() {
				if n.bootID == boot && n.clusterCore == nil {
					n.handleJoinAnswer(answer, err)
				}
			})
		})
	})
	n.scheduleAfter(s.randomDuration(maxJoinRetryTime/4, maxJoinRetryTime), func() {
		if n.clusterCore == nil {
			n.checkStart(n.requestToJoin())
		}
	})
	return nil
}

// answerJoinRequest answers a request to join, as sharding.Node does.
func (n *simulatedNode) answerJoinRequest(payload []byte, reply func([]byte, error)) {
	if !n.isServing() {
		return
	}
	n.vacateName(payload, func(err error) {
		if err != nil {
			reply(nil, err)
			return
		}
		n.admitProcess(payload, reply)
	})
}

func (n *simulatedNode) admitProcess(payload []byte, reply func([]byte, error)) {
	e, answer, err := n.clusterCore.NewAdmission(payload)
	if err != nil {
		reply(nil, err)
		return
	}
	n.runRequest(e, func(error) { n.awaitJoinReply(n.sim.now+joinAdoptionTimeout, answer, reply) })
}

// joinAdoptionTimeout is how long a node waits for a topology with the node that it has admitted.
const joinAdoptionTimeout = 3 * time.Second

// awaitJoinReply replies when this node has adopted a topology with the new node, or at the time end.
func (n *simulatedNode) awaitJoinReply(end time.Duration, answer func() ([]byte, error), reply func([]byte, error)) {
	encoded, err := answer()
	if errors.Is(err, sharding.ErrAdmissionNotAdopted) && n.sim.now < end {
		n.scheduleAfter(5*time.Millisecond, func() { n.awaitJoinReply(end, answer, reply) })
		return
	}
	reply(encoded, err)
}

// handleJoinAnswer enters the cluster if the node was accepted.
func (n *simulatedNode) handleJoinAnswer(answer []byte, err error) {
	n.traceEvent("joined", 0, 0, func() string { return fmt.Sprint(err) })
	switch {
	case errors.Is(err, transport.ErrJoinPostponed):
		return
	case errors.Is(err, consensus.ErrUnreachable), errors.Is(err, consensus.ErrLinkLost):
		return
	case err != nil:
		n.handleJoinRefusal(err)
		return
	}
	if err = sharding.PersistJoinReply(n.disk.store, answer); err == nil {
		err = n.enterCluster()
	}
	if err == nil {
		n.checkJoinedMembers()
	}
	n.checkStart(err)
}

// checkJoinedMembers reports a new node that does not know a member that joined before it. It
// would refuse that member, even as the leader that it must catch up from.
func (n *simulatedNode) checkJoinedMembers() {
	for _, m := range n.sim.reference.topology.Nodes {
		if _, isKnown := n.peerRegistry.Members()[consensus.NodeID(m.Id)]; !isKnown && m.Id < uint64(n.id) {
			n.sim.reportViolation("node %s has joined without knowing the member %s", n.name, m.Name)
		}
	}
}

// retireProcess implements sharding.ReplicaHost. The process hands over its leaderships
// and stops, and the machine goes out of service.
func (n *simulatedNode) retireProcess() {
	if n.shutdown.isRetiring {
		return
	}
	n.shutdown.isRetiring, n.shutdown.isHandingOver = true, true
	n.handOverLeadership()
	n.scheduleAfter(n.sim.randomDuration(100*time.Millisecond, time.Second), func() {
		n.sim.eventCounts["nodes that retired"]++
		n.stopProcess()
		n.sim.removeFromService(n)
	})
}

// handleRefusal is called when another process refuses this one. A removed node stops
// when a member says so, or enough have refused it.
func (n *simulatedNode) handleRefusal(by *simulatedNode, reason error) {
	n.traceEvent("refused", uint64(by.id), 0, reason.Error)
	wrong, _ := n.peerRegistry.RefusedByPeer(by.id)
	wrong = wrong || n.peerRegistry.IsNoticeOfRemoval(by.id, reason.Error())
	switch {
	case !wrong:
	case n.sim.reference.topology.Node(n.id) != nil:
		n.sim.reportViolation("node %d is a member, and a peer refuses it: %v", n.id, reason)
	default:
		n.sim.eventCounts["removed nodes refused by a peer"]++
		n.crashProcess("refused")
		n.sim.removeFromService(n)
	}
}

func (s *Sim) removeFromService(n *simulatedNode) {
	n.isOutOfService = true
	s.nodes = slices.DeleteFunc(slices.Clone(s.nodes), func(o *simulatedNode) bool { return o == n })
}

// checkPlacement returns an error until all nodes have this topology, each group has its
// number of replicas, and all replicas of a group agree on its members.
func (s *Sim) checkPlacement(t *routing.Topology) error {
	if len(t.Nodes) != len(s.nodes) {
		return fmt.Errorf("the cluster has %d nodes, and %d machines are in service", len(t.Nodes), len(s.nodes))
	}
	for _, n := range s.nodes {
		if !n.isServing() || n.clusterCore.Topology() == nil || n.clusterCore.Topology().SystemLogIndex != t.SystemLogIndex || t.Node(n.id) == nil {
			return fmt.Errorf("node %s does not have the newest topology", n.name)
		}
	}
	for _, g := range allGroups(t) {
		wanted := min(t.ReplicationFactor, len(t.Nodes))
		if g == t.SystemGroup {
			wanted = len(t.Nodes)
		}
		if len(g.Replicas) != wanted {
			return fmt.Errorf("group %d has replicas on %v, want %d replicas", g.Group, g.Replicas, wanted)
		}
		for _, id := range g.Replicas {
			n := s.machineOf(id)
			if n == nil {
				return fmt.Errorf("group %d has a replica on the removed node %d", g.Group, id)
			}
			replica := n.hostedGroups[consensus.GroupID(g.Group)]
			if replica == nil {
				return fmt.Errorf("node %d has no replica of group %d", id, g.Group)
			}
			members := slices.Sorted(slices.Values(slices.Concat(replica.status.Voters, replica.status.Learners)))
			isInPlace := slices.Equal(routing.NodeNumbers(members), g.Replicas)
			if !isInPlace || !s.hasEnoughVoters(g, len(replica.status.Voters)) {
				return fmt.Errorf("group %d should be on %v, but node %d has voters %v and learners %v", g.Group, g.Replicas, id, replica.status.Voters, replica.status.Learners)
			}
		}
	}
	return nil
}

// hasEnoughVoters reports whether a group has the number of voters that its replicas allow. The system group may have
// three in place of five if it needs that to survive the loss of a zone.
func (s *Sim) hasEnoughVoters(g *shardpb.Group, voters int) bool {
	if g.Group == uint64(routing.SystemGroup) && voters == 3 && s.doZonesAllowLoss() {
		return true
	}
	return voters == min(len(g.Replicas)-1+len(g.Replicas)%2, 5)
}
