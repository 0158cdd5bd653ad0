package consensus

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"go.etcd.io/etcd/raft/v3"
	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
)

type snapshotSchedule struct {
	bytesSinceLast   uint64 // size of the entries applied since the last snapshot
	isTakingSnapshot bool
	isFileDamaged    bool // the file of the last snapshot cannot be read
	// peakStateSize is the greatest result of a SizeEstimator since the last snapshot. See trackShrinkage.
	peakStateSize int64
}

// shrinkFactor is by how much a state must shrink for a snapshot. The new one is that much cheaper than the last.
const shrinkFactor = 4

// snapshotMessage returns the snapshot for a raft message: the metadata, and in Data the
// size and checksum of the file, which is sent on its own stream.
func snapshotMessage(meta storage.SnapshotMeta) raftpb.Snapshot {
	data := make([]byte, 0, 16)
	data = binary.BigEndian.AppendUint64(data, meta.SizeBytes)
	data = binary.BigEndian.AppendUint64(data, meta.Checksum)
	return raftpb.Snapshot{
		Data:     data,
		Metadata: raftpb.SnapshotMetadata{Index: meta.Index, Term: meta.Term, ConfState: meta.ConfState},
	}
}

// DecodeSnapshotMeta decodes a result of snapshotMessage.
func DecodeSnapshotMeta(s raftpb.Snapshot) (storage.SnapshotMeta, error) {
	if len(s.Data) != 16 {
		return storage.SnapshotMeta{}, fmt.Errorf("snapshot message with %d bytes of data, not 16", len(s.Data))
	}
	return storage.SnapshotMeta{
		Index: s.Metadata.Index, Term: s.Metadata.Term, ConfState: s.Metadata.ConfState,
		SizeBytes: binary.BigEndian.Uint64(s.Data), Checksum: binary.BigEndian.Uint64(s.Data[8:]),
	}, nil
}

// isSnapshotDue reports whether there is a reason for a new snapshot.
func (r *Replica) isSnapshotDue() bool {
	last, schedule := r.log.snapshot, &r.snapshotSchedule
	mustReplaceLast := schedule.isFileDamaged || r.stateMachine.HasNewFormat()
	isWantedByMember := last.Index < r.log.wantedSnapshotIndex // the last one lacks a membership change
	hasLogOutgrownIt := schedule.bytesSinceLast >= max(r.config.SnapshotBytes, last.SizeBytes)
	if mustReplaceLast || isWantedByMember || hasLogOutgrownIt {
		return true
	}
	if estimator, ok := r.stateMachine.(ReplayEstimator); ok && estimator.IsReplayCostly() {
		return true
	}
	return r.trackShrinkage()
}

func (r *Replica) takeSnapshotIfDue() {
	if !r.isSnapshotDue() || r.snapshotSchedule.isTakingSnapshot || r.ready.held != nil {
		return
	}
	r.snapshotSchedule = snapshotSchedule{isTakingSnapshot: true}
	r.turn.actions.TakeSnapshot = &SnapshotRequest{
		Meta:  storage.SnapshotMeta{Index: r.applied.Index, Term: r.applied.Term, ConfState: r.members.confState},
		State: r.stateMachine.Snapshot(),
	}
}

// trackShrinkage records the state's size, and reports whether it has fallen far below its peak since a large snapshot.
// Every restart would otherwise load that snapshot, and replay up to as much log, long after the state is gone.
func (r *Replica) trackShrinkage() (hasShrunk bool) {
	estimator, ok := r.stateMachine.(SizeEstimator)
	if !ok || r.log.snapshot.SizeBytes <= r.config.SnapshotBytes && !r.snapshotSchedule.isTakingSnapshot {
		return false
	}
	size, ok := estimator.EstimateSize()
	if !ok {
		return false
	}
	r.snapshotSchedule.peakStateSize = max(r.snapshotSchedule.peakStateSize, size)
	return size < r.snapshotSchedule.peakStateSize/shrinkFactor
}

// ReplaceSnapshot takes another snapshot, because the file of the last one is damaged. The state is
// still in memory.
func (r *Replica) ReplaceSnapshot() { r.snapshotSchedule.isFileDamaged = true }

// SnapshotWritten records that the file of a snapshot is durable, and compacts the log.
func (r *Replica) SnapshotWritten(now time.Duration, meta storage.SnapshotMeta) {
	if meta.Index <= r.log.snapshot.Index || r.ready.isInstalling {
		r.snapshotSchedule.isTakingSnapshot = false // the leader has sent a newer one
		return
	}
	compact := r.compactionIndex(meta.Index)
	part := storage.GroupWrite{HardState: r.hardState, Snapshot: &meta}
	if compact >= r.log.firstIndex {
		t, err := r.log.Term(compact)
		if err != nil {
			panic(fmt.Sprintf("group %d: term of entry %d after the snapshot at %d: %v", r.group, compact, meta.Index, err))
		}
		part.CompactTo, part.CompactToTerm = compact, t
	}
	r.submitWrite(now, part, false, func() {
		r.log.snapshot = meta
		r.log.compactTo(compact, part.CompactToTerm)
		r.snapshotSchedule.isTakingSnapshot = false
	})
}

// compactionIndex returns the last entry that a new snapshot lets the log drop. The newest part of the log stays for
// followers that were away for a moment. Its size is at most about a third of that at which a snapshot is due.
func (r *Replica) compactionIndex(snapshotIndex uint64) uint64 {
	kept := max(r.config.KeptEntries, (snapshotIndex-min(snapshotIndex, r.log.firstIndex))/4)
	return snapshotIndex - min(snapshotIndex, kept)
}

// SnapshotRestored continues the installation that ReplicaActions.InstallSnapshot asked
// for. install is the result of ReadSnapshot.
func (r *Replica) SnapshotRestored(now time.Duration, meta storage.SnapshotMeta, install func()) {
	rd := r.ready.held
	r.submitWrite(now, storage.GroupWrite{HardState: r.hardState, Snapshot: &meta, InstallSnapshot: true, Entries: rd.Entries}, true, func() {
		install()
		r.log.resetToSnapshot(meta)
		r.log.appendEntries(rd.Entries)
		r.durability.durableIndex = r.log.lastIndex
		r.ready.isInstalling = false
		r.ready.unappliedEntries = rd.CommittedEntries // committed entries behind the snapshot
		r.applied.Index, r.applied.Term = meta.Index, meta.Term
		r.setConfState(meta.ConfState)
		r.snapshotSchedule.bytesSinceLast = 0
		r.pendingProposals.endSkipped(meta.Index)
		for _, m := range rd.Messages {
			r.sendOrHold(m)
		}
		if !hasConfChange(r.ready.unappliedEntries) {
			r.advanceHeldReady()
		}
	})
}

// postponeSnapshot keeps m and returns true if m is a MsgSnap, and membership changes are
// left to apply. raft takes over the members from a snapshot at once, and would then apply
// the earlier changes to them: it would count the votes of other members than the group has.
func (r *Replica) postponeSnapshot(m *raftpb.Message) bool {
	if m.Type != raftpb.MsgSnap || r.ready.held == nil {
		return false
	}
	r.ready.postponedSnapshot = new(*m)
	return true
}

// beginInstall holds rd, and asks the caller to read its snapshot.
func (r *Replica) beginInstall(now time.Duration, rd raft.Ready) {
	meta, err := DecodeSnapshotMeta(rd.Snapshot)
	if err != nil {
		panic(fmt.Sprintf("group %d: %v", r.group, err))
	}
	r.ready.held, r.ready.isInstalling = &rd, true
	r.turn.actions.InstallSnapshot = &meta
	r.contacts.last = now
}

// CreateInitialState stores the first state of a new group: a snapshot at index 1, with a
// configuration that names the voters. It is the same on each voter, and replaces the entries
// of raft's Bootstrap.
func CreateInitialState(group GroupID, voters []NodeID, state Snapshot, store storage.Store) (storage.GroupState, error) {
	meta := storage.SnapshotMeta{Index: 1, Term: 1}
	for _, id := range voters {
		meta.ConfState.Voters = append(meta.ConfState.Voters, uint64(id))
	}
	if err := WriteSnapshot(store, group, &meta, state); err != nil {
		return storage.GroupState{}, err
	}
	hard := raftpb.HardState{Term: 1, Commit: 1}
	part := storage.GroupWrite{Group: uint64(group), HardState: hard, Snapshot: &meta, InstallSnapshot: true}
	if err := store.Write([]storage.GroupWrite{part}, true); err != nil {
		return storage.GroupState{}, fmt.Errorf("group %d: %w", group, err)
	}
	return storage.GroupState{Group: uint64(group), HardState: hard, Snapshot: meta, FirstIndex: 2, LastIndex: 1, PreviousTerm: 1}, nil
}

// WriteSnapshot writes state to a snapshot file, and sets the size and checksum in meta.
func WriteSnapshot(store storage.Store, group GroupID, meta *storage.SnapshotMeta, state Snapshot) error {
	w, err := store.CreateSnapshot(uint64(group), meta.Index)
	if err != nil {
		return fmt.Errorf("group %d: snapshot at %d: %w", group, meta.Index, err)
	}
	if err := state.Encode(w); err != nil {
		w.Abort()
		return fmt.Errorf("group %d: snapshot at %d: %w", group, meta.Index, err)
	}
	meta.SizeBytes, meta.Checksum = w.Sum()
	if err := w.Close(); err != nil {
		return fmt.Errorf("group %d: snapshot at %d: %w", group, meta.Index, err)
	}
	return nil
}

// ReadSnapshot reads the file of a snapshot. install replaces the state of sm by the
// result.
func ReadSnapshot(store storage.Reader, group GroupID, meta storage.SnapshotMeta, sm StateMachine) (install func(), err error) {
	f, err := store.OpenSnapshot(uint64(group), meta)
	if err != nil {
		return nil, fmt.Errorf("group %d: snapshot at %d: %w", group, meta.Index, err)
	}
	install, err = sm.Restore(f)
	if err == nil {
		_, err = io.Copy(io.Discard, f) // the store compares size and checksum at the end
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return nil, fmt.Errorf("group %d: snapshot at %d: %w", group, meta.Index, err)
	}
	return install, nil
}
