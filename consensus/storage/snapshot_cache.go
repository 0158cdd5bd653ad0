package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/errors/oserror"
)

// A snapshot can have a cache: bytes that are worth keeping across a restart, but that no replica needs. It is a file
// beside the snapshot's, and not a record, because Pebble takes a damaged record for a damaged store. The file has the
// content and then a checksum, which also covers the file's name. So it fits no other snapshot, even if it is renamed.

const (
	cacheSuffix        = ".cache"
	cacheChecksumBytes = 8
	// MaxSnapshotCacheBytes keeps a file with a wrong size from filling the memory.
	MaxSnapshotCacheBytes = 32 << 20
)

// snapshotOfFile returns the path of the snapshot to which a snapshot's file or its cache belongs.
func snapshotOfFile(path string) string { return strings.TrimSuffix(path, cacheSuffix) }

func (d *snapshotDir) cachePath(group uint64, meta SnapshotMeta) string {
	return d.snapshotPath(group, meta.Index, meta.Checksum) + cacheSuffix
}

func (d *snapshotDir) cacheChecksum(path string, cache []byte) uint64 {
	return xxhash.Sum64(binary.BigEndian.AppendUint64([]byte(d.fs.PathBase(path)), xxhash.Sum64(cache)))
}

// SetSnapshotCache implements Store. It needs no temporary file, because the checksum exposes an interrupted write.
func (s *PebbleStore) SetSnapshotCache(group uint64, meta SnapshotMeta, cache []byte) error {
	d := s.snapshotDir
	path := d.cachePath(group, meta)
	f, err := d.fs.Create(path, "lockd-snapshot")
	if err != nil {
		return err
	}
	content := append(make([]byte, 0, len(cache)+cacheChecksumBytes), cache...) // File.Write may change its argument
	if _, err := f.Write(binary.BigEndian.AppendUint64(content, d.cacheChecksum(path, cache))); err != nil {
		return errors.Join(err, f.Close())
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return err
	}
	return syncDirectory(d.fs, d.dir)
}

// SnapshotCache implements Store.
func (s *PebbleStore) SnapshotCache(group uint64, meta SnapshotMeta) (_ []byte, err error) {
	d := s.snapshotDir
	path := d.cachePath(group, meta)
	f, err := d.fs.Open(path)
	if oserror.IsNotExist(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	size := info.Size() - cacheChecksumBytes
	if size < 0 || size > MaxSnapshotCacheBytes {
		return nil, fmt.Errorf("%s has the impossible size of %d bytes", path, info.Size())
	}
	content := make([]byte, info.Size())
	if _, err := io.ReadFull(f, content); err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	if binary.BigEndian.Uint64(content[size:]) != d.cacheChecksum(path, content[:size]) {
		return nil, fmt.Errorf("%s has a wrong checksum", path)
	}
	return content[:size], nil
}
