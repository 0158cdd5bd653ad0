package storage

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestCompactionsRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := OpenPebble(PebbleConfig{Dir: "/data", FS: vfs.NewMem()})
		if err != nil {
			t.Fatal(err)
		}
		for i := range 3 * l0Compaction {
			if err := errors.Join(s.SetNodeRecord("record", fmt.Append(nil, i)), s.db.Flush()); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait()
		if m := s.db.Metrics(); m.Compact.Count < 2 || m.Levels[0].TablesCount > l0Compaction {
			t.Errorf("%d compactions have left %d tables in L0", m.Compact.Count, m.Levels[0].TablesCount)
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
}

// waitingDB asks for compactions as Pebble does: after a refusal, it waits for an offer.
type waitingDB struct {
	pebble.DBForCompaction
	scheduler        *compactionScheduler
	waiting, started int
	afterDeclining   func()
}

func (db *waitingDB) request() {
	if db.waiting == 0 {
		if isGranted, _ := db.scheduler.TrySchedule(); isGranted {
			db.started++
			return
		}
	}
	db.waiting++
}

func (db *waitingDB) Schedule(pebble.CompactionGrantHandle) bool {
	if db.waiting > 0 {
		db.waiting--
		db.started++
		return true
	}
	if f := db.afterDeclining; f != nil {
		db.afterDeclining = nil
		f()
	}
	return false
}

func TestNoRefusedCompactionIsForgotten(t *testing.T) {
	scheduler := new(compactionScheduler)
	db := &waitingDB{scheduler: scheduler}
	scheduler.Register(2, db)
	for _, step := range []struct {
		name    string
		do      func()
		started int
	}{
		{"three requests", func() { db.request(); db.request(); db.request() }, 1},
		{"the first ends", scheduler.Done, 2},
		{"the second ends", scheduler.Done, 3},
		{"the third ends", scheduler.Done, 3},
		{"a later request", db.request, 4},
		{"a request just after an offer", func() { db.afterDeclining = db.request; scheduler.Done() }, 5},
		{"the database closes", func() { scheduler.Unregister(); db.request(); scheduler.Done() }, 5},
	} {
		if step.do(); db.started != step.started {
			t.Fatalf("%s: %d compactions have started, want %d", step.name, db.started, step.started)
		}
	}
}
