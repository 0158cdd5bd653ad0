package sim

import (
	"errors"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
)

// simulatedDisk is a node's store with injected faults. It stays when the process ends.
type simulatedDisk struct {
	node  *simulatedNode
	store *memstore.Store
	// writer belongs to the process.
	writer diskWriter

	slowSyncTime time.Duration // 0: the usual time
	isHung       bool
	// nextError is the result of the next failingOperation.
	nextError        error
	failingOperation memstore.Failpoint

	// copiedCommit is the last commit of the earlier copy that is now in use, 0 if none
	// is. newestStore keeps the newer data meanwhile.
	copiedCommit uint64
	newestStore  *memstore.Store

	// acknowledgedAs has the last replica of each group that has acknowledged entries on this disk.
	acknowledgedAs map[consensus.GroupID]consensus.ReplicaID
	// observed has the replicas on this disk, as raftSafety knows them.
	observed []*observedReplica
}

var (
	errInputOutput = errors.New("input/output error")
	errDiskFull    = errors.New("no space left on device")
)

// injectedError is the result of an operation of the store.
func (d *simulatedDisk) injectedError(op memstore.Failpoint) error {
	if op == d.failingOperation {
		return d.nextError
	}
	return nil
}

// loseUnsynced simulates a crash: a random number of the oldest unsynced changes
// survives.
func (d *simulatedDisk) loseUnsynced() {
	n := d.store.UnsyncedChanges()
	kept := d.node.sim.rng.IntN(n + 1)
	if n > 0 {
		d.node.sim.eventCounts["crashes that lost unsynced writes"]++
	}
	d.store = d.store.Crash(kept)
	d.observeLogs()
}

// clearFaults removes all faults and keeps the data.
func (d *simulatedDisk) clearFaults() { d.slowSyncTime, d.isHung, d.nextError = 0, false, nil }

// drawSyncTime returns the duration of a sync.
func (d *simulatedDisk) drawSyncTime() time.Duration {
	if d.slowSyncTime > 0 {
		return d.node.sim.randomDuration(d.slowSyncTime/2, d.slowSyncTime)
	}
	return d.node.sim.randomDuration(200*time.Microsecond, 2*time.Millisecond)
}

// diskWriter writes for all replicas of a process, in batches.
type diskWriter struct {
	node            *simulatedNode
	pendingWrites   []ownedWrite
	isWriting       bool
	writeBeganAt    time.Duration
	isWriteSlow     bool   // the current write began on a slow disk, and stays slow when that fault ends
	finishHungWrite func() // nil: no write hangs
}

type ownedWrite struct {
	consensus.ReplicaWrite
	group *replicaShell
}

// submitWrites adds the writes of a replica to the next batch. A batch begins when the
// one before it has ended.
func (w *diskWriter) submitWrites(g *replicaShell, writes []consensus.ReplicaWrite) {
	for _, x := range writes {
		w.pendingWrites = append(w.pendingWrites, ownedWrite{x, g})
	}
	if len(w.pendingWrites) > 0 && !w.isWriting {
		w.isWriting, w.writeBeganAt = true, w.node.sim.now
		w.node.scheduleAfter(w.node.sim.randomDuration(0, 20*time.Microsecond), w.startWrite)
	}
}

// stallTime returns for how long the current write has been running.
func (w *diskWriter) stallTime() time.Duration {
	if !w.isWriting {
		return 0
	}
	return w.node.sim.now - w.writeBeganAt
}

// dropWritesOf removes the writes of a deleted replica, which would bring its data back.
func (w *diskWriter) dropWritesOf(g *replicaShell) {
	w.pendingWrites = slices.DeleteFunc(w.pendingWrites, func(x ownedWrite) bool { return x.group == g })
}

func (w *diskWriter) startWrite() {
	writes := w.pendingWrites
	w.pendingWrites = nil
	var parts []storage.GroupWrite
	for _, x := range writes {
		parts = append(parts, x.GroupWrite)
	}
	if err := w.node.disk.store.WriteUnsynced(parts); err != nil {
		w.node.failProcess(err)
		return
	}
	w.node.traceEvent("write", uint64(len(parts)), 0, nil)
	w.isWriteSlow = w.node.disk.slowSyncTime > 0
	w.node.scheduleAfter(w.node.disk.drawSyncTime(), func() { w.finishWrite(writes) })
}

func (w *diskWriter) finishWrite(writes []ownedWrite) {
	if w.node.disk.isHung {
		w.finishHungWrite = func() { w.finishWrite(writes) }
		return
	}
	if slices.ContainsFunc(writes, func(x ownedWrite) bool { return x.Sync }) { // makes the changes of WriteUnsynced durable
		if err := w.node.disk.store.Write(nil, true); err != nil {
			w.node.failProcess(err)
			return
		}
	}
	w.node.disk.observeLogs()
	w.node.traceEvent("wrote", uint64(len(writes)), 0, nil)
	for _, x := range writes {
		x.group.inbox.LastDurableWrite = max(x.group.inbox.LastDurableWrite, x.WriteNumber)
		x.group.scheduleTurn()
	}
	w.isWriting, w.isWriteSlow = false, false
	w.submitWrites(nil, nil)
}

// resumeHungWrite ends the fault of a hung disk and completes the write that hung.
func (d *simulatedDisk) resumeHungWrite() {
	d.isHung = false
	w := &d.writer
	if w.finishHungWrite != nil && d.node.bootID != 0 {
		d.node.scheduleAfter(0, w.finishHungWrite)
		w.finishHungWrite = nil
	}
}
