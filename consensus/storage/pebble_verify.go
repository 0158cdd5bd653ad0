package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
)

// verifiedGroups are the groups of a store as of a commit.
type verifiedGroups struct {
	commitNumber uint64 // 0: the store is new
	groups       map[uint64]GroupState
}

// verifyReadOnly checks the data before Pebble may change them. wal is the newest WAL.
//
// Pebble takes a damaged record for the end of its manifest or WAL. A writable Pebble then deletes the tables that the
// rest of the manifest names, and the WAL that it has replayed in part. These may be the last copy of the data.
func verifyReadOnly(cfg PebbleConfig, fs *failStopFS, wal string) (verified verifiedGroups, _ error) {
	if isUsed, err := hasStoredData(fs, cfg.Dir); err != nil || !isUsed {
		return verified, err // only a writable Pebble can complete a store whose creation was interrupted
	}
	found, err := pebble.Peek(cfg.Dir, fs)
	if err != nil {
		return verified, err
	}
	if !found.Exists {
		return verified, fmt.Errorf("%w: no marker file names the manifest", ErrCorrupt)
	}
	// A read-only Pebble fails without this directory, whether or not commits are missing.
	if err := makeDurableDir(fs, fs.PathJoin(cfg.Dir, walDirName)); err != nil {
		return verified, err
	}
	s := &PebbleStore{failStopFS: fs, dataDir: cfg.Dir, groups: make(map[uint64]GroupState)}
	acknowledged, err := s.openForReading(cfg)
	if err != nil {
		return verified, err
	}
	if err = s.checkAcknowledged(acknowledged, wal); err == nil {
		err = s.snapshotDir.checkAllExist(s.groups)
	}
	return verifiedGroups{s.commitNumber, s.groups}, errors.Join(err, s.db.Close())
}

// adoptGroups spares the start a second pass over all entries, if the store has the commit that was verified.
func (s *PebbleStore) adoptGroups(verified verifiedGroups) error {
	commit, err := s.readValue([]byte{spaceCommit})
	if err != nil {
		return err
	}
	if !bytes.Equal(commit, binary.BigEndian.AppendUint64(nil, verified.commitNumber)) {
		return s.loadGroups()
	}
	s.groups = verified.groups
	return nil
}

// hasStoredData reports whether a directory has a table, or has acknowledged a commit.
func hasStoredData(fs *failStopFS, dir string) (bool, error) {
	synced, err := readCommitFile(fs, dir, lastSyncedFileName)
	if err != nil {
		return false, err
	}
	names, err := fs.List(dir)
	if err != nil {
		return false, err
	}
	isTable := func(name string) bool { return strings.HasSuffix(name, ".sst") }
	return decodeLastSynced(synced) > 0 || slices.ContainsFunc(names, isTable), nil
}

// checkAcknowledged returns ErrCorrupt if the store ends before an acknowledged commit.
func (s *PebbleStore) checkAcknowledged(acknowledged uint64, wal string) error {
	if acknowledged > s.commitNumber {
		return fmt.Errorf("%w: %s (or the manifest): the last %d commits that were acknowledged are not there",
			ErrCorrupt, wal, acknowledged-s.commitNumber)
	}
	return nil
}
