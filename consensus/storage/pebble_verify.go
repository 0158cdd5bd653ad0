package storage

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
)

// verifyReadOnly checks the data before Pebble may change them. wal is the newest WAL.
//
// Pebble takes a damaged record for the end of its manifest or WAL. A writable Pebble then deletes the tables that the
// rest of the manifest names, and the WAL that it has replayed in part. These may be the last copy of the data.
func verifyReadOnly(cfg PebbleConfig, fs *failStopFS, wal string) error {
	if isUsed, err := hasStoredData(fs, cfg.Dir); err != nil || !isUsed {
		return err // only a writable Pebble can complete a store whose creation was interrupted
	}
	found, err := pebble.Peek(cfg.Dir, fs)
	if err != nil {
		return err
	}
	if !found.Exists {
		return fmt.Errorf("%w: no marker file names the manifest", ErrCorrupt)
	}
	// A read-only Pebble fails without this directory, whether or not commits are missing.
	if err := makeDurableDir(fs, fs.PathJoin(cfg.Dir, walDirName)); err != nil {
		return err
	}
	s := &PebbleStore{failStopFS: fs, dataDir: cfg.Dir, groups: make(map[uint64]GroupState)}
	acknowledged, err := s.openForReading(cfg)
	if err != nil {
		return err
	}
	if err = s.checkAcknowledged(acknowledged, wal); err == nil {
		err = s.snapshotDir.checkAllExist(s.groups)
	}
	return errors.Join(err, s.db.Close())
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
