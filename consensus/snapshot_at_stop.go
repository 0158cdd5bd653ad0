package consensus

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"lockd/consensus/storage"
)

// Most of a start is the replay of the logs. A node that stops in order can spare its next process that work, with a
// snapshot of each small group. But the replay also rebuilds what a snapshot lacks, such as the events for watchers.
// So the state machine encodes that as a cache, which is stored beside the group's newest snapshot.
//
// All of this is optional, and is abandoned when the time is up. The files are durable before a write names the new
// snapshots. After a crash at any point, a group therefore has its old snapshot and log, or the new one with its cache.

// CacheKeeper may be implemented by a StateMachine that derives more from its entries than a snapshot has. Only such a
// group takes a snapshot at a stop.
type CacheKeeper interface {
	// EncodeCache is called after the last Apply. If it returns nil, the group stores nothing.
	EncodeCache(now time.Duration) []byte
	// LoadCache is called before the first Apply, with a result of EncodeCache of the same replica. The snapshot that
	// was restored may be older than the cache; the entries in between are then applied again. After an error, the
	// state machine must continue as if there had been no cache.
	LoadCache(now time.Duration, cache []byte) error
}

const (
	// maxStopSnapshotBytes is the size of the last snapshot above which a group takes none at a stop.
	maxStopSnapshotBytes = 4 << 20
	// shortReplayBytes is the size of entries whose replay takes less time than a snapshot.
	shortReplayBytes = 64 << 10
	// keptBytesAtStop is the size of the log that stays before a snapshot at a stop.
	keptBytesAtStop = 256 << 10
	// maxParallelSaves lets the fsyncs of several groups overlap.
	maxParallelSaves = 4
)

// SaveForRestart shortens the next start, and stores the caches of the groups. It must follow Close. It begins nothing
// once ctx is done, except the write that commits the complete snapshots, but it cannot interrupt a disk that hangs.
// No error loses data.
func (n *Node) SaveForRestart(ctx context.Context) error {
	if !isClosed(n.stop) {
		return errors.New("consensus: SaveForRestart before Close")
	}
	// After a fatal error, a state may be wrong. With a stalled disk or without files, the stop would only take longer.
	if n.hasFailed.Load() || n.HasLostData() || n.DiskStallTime() > 0 {
		return nil
	}
	var flushing sync.WaitGroup
	var flushErr error
	if store, ok := n.store.(storage.WALFlusher); ok && ctx.Err() == nil {
		flushing.Go(func() { flushErr = store.FlushWAL(ctx) })
	}
	groups := n.Groups()
	writes := make([]storage.GroupWrite, len(groups))
	var saving errgroup.Group
	saving.SetLimit(maxParallelSaves)
	for i, g := range groups {
		saving.Go(func() (err error) {
			writes[i], err = WriteRestartFiles(ctx, g.replica)
			return err
		})
	}
	err := saving.Wait()
	writes = slices.DeleteFunc(writes, func(w storage.GroupWrite) bool { return w.Snapshot == nil })
	if len(writes) > 0 {
		err = errors.Join(err, n.store.Write(writes, true))
	}
	flushing.Wait()
	return errors.Join(err, flushErr)
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// WriteRestartFiles writes the cache of a stopped replica, and a snapshot if that is worthwhile. If the result has a
// Snapshot, the caller passes it to the store. No other write of the replica may follow.
func WriteRestartFiles(ctx context.Context, r *Replica) (storage.GroupWrite, error) {
	write, err := r.writeRestartFiles(ctx)
	if err != nil {
		return storage.GroupWrite{}, fmt.Errorf("save group %d: %w", r.group, err)
	}
	return write, nil
}

func (r *Replica) writeRestartFiles(ctx context.Context) (write storage.GroupWrite, _ error) {
	keeper, isKeeper := r.stateMachine.(CacheKeeper)
	if !isKeeper || r.ready.isInstalling {
		return write, nil
	}
	// The replica has not learned of its last writes, so only the store knows its snapshot and its log.
	store := r.config.Store
	states, err := store.GroupStates()
	i := slices.IndexFunc(states, func(st storage.GroupState) bool { return st.Group == uint64(r.group) })
	if err != nil || i < 0 {
		return write, err
	}
	stored, needsSnapshot := states[i], r.needsSnapshotAtStop(states[i].Snapshot)
	if !needsSnapshot && stored.Snapshot.Index == r.log.initialSnapshotIndex {
		return write, nil // the next process loads and replays the same as this one
	}
	if ctx.Err() != nil {
		return write, context.Cause(ctx)
	}
	cache := keeper.EncodeCache(r.config.Now())
	if cache == nil {
		return write, nil
	}
	meta := stored.Snapshot
	if needsSnapshot {
		meta = storage.SnapshotMeta{Index: r.applied.Index, Term: r.applied.Term, ConfState: r.members.confState}
		if err := WriteSnapshot(store, r.group, &meta, cancellableSnapshot{ctx, r.stateMachine.Snapshot()}); err != nil {
			return write, err
		}
		if write, err = r.snapshotWriteAtStop(stored, meta); err != nil {
			return write, err
		}
	}
	if ctx.Err() != nil {
		return write, context.Cause(ctx)
	}
	return write, store.SetSnapshotCache(uint64(r.group), meta, append(r.cachePrefix(), cache...))
}

// needsSnapshotAtStop reports whether a snapshot is cheap, and would shorten the next start.
func (r *Replica) needsSnapshotAtStop(last storage.SnapshotMeta) bool {
	// bytesSinceLast counts from the start of a snapshot, and the stop may have abandoned that one.
	isAbandoned := r.snapshotSchedule.isTakingSnapshot && last.Index == r.log.snapshot.Index
	isReplayLong := isAbandoned || r.snapshotSchedule.bytesSinceLast >= min(shortReplayBytes, r.config.SnapshotBytes/4)
	return isReplayLong && r.applied.Index > last.Index && last.SizeBytes <= maxStopSnapshotBytes && r.ready.held == nil
}

// snapshotWriteAtStop returns the write that makes meta the group's snapshot.
//
// A start reads and verifies every stored entry, so only the newest stay, for a follower that is a little behind. One
// that lacks more gets the snapshot, which is small.
func (r *Replica) snapshotWriteAtStop(
	stored storage.GroupState, meta storage.SnapshotMeta,
) (storage.GroupWrite, error) {
	write := storage.GroupWrite{Group: stored.Group, HardState: stored.HardState, Snapshot: &meta}
	write.HardState.Commit = max(write.HardState.Commit, meta.Index)
	meanEntryBytes := max(1, r.snapshotSchedule.bytesSinceLast/(meta.Index-stored.Snapshot.Index))
	keptEntries := min(keptBytesAtStop, r.config.SnapshotBytes/4) / meanEntryBytes
	compact := meta.Index - min(meta.Index, keptEntries)
	if compact < stored.FirstIndex {
		return write, nil
	}
	term, err := r.log.Term(compact)
	write.CompactTo, write.CompactToTerm = compact, term
	return write, err
}

// cachePrefix ties a cache to this replica. The store ties it to a group and a snapshot.
func (r *Replica) cachePrefix() []byte { return binary.BigEndian.AppendUint64(nil, r.id) }

// loadCache passes the cache of the restored snapshot to the state machine. The replica also starts without it.
func (r *Replica) loadCache() {
	keeper, isKeeper := r.stateMachine.(CacheKeeper)
	if !isKeeper || r.log.snapshot.Index == 0 {
		return
	}
	stored, err := r.config.Store.SnapshotCache(uint64(r.group), r.log.snapshot)
	if cache, isOwn := bytes.CutPrefix(stored, r.cachePrefix()); err == nil && isOwn {
		err = keeper.LoadCache(r.config.Now(), cache)
	}
	if err != nil {
		r.config.Logger.Warn().Err(err).Msg("starting without the snapshot's cache; no lock is affected")
	}
}

// cancellableSnapshot stops encoding when a context is done. A state can be much larger than its last snapshot.
type cancellableSnapshot struct {
	ctx   context.Context
	state Snapshot
}

func (s cancellableSnapshot) Encode(w io.Writer) error {
	return s.state.Encode(cancellableWriter{s.ctx, w})
}

type cancellableWriter struct {
	ctx  context.Context
	file io.Writer
}

func (w cancellableWriter) Write(p []byte) (int, error) {
	if w.ctx.Err() != nil {
		return 0, context.Cause(w.ctx)
	}
	return w.file.Write(p)
}
