package storage

import (
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/errors/oserror"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// The data directory has two small files outside of Pebble. They are not synced while the store
// runs, so an update costs only a write into the page cache. They survive the end of the process,
// but after a power loss they may be outdated or unreadable. Each begins with its content and the
// checksum of it.
const (
	// lastSyncedFileName names the file with the number of the last synced commit. Each commit
	// contains its number, so a store has lost acknowledged writes if its last commit has a
	// lower number.
	//
	// Pebble v2.1.7 alone often treats such a loss as a torn tail of the WAL and opens the
	// store. One flipped bit can remove two thirds of a WAL of large batches, and any flipped
	// bit in the last 32 KiB removes the end of the WAL. Pebble does not notice a missing WAL
	// either.
	lastSyncedFileName = "acknowledged"
	// peerCommitsFileName names the file with the last known commits of other nodes' stores.
	peerCommitsFileName = "peers"
)

// readCommitFile returns the bytes of a file, nil if it does not exist.
func readCommitFile(fs vfs.FS, dir, name string) ([]byte, error) {
	f, err := fs.Open(fs.PathJoin(dir, name))
	if oserror.IsNotExist(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(f)
	return b, errors.Join(err, f.Close())
}

// writeCommitFile replaces the content of a file. The file belongs to a failStopFS, so an
// error is final and names the file.
func writeCommitFile(f vfs.File, content []byte) error {
	_, err := f.WriteAt(binary.BigEndian.AppendUint64(content, xxhash.Sum64(content)), 0)
	return err
}

// hasContent reports whether b begins with n undamaged bytes of content.
func hasContent(b []byte, n uint64) bool {
	return uint64(len(b)) >= n+8 && binary.BigEndian.Uint64(b[n:]) == xxhash.Sum64(b[:n])
}

// decodeLastSynced returns 0 if the file is unreadable.
func decodeLastSynced(b []byte) uint64 {
	if !hasContent(b, 8) {
		return 0
	}
	return binary.BigEndian.Uint64(b)
}

// StoreCommitID identifies a commit of a node's store. Boot is the random number of the
// process that made the commit; it distinguishes commits of two copies of a store, which
// use the same numbers.
type StoreCommitID struct {
	CommitNumber, Boot uint64
}

const peerRecordLen = 3 * 8

func encodePeerCommits(commits map[uint64]StoreCommitID) []byte {
	b := binary.BigEndian.AppendUint64(nil, uint64(len(commits)))
	for _, node := range slices.Sorted(maps.Keys(commits)) {
		b = binary.BigEndian.AppendUint64(b, node)
		b = binary.BigEndian.AppendUint64(b, commits[node].CommitNumber)
		b = binary.BigEndian.AppendUint64(b, commits[node].Boot)
	}
	return b
}

// decodePeerCommits returns an empty map if the file is unreadable.
func decodePeerCommits(b []byte) map[uint64]StoreCommitID {
	commits := make(map[uint64]StoreCommitID)
	if len(b) < 8 {
		return commits
	}
	n := binary.BigEndian.Uint64(b)
	if n > uint64(len(b))/peerRecordLen || !hasContent(b, 8+n*peerRecordLen) {
		return commits
	}
	for r := range slices.Chunk(b[8:8+n*peerRecordLen], peerRecordLen) {
		commits[binary.BigEndian.Uint64(r)] = StoreCommitID{CommitNumber: binary.BigEndian.Uint64(r[8:]), Boot: binary.BigEndian.Uint64(r[16:])}
	}
	return commits
}
