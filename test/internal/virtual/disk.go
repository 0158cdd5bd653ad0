package virtual

import (
	"cmp"
	"sync/atomic"
	"syscall"
	"time"

	"lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
)

// virtualDisk is the store of one process, whose fsyncs take time, hang or fail.
// diskAfterCrash makes the disk of the next process from it.
type virtualDisk struct {
	*memstore.Store

	syncTime      atomic.Int64                  // a time.Duration; 0: usualSyncTime
	hungUntil     atomic.Pointer[chan struct{}] // nil: syncs do not hang; else they wait until it is closed
	syncBeganAt   atomic.Pointer[time.Time]     // nil: no sync is running
	nextSyncFails atomic.Bool
	lostWrites    int // of all processes so far, in power losses
}

// usualSyncTime is the normal duration of an fsync.
const usualSyncTime = 500 * time.Microsecond

// Write implements storage.Store. A power loss during the fsync may lose the changes.
func (d *virtualDisk) Write(writes []storage.GroupWrite, sync bool) error {
	if !sync {
		return d.Store.Write(writes, false)
	}
	if err := d.WriteUnsynced(writes); err != nil {
		return err
	}
	d.syncBeganAt.Store(new(time.Now()))
	defer d.syncBeganAt.Store(nil)
	hung, fails := d.hungUntil.Load(), d.nextSyncFails.Swap(false)
	time.Sleep(cmp.Or(time.Duration(d.syncTime.Load()), usualSyncTime))
	if hung != nil {
		<-*hung
	}
	if fails {
		return syscall.EIO
	}
	return d.Store.Write(nil, true)
}

var _ storage.StallReporter = (*virtualDisk)(nil)

// StallTime implements storage.StallReporter.
func (d *virtualDisk) StallTime() time.Duration {
	if began := d.syncBeganAt.Load(); began != nil {
		return time.Since(*began)
	}
	return 0
}

// delaySyncs makes every fsync take this time from now on.
func (d *virtualDisk) delaySyncs(t time.Duration) { d.syncTime.Store(int64(t)) }

// hangSyncs makes every fsync wait until resumeSyncs is called.
func (d *virtualDisk) hangSyncs() { d.hungUntil.Store(new(make(chan struct{}))) }

func (d *virtualDisk) resumeSyncs() {
	if hung := d.hungUntil.Swap(nil); hung != nil {
		close(*hung)
	}
}

// failNextSync makes the next fsync fail.
func (d *virtualDisk) failNextSync() { d.nextSyncFails.Store(true) }

// diskAfterCrash returns the disk for the next process. A power loss destroys all unsynced
// writes.
func (d *virtualDisk) diskAfterCrash(powerLoss bool) *virtualDisk {
	lost := 0
	if powerLoss {
		lost = d.UnsyncedChanges()
	}
	return &virtualDisk{Store: d.Crash(d.UnsyncedChanges() - lost), lostWrites: d.lostWrites + lost}
}
