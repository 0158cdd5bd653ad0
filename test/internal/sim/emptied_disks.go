package sim

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus/transport"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// This file starts processes with an empty disk under the name of a member, as --rejoin-if-empty does. Such a process
// is a simulatedNode of its own. The former one keeps the old disk, and is out of service unless that disk returns.

// startTwin starts a process with an empty disk, and the name and zone of a member.
func (s *Sim) startTwin(of *simulatedNode) *simulatedNode {
	n := newSimulatedNode(s, of.name, nil)
	n.zone, n.namedZone, n.rejoins = of.zone, of.namedZone, true
	n.startProcess()
	return n
}

// destroyDisk empties the disk of a machine, if no group loses its majority by that. The old disk can still turn up
// after the cluster has displaced it.
func (s *Sim) destroyDisk(n *simulatedNode) {
	if !s.allNodesJoined() || !s.canLoseMachine(n) {
		return
	}
	s.eventCounts["disks destroyed"]++
	s.switchOffForGood(n)
	s.startTwin(n)
	if s.randomChance(0.7) {
		s.scheduleAfter(s.randomDuration(time.Second, 10*time.Second), func() { s.restartRemovedNode(n) })
	}
}

// forgetSomeMounts restarts one or two machines without their disks, even if groups lose their majority by that.
func (s *Sim) forgetSomeMounts() {
	for range 1 + s.rng.IntN(2) {
		if n := s.randomNode(); s.isMember(n) {
			s.forgetMount(n)
			s.endFaultLater(25*time.Second, func() { s.returnDisk(n) })
		}
	}
}

// forgetMount restarts a machine with an empty disk, and returns the new process. The old disk returns when the faults
// end, at the latest.
func (s *Sim) forgetMount(n *simulatedNode) *simulatedNode {
	s.switchOffForGood(n)
	s.faults.unmounted = append(s.faults.unmounted, n)
	return s.startTwin(n)
}

// returnDisk starts a machine with its unmounted disk. The process with the empty disk continues, as a twin or as the
// successor.
func (s *Sim) returnDisk(n *simulatedNode) {
	i := slices.Index(s.faults.unmounted, n)
	if i < 0 {
		return
	}
	s.faults.unmounted = slices.Delete(slices.Clone(s.faults.unmounted), i, i+1)
	if !s.isMember(n) {
		s.restartRemovedNode(n)
		return
	}
	s.eventCounts["old disks that returned in time"]++
	s.returnToService(n)
}

// withRejoin adds to a request to join what a process sends that may take its name back.
func (n *simulatedNode) withRejoin(payload []byte) []byte {
	if !n.rejoins {
		return payload
	}
	rejoin := &shardpb.Rejoin{WaitedMs: (n.sim.now - n.clock.startedAt).Milliseconds()}
	return slices.Concat(payload, shardpb.MustMarshal(&shardpb.JoinRequest{Rejoin: rejoin}))
}

// vacateName does what sharding.Node does before an admission. done gets nil if the admission may follow.
func (n *simulatedNode) vacateName(payload []byte, done func(error)) {
	var req shardpb.JoinRequest
	if err := proto.Unmarshal(payload, &req); err != nil || req.Rejoin == nil {
		done(err)
		return
	}
	add := &shardpb.AddNode{Node: req.Node, OldestFormat: req.OldestFormat}
	n.queryVacancy(&shardpb.VacateQuery{Add: add, Rejoin: req.Rejoin}, func(member uint64, err error) {
		if err != nil || member == 0 {
			done(err)
			return
		}
		isMember := func(o *simulatedNode) bool { return uint64(o.id) == member }
		if isMember(n) || slices.ContainsFunc(n.linkedPeers(), isMember) {
			done(transport.ErrJoinPostponed)
			return
		}
		q := &shardpb.VacateQuery{Add: add, Rejoin: req.Rejoin, Member: member}
		n.sim.reference.noteClaim(q)
		n.sim.sendCopiesLater(q)
		n.queryVacancy(q, func(_ uint64, err error) {
			if err == nil {
				err = transport.ErrJoinPostponed // the process retries until the member is gone
			}
			done(err)
		})
	})
}

func (n *simulatedNode) queryVacancy(q *shardpb.VacateQuery, done func(member uint64, err error)) {
	request := &routing.QueryRequest{Query: q}
	n.runRequest(n.clusterCore.NewLeaderRequest(routing.SystemGroup, request), func(err error) {
		if err != nil {
			request.Err = err
		}
		v, err := routing.TypedResponse[*shardpb.Vacancy](routing.SystemGroup, request)
		n.traceEvent("vacancy", q.Member, v.GetMember(), func() string { return fmt.Sprint(q, v, err) })
		switch {
		case err != nil || v.Obstacle != "":
			done(0, transport.ErrJoinPostponed)
		case v.Refused != "":
			done(0, errors.New(v.Refused))
		default:
			done(v.Member, nil)
		}
	})
}

// sendCopiesLater repeats the query for a member's removal, and the one before it, until the clients end.
func (s *Sim) sendCopiesLater(q *shardpb.VacateQuery) {
	s.scheduleAfter(s.randomDuration(0, 3*time.Second), func() {
		if s.clientsEnding {
			return
		}
		late := proto.CloneOf(q)
		if s.randomChance(0.2) {
			late.Member = 0
		}
		if n := s.randomNode(); n.isServing() && !n.load.isPaused {
			s.eventCounts["late copies of requests for a name"]++
			n.queryVacancy(late, func(uint64, error) {})
		}
		s.sendCopiesLater(q)
	})
}

// handleJoinRefusal ends a process that the cluster refuses for a good reason, and reports any other refusal.
func (n *simulatedNode) handleJoinRefusal(reason error) {
	s, t := n.sim, n.sim.reference.topology
	isOwn := func(m *shardpb.Node) bool { return bytes.Equal(m.Nonce, n.joinNonce) }
	switch {
	case t != nil && slices.ContainsFunc(t.RemovedNodes, isOwn):
		s.switchOffForGood(n) // it was admitted and removed before a reply reached it
	case !n.rejoins:
		s.reportViolation("node %s was refused as a member: %v", n.name, reason)
	case slices.ContainsFunc(s.nodes, func(o *simulatedNode) bool { return o != n && o.name == n.name }):
		s.eventCounts["twins refused"]++
		s.switchOffForGood(n)
		s.scheduleAfter(10*time.Second, func() { // one of its earlier requests may still succeed
			if i := slices.IndexFunc(s.reference.topology.Nodes, isOwn); i >= 0 {
				s.removeIfDead(s.reference.topology.Nodes[i].Id)
			}
		})
	default:
		n.failProcess(reason) // its twin has just stopped, so the next process succeeds
	}
}

// isWaitingForName reports whether another member has the name of this process.
func (n *simulatedNode) isWaitingForName() bool {
	return n.rejoins && slices.ContainsFunc(n.sim.reference.topology.Nodes, func(m *shardpb.Node) bool {
		return m.Name == n.name && !bytes.Equal(m.Nonce, n.joinNonce)
	})
}
