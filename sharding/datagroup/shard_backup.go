package datagroup

import (
	"errors"
	"iter"
	"slices"
	"time"

	"lockd/lease"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// The snapshots of all groups have to be of one moment, or half of a multi-lock could be
// restored: none may contain the effect of a message that another group sent after its
// own snapshot. So meanwhile the leaders commit no transaction, send no Drop, and propose
// no acknowledgement. The restore treats all other messages between groups as lost.

const (
	// commitHoldTimeout is how long a group holds these back for the first attempt of a backup. The
	// steps take four round trips, so the time doubles with each attempt, at most maxHoldDoublings times.
	commitHoldTimeout = 300 * time.Millisecond
	maxHoldDoublings  = 3
	// maxCommitHold ends the hold before the requests that it delays time out.
	maxCommitHold = commitHoldTimeout << maxHoldDoublings
	// IdleBackupTimeout is how long a group keeps a snapshot without a query for it.
	IdleBackupTimeout = 10 * time.Second
	// backupChunkBytes is the size of the chunks of a snapshot, in bytes. The group
	// serves no request while it encodes one.
	backupChunkBytes = 64 << 10
)

// groupBackup is a leader's part of a backup. It is not replicated: after a change of leader, the backup
// takes new snapshots.
type groupBackup struct {
	backupNumber, snapshotAttempt uint64
	lastUsedAt                    time.Duration
	holdsCommits                  bool     // commits, Drops and acknowledgements are held back
	heldTasks                     []func() // called when they are resumed
	nextChunk                     func() ([]byte, bool)
	stopChunks                    func()
	lastChunkSeq                  uint64 // number of lastChunk; the first is 1
	lastChunk                     []byte
}

// answerBackupQuery carries out a step of a backup.
func (l *shardLeader) answerBackupQuery(now time.Duration, q *shardpb.BackupQuery) queryReply {
	if l.isUninitialized() {
		return queryReply{err: routing.ErrUninitializedGroup}
	}
	l.now = now
	backup := &l.groupBackup
	if q.Step == shardpb.BackupStep_BACKUP_HOLD_COMMITS &&
		(q.Backup != backup.backupNumber || q.Attempt > backup.snapshotAttempt) {
		if backup.backupNumber != 0 && q.Backup != backup.backupNumber && !backup.isComplete() {
			return queryReply{err: routing.ErrBackupBusy}
		}
		l.endGroupBackup()
		l.groupBackup = groupBackup{backupNumber: q.Backup, snapshotAttempt: q.Attempt, holdsCommits: true}
		doublings := min(max(q.Attempt, 1)-1, maxHoldDoublings)
		l.scheduleTask(min(l.shard.requests.ScaleTimeout(commitHoldTimeout)<<doublings, maxCommitHold), func() {
			if backup.backupNumber == q.Backup && backup.snapshotAttempt == q.Attempt {
				l.resumeCommits()
			}
		})
		l.scheduleTask(IdleBackupTimeout, l.endIdleBackup)
	}
	if q.Backup != backup.backupNumber || q.Attempt != backup.snapshotAttempt {
		return queryReply{err: routing.ErrSnapshotInterrupted}
	}
	backup.lastUsedAt = now
	switch q.Step {
	case shardpb.BackupStep_BACKUP_HOLD_COMMITS, shardpb.BackupStep_BACKUP_TAKE_SNAPSHOT, shardpb.BackupStep_BACKUP_RESUME_COMMITS:
		if !backup.holdsCommits {
			return queryReply{err: routing.ErrSnapshotInterrupted}
		}
	}
	switch q.Step {
	case shardpb.BackupStep_BACKUP_HOLD_COMMITS:
		return queryReply{message: &shardpb.BackupChunk{NoCommitPending: !l.isCommitting()}}
	case shardpb.BackupStep_BACKUP_TAKE_SNAPSHOT:
		if backup.nextChunk == nil {
			backup.nextChunk, backup.stopChunks = iter.Pull(snapshotChunks(l.shard.State.Snapshot()))
		}
	case shardpb.BackupStep_BACKUP_RESUME_COMMITS:
		l.resumeCommits()
	case shardpb.BackupStep_BACKUP_KEEP_SNAPSHOT:
	case shardpb.BackupStep_BACKUP_END:
		l.endGroupBackup()
	default:
		return l.nextBackupChunk(q.ChunkIndex)
	}
	return queryReply{message: &shardpb.BackupChunk{}}
}

// isComplete tells whether all chunks were read.
func (backup *groupBackup) isComplete() bool {
	return backup.lastChunkSeq > 0 && len(backup.lastChunk) == 0
}

// isCommitting tells whether the commit of a transaction is proposed, but not yet
// applied.
func (l *shardLeader) isCommitting() bool {
	for _, attempt := range l.coordinator.transactionAttempts {
		if attempt.isCommitting() {
			return true
		}
	}
	return false
}

// postponeIfHeld returns false if commits are not held back. Otherwise it calls then when
// they are resumed.
func (backup *groupBackup) postponeIfHeld(then func()) bool {
	if backup.holdsCommits {
		backup.heldTasks = append(backup.heldTasks, then)
	}
	return backup.holdsCommits
}

// resumeCommits ends the pause of commits, and runs the postponed tasks.
func (l *shardLeader) resumeCommits() {
	backup := &l.groupBackup
	held := backup.heldTasks
	backup.holdsCommits, backup.heldTasks = false, nil
	for _, then := range held {
		then()
	}
}

// nextBackupChunk returns the next chunk, or the last one again if its answer was lost.
func (l *shardLeader) nextBackupChunk(seq uint64) queryReply {
	backup := &l.groupBackup
	switch {
	case backup.nextChunk == nil, seq == 0, seq != backup.lastChunkSeq && seq != backup.lastChunkSeq+1:
		return queryReply{err: routing.ErrSnapshotInterrupted}
	case seq == backup.lastChunkSeq+1:
		backup.lastChunk, _ = backup.nextChunk()
		backup.lastChunkSeq = seq
	}
	return queryReply{message: &shardpb.BackupChunk{Chunk: backup.lastChunk}}
}

func (l *shardLeader) endIdleBackup() {
	if left := l.groupBackup.lastUsedAt + IdleBackupTimeout - l.now; left > 0 {
		l.scheduleTask(left, l.endIdleBackup)
		return
	}
	l.endGroupBackup()
}

func (l *shardLeader) endGroupBackup() {
	if l.groupBackup.stopChunks != nil {
		l.groupBackup.stopChunks()
	}
	l.resumeCommits()
	l.groupBackup = groupBackup{}
}

// snapshotChunks encodes a snapshot in chunks, each when the caller asks for it.
func snapshotChunks(s *lease.Snapshot) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		w := &chunkWriter{yield: yield}
		if err := s.Encode(w); err == nil && len(w.unsentBytes) > 0 {
			yield(w.unsentBytes)
		}
	}
}

type chunkWriter struct {
	yield       func([]byte) bool
	unsentBytes []byte
}

var errUnwanted = errors.New("the receiver of the snapshot has stopped reading")

// Write implements io.Writer.
func (w *chunkWriter) Write(b []byte) (int, error) {
	w.unsentBytes = append(w.unsentBytes, b...)
	for len(w.unsentBytes) >= backupChunkBytes {
		if !w.yield(slices.Clone(w.unsentBytes[:backupChunkBytes])) {
			return 0, errUnwanted
		}
		w.unsentBytes = append(w.unsentBytes[:0], w.unsentBytes[backupChunkBytes:]...)
	}
	return len(b), nil
}
