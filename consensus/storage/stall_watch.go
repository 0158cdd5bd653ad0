package storage

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"
)

// ErrStalled is the fatal error of a store whose disk has not completed an operation within
// PebbleConfig.StallLimit. It says nothing about the data.
var ErrStalled = errors.New("the disk has stalled")

// StallReporter is implemented by a Store whose disk can hang.
type StallReporter interface {
	// StallTime returns for how long the oldest unfinished disk operation has been running, not
	// counting pauses of the whole process. It never waits for the disk.
	StallTime() time.Duration
}

const (
	// stallCheckInterval is the resolution of StallTime.
	stallCheckInterval = 500 * time.Millisecond
	// slowOperationTime is the time after which the log warns of an operation.
	slowOperationTime = 5 * time.Second
	// stallLogInterval is the time between log lines about an operation that does not return.
	stallLogInterval = 10 * time.Second
)

// stallWatch measures the age of running disk operations.
//
// It counts its own checks instead of reading a clock. A process that resumes after SIGSTOP or a
// pause of its virtual machine gets one tick for the whole pause, so an operation that was
// interrupted does not look stalled. Pebble's health checks do read the clock. They also skip
// reads and files opened with OpenReadWrite, never report a recovery, and have a timer for each file.
//
// The zero value is ready to use.
type stallWatch struct {
	mu      sync.Mutex
	running map[uint64]diskOperation // by number, in the order in which they began
	begun   uint64
	checks  int64
	// resume is closed when an operation begins. It is nil unless run waits for one.
	resume chan struct{}

	stallTime atomic.Int64 // a time.Duration
}

type diskOperation struct {
	what, name   string
	checksBefore int64
}

// begin records the start of an operation, and returns the argument for end.
func (w *stallWatch) begin(what, name string) uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.running == nil {
		w.running = make(map[uint64]diskOperation)
	}
	if w.resume != nil {
		close(w.resume)
		w.resume = nil
	}
	w.begun++
	w.running[w.begun] = diskOperation{what: what, name: name, checksBefore: w.checks}
	return w.begun
}

func (w *stallWatch) end(number uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.running, number)
}

// check counts one interval, and returns the oldest operation with its age. Among operations of
// one age it returns the last one, because a commit begins before the fsync for which it waits.
func (w *stallWatch) check() (oldest diskOperation, age time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	var oldestNumber uint64
	for number, op := range w.running {
		opAge := time.Duration(w.checks-op.checksBefore) * stallCheckInterval
		if opAge > age || opAge == age && number > oldestNumber {
			oldest, oldestNumber, age = op, number, opAge
		}
	}
	w.checks++
	w.stallTime.Store(int64(age))
	return oldest, age
}

// run checks at each tick until stop is closed. It returns ErrStalled when an operation reaches
// the limit; 0 means no limit.
func (w *stallWatch) run(ticks <-chan time.Time, stop <-chan struct{}, limit time.Duration, log zerolog.Logger) error {
	var previous time.Duration
	for {
		select {
		case <-stop:
			return nil
		case <-ticks:
		}
		op, age := w.check()
		switch {
		case limit > 0 && age >= limit:
			return fmt.Errorf("%w: %s %s has not returned for %v", ErrStalled, op.what, op.name, age)
		case age > 0 && age%stallLogInterval == 0:
			log.Error().Str("operation", op.what).Str("file", op.name).Stringer("for", age).Msg("the disk has stalled")
		case previous < slowOperationTime && age >= slowOperationTime:
			log.Warn().Str("operation", op.what).Str("file", op.name).Stringer("for", age).Msg("the disk is slow")
		case previous >= stallLogInterval && age < stallLogInterval:
			log.Info().Msg("the disk responds again")
		}
		previous = age
		if resume := w.pauseIfIdle(); resume != nil {
			select {
			case <-stop:
				return nil
			case <-resume:
			}
			select {
			case <-ticks: // it was due before the operation began
			default:
			}
		}
	}
}

// pauseIfIdle returns nil while an operation runs or counts as stalled, and otherwise a channel that the next one
// closes. Checks without operations would only wake an idle node.
func (w *stallWatch) pauseIfIdle() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.running) > 0 || w.stallTime.Load() > 0 {
		return nil
	}
	w.resume = make(chan struct{})
	return w.resume
}

// watchForStalls starts the store's stallWatch. stop ends it, and may be called more than once.
func (s *PebbleStore) watchForStalls(cfg PebbleConfig) (stop func()) {
	stopped := make(chan struct{})
	var watching sync.WaitGroup
	watching.Go(func() {
		ticker := time.NewTicker(stallCheckInterval)
		defer ticker.Stop()
		if err := s.failStopFS.stalls.run(ticker.C, stopped, cfg.StallLimit, cfg.Logger); err != nil {
			s.failStopFS.failPermanently(err)
		}
	})
	return sync.OnceFunc(func() {
		close(stopped)
		watching.Wait()
	})
}

// closeOpenFiles closes the files that Pebble leaves open after an error, once Pebble is closed.
func (s *PebbleStore) closeOpenFiles() error {
	var errs []error
	for f := range s.failStopFS.openFiles.Range {
		errs = append(errs, f.(*failStopFile).Close())
	}
	return errors.Join(errs...)
}

var _ StallReporter = (*PebbleStore)(nil)

// StallTime implements StallReporter.
func (s *PebbleStore) StallTime() time.Duration {
	return time.Duration(s.failStopFS.stalls.stallTime.Load())
}

// Open returns a file whose reads are watched: a replica that waits for a read is as stuck as one
// that waits for a write.
func (s *failStopFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	defer s.stalls.end(s.stalls.begin("open", name))
	f, err := s.FS.Open(name, opts...)
	if err != nil {
		return nil, err
	}
	return &watchedReader{File: f, stalls: &s.stalls, name: name}, nil
}

type watchedReader struct {
	vfs.File
	stalls *stallWatch
	name   string
}

func (r *watchedReader) Read(p []byte) (int, error) {
	defer r.stalls.end(r.stalls.begin("read", r.name))
	return r.File.Read(p)
}

func (r *watchedReader) ReadAt(p []byte, off int64) (int, error) {
	defer r.stalls.end(r.stalls.begin("read", r.name))
	return r.File.ReadAt(p, off)
}
