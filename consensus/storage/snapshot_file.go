package storage

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/errors/oserror"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"
)

const (
	snapshotSuffix = ".snap"
	tempSuffix     = ".tmp"

	// snapshotSyncBytes spreads the writes of a large snapshot over time. With a single
	// fsync at the end, the kernel would delay the fsyncs of the WAL.
	snapshotSyncBytes = 512 << 10
)

func isSnapshotFile(name string) bool {
	return strings.HasSuffix(snapshotOfFile(name), snapshotSuffix) || strings.HasSuffix(name, tempSuffix)
}

// snapshotDir is the directory of snapshot files. A file is written under a temporary
// name, made durable, and then renamed. The final name contains the checksum, so a
// different snapshot never overwrites a file that is in use, not even at the same index.
type snapshotDir struct {
	fs  vfs.FS
	dir string
	log zerolog.Logger

	tempFileCount atomic.Uint64 // part of the next temporary name
}

func (d *snapshotDir) snapshotPath(group, index, checksum uint64) string {
	return d.fs.PathJoin(d.dir, fmt.Sprintf("%016x-%016x-%016x%s", group, index, checksum, snapshotSuffix))
}

// openSnapshotDir creates the directory if necessary, checks the size of the snapshots
// that groups name, and deletes all other snapshot files.
func openSnapshotDir(cfg PebbleConfig, fs vfs.FS, groups map[uint64]GroupState) (*snapshotDir, error) {
	d := &snapshotDir{fs: fs, dir: fs.PathJoin(cfg.Dir, snapshotsDirName), log: cfg.Logger}
	if err := makeDurableDir(fs, d.dir); err != nil {
		return nil, fmt.Errorf("make snapshot directory: %w", err)
	}
	if err := d.checkAllExist(groups); err != nil {
		return nil, err
	}
	named := make(map[string]bool)
	for id, g := range groups {
		if meta := g.Snapshot; meta.Index != 0 {
			named[d.snapshotPath(id, meta.Index, meta.Checksum)] = true
		}
	}
	names, err := fs.List(d.dir)
	if err != nil {
		return nil, fmt.Errorf("list snapshot directory: %w", err)
	}
	for _, name := range names {
		path := fs.PathJoin(d.dir, name)
		if !named[snapshotOfFile(path)] && isSnapshotFile(name) {
			d.removeFile(path)
		}
	}
	return d, nil
}

func syncDirectory(fs vfs.FS, dir string) error {
	f, err := fs.OpenDir(dir)
	if err != nil {
		return fmt.Errorf("open directory: %w", err)
	}
	return errors.Join(f.Sync(), f.Close())
}

// CreateSnapshot starts a snapshot file under a temporary name.
func (s *PebbleStore) CreateSnapshot(group, index uint64) (SnapshotWriter, error) {
	d := s.snapshotDir
	temp := d.fs.PathJoin(d.dir, fmt.Sprintf("%016x-%016x-%d%s", group, index, d.tempFileCount.Add(1), tempSuffix))
	f, err := d.fs.Create(temp, "lockd-snapshot")
	if err != nil {
		return nil, fmt.Errorf("create snapshot: %w", err)
	}
	f = vfs.NewSyncingFile(f, vfs.SyncingFileOptions{BytesPerSync: snapshotSyncBytes})
	return &snapshotWriter{snapshotDir: d, group: group, index: index, tempPath: temp, file: f, hash: xxhash.New()}, nil
}

// checkAllExist returns ErrCorrupt if checkExists fails for the snapshot of a group.
func (d *snapshotDir) checkAllExist(groups map[uint64]GroupState) error {
	for id, g := range groups {
		if g.Snapshot.Index == 0 {
			continue
		}
		if err := d.checkExists(id, g.Snapshot); err != nil {
			return fmt.Errorf("%w: %w", err, ErrCorrupt)
		}
	}
	return nil
}

// checkExists returns an error if the file of meta is missing or has another size.
func (d *snapshotDir) checkExists(group uint64, meta SnapshotMeta) error {
	path := d.snapshotPath(group, meta.Index, meta.Checksum)
	info, err := d.fs.Stat(path)
	switch {
	case oserror.IsNotExist(err):
		return fmt.Errorf("snapshot %s is missing", path)
	case err != nil:
		return fmt.Errorf("snapshot: %w", err)
	case uint64(info.Size()) != meta.SizeBytes:
		return fmt.Errorf("snapshot %s has %d bytes instead of %d", path, info.Size(), meta.SizeBytes)
	}
	return nil
}

// removeReplaced deletes the files of a group up to an index, except the one that a Write has just
// named, and its cache. Open readers can finish.
func (d *snapshotDir) removeReplaced(group, upTo uint64, named string) {
	names, err := d.fs.List(d.dir)
	if err != nil {
		d.log.Warn().Err(err).Msg("unused snapshots not removed")
	}
	for _, name := range names {
		var of, index, checksum uint64
		path := d.fs.PathJoin(d.dir, name)
		_, err := fmt.Sscanf(snapshotOfFile(name), "%x-%x-%x"+snapshotSuffix, &of, &index, &checksum)
		if err == nil && of == group && index <= upTo && snapshotOfFile(path) != named {
			d.removeFile(path)
		}
	}
}

// removeFile deletes an unused file. If that fails, the next open of the store deletes
// the file.
func (d *snapshotDir) removeFile(path string) {
	if err := d.fs.Remove(path); err != nil && !oserror.IsNotExist(err) {
		d.log.Warn().Err(err).Str("file", path).Msg("unused snapshot not removed")
	}
}

// snapshotWriter writes to a failStopFS, whose errors name the operation and the file.
type snapshotWriter struct {
	snapshotDir  *snapshotDir
	group, index uint64
	tempPath     string
	file         vfs.File
	hash         *xxhash.Digest
	bytesWritten uint64
	writeBuffer  []byte
}

func (w *snapshotWriter) Write(p []byte) (int, error) {
	_, _ = w.hash.Write(p) // never fails
	w.bytesWritten += uint64(len(p))
	// File.Write may change its argument, and p belongs to the caller.
	w.writeBuffer = append(w.writeBuffer[:0], p...)
	return w.file.Write(w.writeBuffer)
}

func (w *snapshotWriter) Sum() (size, checksum uint64) { return w.bytesWritten, w.hash.Sum64() }

func (w *snapshotWriter) Close() error {
	if err := errors.Join(w.file.Sync(), w.file.Close()); err != nil {
		return fmt.Errorf("close snapshot %s: %w", w.tempPath, err)
	}
	// The same file may already exist, because two streams can transfer the same snapshot.
	d := w.snapshotDir
	if err := d.fs.Rename(w.tempPath, d.snapshotPath(w.group, w.index, w.hash.Sum64())); err != nil {
		return fmt.Errorf("rename snapshot: %w", err)
	}
	return syncDirectory(d.fs, d.dir)
}

func (w *snapshotWriter) Abort() {
	_ = w.file.Close() // the file is deleted anyway
	w.snapshotDir.removeFile(w.tempPath)
}

func (s *PebbleStore) OpenSnapshot(group uint64, meta SnapshotMeta) (io.ReadCloser, error) {
	path := s.snapshotDir.snapshotPath(group, meta.Index, meta.Checksum)
	f, err := s.failStopFS.Open(path, vfs.SequentialReadsOption)
	if oserror.IsNotExist(err) {
		if now := s.groupState(group).Snapshot; now.Index == meta.Index && now.Checksum == meta.Checksum {
			return nil, asCorruption(s.dataDir, fmt.Errorf("snapshot %s is missing: %w", path, ErrCorrupt))
		}
		return nil, fmt.Errorf("snapshot of group %d at %d was replaced: %w", group, meta.Index, ErrUnavailable)
	}
	if err != nil {
		return nil, err
	}
	damaged := asCorruption(s.dataDir, fmt.Errorf("the content of snapshot %s differs from its metadata: %w", path, ErrCorrupt))
	return &checkedReader{file: f, meta: meta, damagedError: damaged, hash: xxhash.New()}, nil
}

// checkedReader reads a snapshot file and checks its size and checksum at the end.
type checkedReader struct {
	file         io.ReadCloser
	meta         SnapshotMeta
	damagedError error // returned if the file is damaged
	hash         *xxhash.Digest
	bytesRead    uint64
}

func (r *checkedReader) Read(p []byte) (int, error) {
	n, err := r.file.Read(p)
	_, _ = r.hash.Write(p[:n]) // never fails
	r.bytesRead += uint64(n)
	if r.bytesRead > r.meta.SizeBytes || err == io.EOF && (r.bytesRead != r.meta.SizeBytes || r.hash.Sum64() != r.meta.Checksum) {
		return n, r.damagedError
	}
	return n, err
}

func (r *checkedReader) Close() error { return r.file.Close() }
