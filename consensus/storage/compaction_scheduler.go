package storage

import (
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// compactionScheduler lets one Pebble database run one compaction at a time. So does Pebble's own scheduler with our
// options, but it wakes ten times a second to see whether that limit has changed.
//
// Once Pebble has been refused, it does not ask again. It waits until the scheduler calls Schedule, so a refusal must
// never be forgotten: compactions would stop for good.
type compactionScheduler struct {
	// dbMutex is held during calls to db, which take Pebble's mutex.
	dbMutex sync.Mutex
	db      pebble.DBForCompaction // nil after Unregister

	// mu is taken while Pebble holds its mutex.
	mu         sync.Mutex
	isTaken    bool // a compaction runs, or is being offered, or the database is closing
	hasRefused bool // since the last offer
}

var _ pebble.CompactionScheduler = (*compactionScheduler)(nil)

func (s *compactionScheduler) Register(_ int, db pebble.DBForCompaction) {
	s.db = db // before any other call
}

func (s *compactionScheduler) Unregister() {
	s.dbMutex.Lock()
	defer s.dbMutex.Unlock()
	s.db = nil
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isTaken = true
}

func (s *compactionScheduler) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isTaken {
		s.hasRefused = true
		return false, nil
	}
	s.isTaken = true
	return true, s
}

// Done offers the place of a completed compaction to the next one.
func (s *compactionScheduler) Done() {
	s.dbMutex.Lock()
	defer s.dbMutex.Unlock()
	for s.db != nil && !s.db.Schedule(s) {
		if s.tryRelease() {
			return
		}
	}
}

// tryRelease frees the place, unless a compaction was refused. That may have been after Pebble declined the offer.
func (s *compactionScheduler) tryRelease() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hasRefused {
		s.hasRefused = false
		return false
	}
	s.isTaken = false
	return true
}

// A constant limit needs none of Pebble's reports.

func (*compactionScheduler) UpdateGetAllowedWithoutPermission()                {}
func (*compactionScheduler) Started()                                          {}
func (*compactionScheduler) MeasureCPU(pebble.CompactionGoroutineKind)         {}
func (*compactionScheduler) CumulativeStats(pebble.CompactionGrantHandleStats) {}
