package consensus

import (
	"fmt"
	"runtime"
	"sync"
	"time"

	"lockd/consensus/storage"
)

// storeWriter writes to the store for all groups of a node, on one goroutine. While a
// write runs, the next writes of all groups are collected, and then share one fsync.
type storeWriter struct {
	store        storage.Store
	observeFsync func(time.Duration) // may be nil
	reportFatal  func(error)
	now          func() time.Duration

	mu         sync.Mutex
	nextBatch  writeBatch
	wakeSignal chan struct{}
	isStopped  bool
	loopEnded  chan struct{}
}

type writeBatch struct {
	groupWrites []storage.GroupWrite
	writeOwners []writeOwner // owner of each element of groupWrites
	needsSync   bool
}

type writeOwner struct {
	group       *Group
	writeNumber uint64
}

func newStoreWriter(store storage.Store, fsync func(time.Duration), fail func(error), now func() time.Duration) *storeWriter {
	return &storeWriter{store: store, observeFsync: fsync, reportFatal: fail, now: now, wakeSignal: make(chan struct{}, 1), loopEnded: make(chan struct{})}
}

// submitWrites queues the writes of a group. The queue is bounded, because each group has
// a bounded number of pending writes.
func (w *storeWriter) submitWrites(g *Group, writes []ReplicaWrite) {
	if len(writes) == 0 {
		return
	}
	g.backgroundWork.Add(len(writes))
	w.mu.Lock()
	for _, write := range writes {
		w.nextBatch.groupWrites = append(w.nextBatch.groupWrites, write.GroupWrite)
		w.nextBatch.writeOwners = append(w.nextBatch.writeOwners, writeOwner{g, write.WriteNumber})
		w.nextBatch.needsSync = w.nextBatch.needsSync || write.Sync
	}
	w.mu.Unlock()
	wakeLoop(w.wakeSignal)
}

// yieldsBeforeWrite is how often the writer lets other goroutines run before a write. Other groups
// may be about to submit writes, so under load writes become fewer and larger. A leader's appends
// must also reach the socket first: the two goroutines that carry them each yield once, and would
// wait for another thread while this one is blocked in the fsync.
const yieldsBeforeWrite = 4

// runLoop writes batches until stop is called. After an error of the store, it only drops them: they
// are never reported as durable.
func (w *storeWriter) runLoop() {
	defer close(w.loopEnded)
	var b writeBatch
	hasFailed := false
	for range w.wakeSignal {
		for range yieldsBeforeWrite {
			runtime.Gosched()
		}
		var stopped bool
		b, stopped = w.swapBatch(b)
		if len(b.groupWrites) > 0 && !hasFailed {
			began := w.now()
			if err := w.store.Write(b.groupWrites, b.needsSync); err != nil {
				w.reportFatal(fmt.Errorf("write to the log: %w", err))
				hasFailed = true
			} else if b.needsSync && w.observeFsync != nil {
				w.observeFsync(w.now() - began)
			}
		}
		for _, o := range b.writeOwners {
			if !hasFailed {
				o.group.postDurableWrite(o.writeNumber)
			}
			o.group.backgroundWork.Done()
		}
		if stopped {
			return
		}
	}
}

func (w *storeWriter) swapBatch(used writeBatch) (writeBatch, bool) {
	clear(used.groupWrites)
	clear(used.writeOwners)
	w.mu.Lock()
	defer w.mu.Unlock()
	b := w.nextBatch
	w.nextBatch = writeBatch{groupWrites: used.groupWrites[:0], writeOwners: used.writeOwners[:0]}
	return b, w.isStopped
}

// stop writes the last batch and ends the loop.
func (w *storeWriter) stop() {
	w.mu.Lock()
	w.isStopped = true
	w.mu.Unlock()
	wakeLoop(w.wakeSignal)
	<-w.loopEnded
}
