package sim

import (
	"slices"

	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus"
	"lockd/consensus/storage"
)

// This file feeds raftSafety from the simulated nodes. It ignores a node while it runs on a reverted
// disk: Raft does not tolerate such a disk, and the node's peers refuse it. The checker keeps the
// node's newest data meanwhile, as if the node were down.

// observedReplica is a replica on a disk, with the checker of its group. It outlives processes.
type observedReplica struct {
	*storedReplica
	group  consensus.GroupID
	safety *raftSafety
}

// reportRaftViolation reports err, unless it is nil.
func (s *Sim) reportRaftViolation(group consensus.GroupID, err error) {
	if err != nil {
		s.reportViolation("group %d: %w", group, err)
	}
}

// observeReplica returns the record of a replica that is about to start, or nil on a reverted disk.
func (d *simulatedDisk) observeReplica(group consensus.GroupID, id consensus.ReplicaID) *observedReplica {
	if d.copiedCommit > 0 {
		return nil
	}
	d.observeLogs()
	if i := slices.IndexFunc(d.observed, func(r *observedReplica) bool { return r.group == group }); i >= 0 {
		d.observed[i].id = uint64(id) // a later replica can continue the log of an earlier one
		return d.observed[i]
	}
	safety := d.node.sim.reference.groupRecord(group).raftSafety
	r := &observedReplica{safety.addReplica(uint64(id)), group, safety}
	d.observed = append(d.observed, r)
	return r
}

// observeLogs passes the logs that have changed on the disk to their checkers.
func (d *simulatedDisk) observeLogs() {
	if d.copiedCommit > 0 || d.node.sim.violation != nil {
		return
	}
	d.observed = slices.DeleteFunc(d.observed, func(r *observedReplica) (isDeleted bool) {
		log := durableLog{d.store.DurableState(uint64(r.group)), d.store.DurableEntries(uint64(r.group))}
		if log.isEmpty() && !r.log.isEmpty() {
			r.safety.removeReplica(r.storedReplica)
			return true
		}
		if log.HardState != r.log.HardState || log.last() != r.log.last() || log.Snapshot.Index != r.log.Snapshot.Index {
			d.node.sim.eventCounts["durable logs checked"]++
			d.node.sim.reportRaftViolation(r.group, r.safety.noteDisk(r.storedReplica, log))
		}
		return false
	})
}

// observeAppliedEntry checks an entry that the replica passes to its state machine.
func (g *replicaShell) observeAppliedEntry(e consensus.Entry) {
	if r := g.observed; r != nil {
		id := storage.EntryID{Index: e.Index, Term: e.Term}
		g.node.sim.reportRaftViolation(g.id, r.safety.noteAppliedEntry(r.storedReplica, id, e.Data, g.replica.Status().Term))
	}
}

// observeTurn checks the result of a turn. The applied index also covers empty entries and
// membership changes, which the state machine does not see.
func (g *replicaShell) observeTurn(status consensus.ReplicaStatus, sent []raftpb.Message) {
	r, s := g.observed, g.node.sim
	if r == nil || s.violation != nil {
		return
	}
	s.reportRaftViolation(g.id, r.safety.noteAppliedIndex(r.storedReplica, g.replica.AppliedIndex(), status.Term))
	if status.IsLeading {
		s.reportRaftViolation(g.id, r.safety.noteLeader(r.storedReplica, status.Term))
	}
	for i := range sent {
		if m := &sent[i]; m.Type == raftpb.MsgApp || m.Type == raftpb.MsgHeartbeat || m.Type == raftpb.MsgSnap {
			s.reportRaftViolation(g.id, r.safety.noteLeader(r.storedReplica, m.Term))
		}
	}
}
