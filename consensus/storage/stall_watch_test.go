package storage

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/rs/zerolog"
)

// hangingDisk blocks the operations on files with a part in their path, until resumed is closed.
type hangingDisk struct {
	part    atomic.Pointer[string]
	resumed chan struct{}
}

func (d *hangingDisk) config(limit time.Duration) PebbleConfig {
	d.resumed = make(chan struct{})
	return PebbleConfig{Dir: "/data", StallLimit: limit, FS: errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(d.wait))}
}

func (d *hangingDisk) wait(op errorfs.Op) error {
	if part := d.part.Load(); part != nil && strings.Contains(op.Path, *part) {
		<-d.resumed
	}
	return nil
}

func writeTestSnapshot(s *PebbleStore) (meta SnapshotMeta, err error) {
	w, err := s.CreateSnapshot(1, 1)
	if err != nil {
		return meta, err
	}
	_, err = w.Write([]byte("state"))
	meta.Index = 1
	meta.SizeBytes, meta.Checksum = w.Sum()
	return meta, errors.Join(err, w.Close())
}

// stallingOperations are the uses of each kind of file, by a part of its path.
var stallingOperations = map[string]func(*PebbleStore, io.Reader) error{
	".log":              func(s *PebbleStore, _ io.Reader) error { return s.Write(nil, true) },
	lastSyncedFileName:  func(s *PebbleStore, _ io.Reader) error { return s.SetNodeRecord("a", []byte("b")) },
	peerCommitsFileName: func(s *PebbleStore, _ io.Reader) error { return s.SetPeerCommits(nil) },
	tempSuffix:          func(s *PebbleStore, _ io.Reader) error { _, err := writeTestSnapshot(s); return err },
	snapshotSuffix:      func(_ *PebbleStore, snapshot io.Reader) error { _, err := io.ReadAll(snapshot); return err },
	".sst": func(s *PebbleStore, _ io.Reader) error {
		_, err := s.db.AsyncFlush() // no caller of the store waits for it
		return err
	},
}

func TestStallOfAnyFileIsReported(t *testing.T) {
	const limit = time.Minute
	for part, operation := range stallingOperations {
		for name, hang := range map[string]time.Duration{"recovers": limit / 2, "fails": 2 * limit} {
			t.Run(part+" "+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					var disk hangingDisk
					cfg, fatal := disk.config(limit), make(chan error, 1)
					cfg.OnFatal = func(err error) { fatal <- err }
					s, err := OpenPebble(cfg)
					if err != nil {
						t.Fatal(err)
					}
					meta, err := writeTestSnapshot(s)
					if err = errors.Join(err, s.Write(nil, true)); err != nil {
						t.Fatal(err)
					}
					snapshot, err := s.OpenSnapshot(1, meta)
					if err != nil {
						t.Fatal(err)
					}
					disk.part.Store(&part)
					returned := make(chan error, 1)
					go func() { returned <- operation(s, snapshot) }()
					time.Sleep(hang)
					if got := s.StallTime(); got < min(hang, limit)-time.Second || got > hang {
						t.Errorf("stalled for %v after %v", got, hang)
					}
					var reported error
					if len(fatal) > 0 {
						reported = <-fatal
					}
					close(disk.resumed)
					err = errors.Join(<-returned, snapshot.Close())
					time.Sleep(time.Second)
					after, closeErr := s.StallTime(), s.Close()
					if hang < limit {
						if err = errors.Join(reported, err, closeErr); err != nil || after != 0 {
							t.Errorf("after the recovery: stalled for %v, %v", after, err)
						}
					} else if !errors.Is(reported, ErrStalled) || !strings.Contains(reported.Error(), part) {
						t.Errorf("got %v, want ErrStalled with the file's name", reported)
					}
				})
			})
		}
	}
}

func TestOpenFailsOnAStalledDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var disk hangingDisk
		cfg := disk.config(time.Minute)
		disk.part.Store(new(lastSyncedFileName))
		if _, err := OpenPebble(cfg); !errors.Is(err, ErrStalled) {
			t.Errorf("got %v, want ErrStalled", err)
		}
		close(disk.resumed)
		time.Sleep(time.Second)
	})
}

// A ticker drops the ticks of a pause, so a paused process sees one tick that is an hour late.
func TestPauseOfTheProcessIsNoStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w stallWatch
		var log bytes.Buffer
		ticks, stop, result := make(chan time.Time), make(chan struct{}), make(chan error, 1)
		go func() { result <- w.run(ticks, stop, time.Minute, zerolog.New(&log)) }()
		w.begin("fsync", "file")
		ticks <- time.Now()
		time.Sleep(time.Hour)
		ticks <- time.Now()
		close(stop)
		err := <-result
		if stall := time.Duration(w.stallTime.Load()); err != nil || stall != stallCheckInterval || log.Len() > 0 {
			t.Errorf("stalled for %v, error %v, log %q", stall, err, &log)
		}
	})
}

func TestIdleStallWatchSleepsUntilAnOperationBegins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w stallWatch
		var log bytes.Buffer
		ticks, stop := make(chan time.Time, 1), make(chan struct{})
		defer close(stop)
		go w.run(ticks, stop, 0, zerolog.New(&log))
		tick := func() {
			ticks <- time.Now()
			synctest.Wait()
		}
		tick()
		if tick(); len(ticks) == 0 {
			t.Fatal("the watch takes ticks without an operation")
		}
		w.begin("fsync", "file")
		synctest.Wait()
		tick()
		tick()
		if stall := time.Duration(w.stallTime.Load()); stall != stallCheckInterval {
			t.Errorf("stalled for %v after two ticks", stall)
		}
		for range slowOperationTime / stallCheckInterval {
			tick()
		}
		if strings.Count(log.String(), "the disk is slow") != 1 {
			t.Errorf("the log has %q", &log)
		}
	})
}
