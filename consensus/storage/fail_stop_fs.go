package storage

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// failStopFS is a file system that refuses all changes after its first failed write.
//
// Pebble itself continues after write errors. It retries a failed flush forever. After a
// failed fsync of its manifest it trusts the next fsync, although the kernel has dropped
// the unwritten pages, and deletes the WAL. After a failed fsync of a directory it
// panics. A node that cannot write must stop, and its acknowledged data must stay on disk
// unchanged, so no later operation may reach the disk. failStopFS also adds the file name
// to the error.
//
// Errors on reportedPaths (the WALs, the snapshots and lockd's own files) are returned,
// because a caller of the store waits for them; walFS keeps those of WALs from Pebble.
// All other files are written by background goroutines of Pebble and by OpenPebble. There
// a failed operation blocks until the store is closed; these goroutines hold no lock that
// others need.
type failStopFS struct {
	vfs.FS
	reportedPaths []string // errors on these files and directories are returned at once

	firstError   atomic.Pointer[error]
	onFailure    atomic.Pointer[func(error)]
	once         sync.Once
	failedSignal chan struct{} // closed at the first error

	released chan struct{} // closed by releaseBlocked

	stalls    stallWatch
	fileCheck fileCheck
	openFiles sync.Map // the keys are the *failStopFile that are open for writing
}

func newFailStopFS(fs vfs.FS, answered ...string) *failStopFS {
	return &failStopFS{FS: fs, reportedPaths: answered, failedSignal: make(chan struct{}), released: make(chan struct{})}
}

// reportFailureTo makes the file system call f at its first error. It returns an earlier
// error.
func (s *failStopFS) reportFailureTo(f func(error)) error {
	s.onFailure.Store(&f)
	return s.fatalError()
}

// fatalError returns the first error, or nil.
func (s *failStopFS) fatalError() error {
	if p := s.firstError.Load(); p != nil {
		return *p
	}
	return nil
}

// failPermanently makes all later operations fail with err, unless an earlier error does
// so.
func (s *failStopFS) failPermanently(err error) {
	s.once.Do(func() {
		s.firstError.Store(&err)
		close(s.failedSignal)
		if f := s.onFailure.Load(); f != nil && *f != nil {
			(*f)(err)
		}
	})
}

// changeDisk returns the result of op, unless the file system has failed. An error of op is
// permanent.
func (s *failStopFS) changeDisk[T any](what, name string, op func() (T, error)) (result T, err error) {
	if err := s.refuseIfFailed(name); err != nil {
		return result, err
	}
	operation := s.stalls.begin(what, name)
	result, err = op()
	s.stalls.end(operation)
	if err != nil {
		err = fmt.Errorf("storage: %s %s: %w", what, name, err)
		s.failPermanently(err)
		s.waitUnlessReported(name)
	}
	return result, err
}

// runOperation is changeDisk for an op without a result.
func (s *failStopFS) runOperation(what, name string, op func() error) error {
	_, err := s.changeDisk(what, name, func() (any, error) { return nil, op() })
	return err
}

func (s *failStopFS) refuseIfFailed(name string) error {
	err := s.fatalError()
	if err != nil {
		s.waitUnlessReported(name)
	}
	return err
}

// runUntilFailure runs f, but returns without it if the file system fails: f may then
// block forever.
func (s *failStopFS) runUntilFailure(f func() error) error {
	returned := make(chan error, 1)
	go func() { returned <- f() }()
	select {
	case err := <-returned:
		return cmp.Or(s.fatalError(), err)
	case <-s.failedSignal:
		return s.fatalError()
	}
}

// waitUnlessReported blocks until releaseBlocked, unless errors on name are reported to a
// caller.
func (s *failStopFS) waitUnlessReported(name string) {
	for _, path := range s.reportedPaths {
		if name == path || s.FS.PathDir(name) == path {
			return
		}
	}
	<-s.released
}

// releaseBlocked returns the error to all blocked operations. Close calls it once, just
// before it closes Pebble: a Pebble that is closing does not retry, and ends its
// goroutines.
func (s *failStopFS) releaseBlocked() { close(s.released) }

// openForWriting returns the file that open returns, with the checks of this file system.
func (s *failStopFS) openForWriting(what, name string, open func() (vfs.File, error)) (vfs.File, error) {
	return s.changeDisk(what, name, func() (vfs.File, error) {
		var f vfs.File
		err := s.inOwnDirectory(func() (err error) {
			f, err = open()
			return err
		})
		if err != nil {
			return nil, err
		}
		checked := &failStopFile{File: f, failStopFS: s, name: name}
		s.openFiles.Store(checked, nil)
		return checked, nil
	})
}

func (s *failStopFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return s.openForWriting("create", name, func() (vfs.File, error) {
		if strings.HasPrefix(s.PathBase(name), "marker.") {
			// Pebble syncs the directory after it creates a marker, but not before. Without
			// this sync, a power loss could keep the marker and lose the manifest that the
			// marker names.
			if err := syncDirectory(s, s.PathDir(name)); err != nil {
				return nil, err
			}
		}
		return s.FS.Create(name, category)
	})
}

func (s *failStopFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return s.openForWriting("open for writing", name, func() (vfs.File, error) { return s.FS.OpenReadWrite(name, category, opts...) })
}

func (s *failStopFS) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	s.fileCheck.announceRemoval(s.PathJoin(oldname))
	return s.openForWriting("reuse", newname, func() (vfs.File, error) {
		f, err := s.FS.ReuseForWrite(oldname, newname, category)
		if isGone(err) { // the old file had no data, so it is not worth waiting for
			return s.FS.Create(newname, category)
		}
		return f, err
	})
}

func (s *failStopFS) OpenDir(name string) (vfs.File, error) {
	f, err := s.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &failStopFile{File: f, failStopFS: s, name: name}, nil
}

func (s *failStopFS) Link(oldname, newname string) error {
	return s.runOperation("link", newname, func() error { return s.FS.Link(oldname, newname) })
}

func (s *failStopFS) Rename(oldname, newname string) error {
	s.fileCheck.announceRemoval(s.PathJoin(oldname))
	return s.runOperation("rename", newname, func() error {
		return s.inOwnDirectory(func() error { return s.FS.Rename(oldname, newname) })
	})
}

func (s *failStopFS) MkdirAll(dir string, perm os.FileMode) error {
	return s.runOperation("make directory", dir, func() error { return s.FS.MkdirAll(dir, perm) })
}

// Remove does not fail the file system on an error: a file that stays does no harm, and
// Pebble also removes files that no longer exist.
func (s *failStopFS) Remove(name string) error {
	if err := s.refuseIfFailed(name); err != nil {
		return err
	}
	defer s.stalls.end(s.stalls.begin("remove", name))
	s.fileCheck.announceRemoval(s.PathJoin(name))
	return s.FS.Remove(name)
}

func (s *failStopFS) RemoveAll(name string) error {
	if err := s.refuseIfFailed(name); err != nil {
		return err
	}
	defer s.stalls.end(s.stalls.begin("remove", name))
	return s.FS.RemoveAll(name)
}

// GetDiskUsage hides errors. Pebble only paces its deletions by the result, but would
// report an error like that of a failed flush.
func (s *failStopFS) GetDiskUsage(path string) (vfs.DiskUsage, error) {
	usage, err := s.FS.GetDiskUsage(path)
	if err != nil {
		return vfs.DiskUsage{}, vfs.ErrUnsupported
	}
	return usage, nil
}

// Lock is a no-op, because the store has already locked the directory.
func (s *failStopFS) Lock(string) (io.Closer, error) {
	return io.NopCloser(nil), nil
}

func (s *failStopFS) Unwrap() vfs.FS { return s.FS }

// failStopFile is a file or directory of a failStopFS.
type failStopFile struct {
	vfs.File
	failStopFS *failStopFS
	name       string
	isClosed   atomic.Bool
}

func (f *failStopFile) Write(p []byte) (int, error) {
	return f.failStopFS.changeDisk("write", f.name, func() (int, error) { return f.File.Write(p) })
}

func (f *failStopFile) WriteAt(p []byte, off int64) (int, error) {
	return f.failStopFS.changeDisk("write", f.name, func() (int, error) { return f.File.WriteAt(p, off) })
}

// Preallocate and Close can wait for the disk too. Their callers decide what an error means.
func (f *failStopFile) Preallocate(off, length int64) error {
	defer f.failStopFS.stalls.end(f.failStopFS.stalls.begin("preallocate", f.name))
	return f.File.Preallocate(off, length)
}

func (f *failStopFile) Close() error {
	if f.isClosed.Swap(true) {
		return os.ErrClosed
	}
	f.failStopFS.openFiles.Delete(f)
	defer f.failStopFS.stalls.end(f.failStopFS.stalls.begin("close", f.name))
	return f.File.Close()
}

func (f *failStopFile) Sync() error {
	return f.failStopFS.runOperation("fsync", f.name, f.File.Sync)
}

func (f *failStopFile) SyncData() error {
	return f.failStopFS.runOperation("fsync", f.name, f.File.SyncData)
}

func (f *failStopFile) SyncTo(length int64) (fullSync bool, err error) {
	return f.failStopFS.changeDisk("fsync", f.name, func() (bool, error) { return f.File.SyncTo(length) })
}
