package storage

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// walFS is the file system that Pebble gets. It keeps the errors of WALs from Pebble.
//
// When a memtable is full, Pebble closes its WAL and creates the next within a commit. If that fails, it panics and
// then unlocks a mutex twice, which no recover can survive. The node would crash without its usual message, for
// example on a full disk.
//
// No error is lost. Each makes the failStopFS fail, so nothing more reaches the disk, and commitBatch returns it in
// place of Pebble's result.
type walFS struct {
	*failStopFS
	walDir string
}

func (w walFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := w.failStopFS.Create(name, category)
	return w.wrapIfWAL(name, f, err)
}

func (w walFS) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := w.failStopFS.ReuseForWrite(oldname, newname, category)
	return w.wrapIfWAL(newname, f, err)
}

func (w walFS) OpenDir(name string) (vfs.File, error) {
	name = w.PathJoin(name) // cleaned: in the data directory ".", Pebble opens "./wal"
	f, err := w.failStopFS.OpenDir(name)
	if err != nil || name != w.walDir {
		return f, err
	}
	return &silentFile{File: f, fs: w.failStopFS, name: name}, nil
}

// wrapIfWAL takes the result of opening a file for writing. If a WAL could not be opened, the rest of the commit goes
// to a file in memory.
func (w walFS) wrapIfWAL(name string, f vfs.File, err error) (vfs.File, error) {
	if w.PathDir(name) != w.walDir {
		return f, err
	}
	if err == nil {
		info, statErr := f.Stat()
		if statErr == nil {
			return &silentFile{File: &walFile{File: f, size: info.Size()}, fs: w.failStopFS, name: name, info: info}, nil
		}
		err = fmt.Errorf("storage: stat %s: %w", name, errors.Join(statErr, f.Close()))
	}
	w.failPermanently(err)
	return vfs.NewMem().Create(w.PathBase(name), vfs.WriteCategoryUnspecified)
}

// silentFile is a WAL or the directory of the WALs. It reports its errors to the file system, and not to Pebble.
type silentFile struct {
	vfs.File
	fs   *failStopFS
	name string
	info vfs.FileInfo // of a WAL, from when it was opened
}

func (f *silentFile) report(err error) {
	if err != nil {
		f.fs.failPermanently(fmt.Errorf("storage: %s: %w", f.name, err))
	}
}

func (f *silentFile) Write(p []byte) (int, error) {
	_, err := f.File.Write(p)
	f.report(err)
	return len(p), nil
}

func (f *silentFile) Sync() error {
	f.report(f.File.Sync())
	return nil
}

func (f *silentFile) SyncData() error {
	f.report(f.File.SyncData())
	return nil
}

func (f *silentFile) SyncTo(length int64) (fullSync bool, _ error) {
	fullSync, err := f.File.SyncTo(length)
	f.report(err)
	return fullSync, nil
}

func (f *silentFile) Close() error {
	f.report(f.File.Close())
	return nil
}

// Stat does not go to the disk, where it could fail. Pebble calls it only to learn the size of a WAL that it reuses.
func (f *silentFile) Stat() (vfs.FileInfo, error) {
	if f.info == nil {
		return f.File.Stat()
	}
	return f.info, nil
}
