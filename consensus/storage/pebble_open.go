package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"

	cockroacherrors "github.com/cockroachdb/errors"
	"github.com/cockroachdb/errors/oserror"
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"

	"lockd/internal/platform"
)

// Pebble's settings suit a raft log: each entry is written once, soon deleted after a
// snapshot, and rarely read.
const (
	// memTableBytes is also the approximate size of a WAL. A busy store has two memtables
	// in memory, because Pebble keeps the flushed one for reuse.
	memTableBytes    = 8 << 20
	minMemTableBytes = 1 << 20
	// maxMemTables is the number of memtables at which Pebble stalls writes until one is
	// flushed.
	maxMemTables = 4
	// cacheBytes is small, because few entries are read back.
	cacheBytes = 8 << 20
	// l0Compaction and l0StopWrites allow many tables in L0. Reads stay cheap, because
	// the entries of a group are next to each other, and most entries are deleted before
	// a compaction would pay off.
	l0Compaction = 32
	l0StopWrites = 1000
)

// The data directory contains these directories and this file beside Pebble's own files.
const (
	// walDirName contains only WALs, so that an fsync error there is known to concern a
	// WAL.
	walDirName       = "wal"
	snapshotsDirName = "snapshots"
	dirLockName      = "LOCK" // an empty file, locked while a process uses the directory
)

// OpenPebble opens the store in cfg.Dir, or creates it. It returns ErrCorrupt if the data
// are damaged or acknowledged writes are missing.
func OpenPebble(cfg PebbleConfig) (*PebbleStore, error) {
	cfg.Dir = cfg.FS.PathJoin(cfg.Dir) // cleaned, because failStopFS compares paths
	in := func(name string) string { return cfg.FS.PathJoin(cfg.Dir, name) }
	reportedPaths := []string{in(walDirName), in(snapshotsDirName), in(lastSyncedFileName), in(peerCommitsFileName)}
	s := &PebbleStore{
		failStopFS: newFailStopFS(cfg.FS, reportedPaths...),
		dataDir:    cfg.Dir,
		groups:     make(map[uint64]GroupState), stagedGroups: make(map[uint64]GroupState),
	}
	if err := makeDurableDir(cfg.FS, cfg.Dir); err != nil {
		return nil, fmt.Errorf("data directory %s: %w", cfg.Dir, err)
	}
	if err := s.lockDataDir(cfg); err != nil {
		return nil, err
	}
	s.stopStallWatch = s.watchForStalls(cfg)
	// Pebble flushes in the background even during Open, and such a flush can fail.
	open := func() error {
		if err := s.openAndVerify(cfg); err != nil {
			return errors.Join(err, s.closeOpenFiles())
		}
		return nil
	}
	if err := s.failStopFS.runUntilFailure(open); err != nil {
		s.stopStallWatch()
		err = errors.Join(asCorruption(cfg.Dir, err), s.dataDirLock.Close())
		if errors.Is(err, ErrCorrupt) {
			return nil, err
		}
		return nil, fmt.Errorf("open data directory %s: %w", cfg.Dir, withOwnerAdvice(err))
	}
	return s, nil
}

// lockDataDir locks the data directory. The store does not use Pebble's lock,
// because it must release the lock even if Pebble cannot be closed.
func (s *PebbleStore) lockDataDir(cfg PebbleConfig) error {
	lock, err := cfg.FS.Lock(cfg.FS.PathJoin(cfg.Dir, dirLockName))
	if err == nil {
		s.dataDirLock = lock
		return nil
	}
	// A lock that another process holds can cause EACCES too, but only open reports it with a path.
	_, isFromOpen := errors.AsType[*os.PathError](err)
	switch {
	case isFromOpen && errors.Is(err, os.ErrPermission):
		return fmt.Errorf("data directory %s: %w", cfg.Dir, withOwnerAdvice(err))
	// vfs.Default reports a lock of the same process only by this text.
	case platform.IsLockedByOther(err), err.Error() == "lock held by current process":
		return fmt.Errorf("data directory %s %w", cfg.Dir, ErrInUse)
	default:
		return fmt.Errorf("lock data directory %s: %w", cfg.Dir, err)
	}
}

// ErrInUse means that another store has locked the data directory.
var ErrInUse = errors.New("is in use by another lockd")

// withOwnerAdvice says what to do about a file that this process may not open. It returns other errors unchanged.
func withOwnerAdvice(err error) error {
	if !errors.Is(err, os.ErrPermission) {
		return err
	}
	return fmt.Errorf("%w; all files in the directory must belong to the user that runs lockd", err)
}

// makeDurableDir creates dir and its parents so that they survive a power loss. Pebble
// only syncs directories that it has created itself.
func makeDurableDir(fs vfs.FS, dir string) error {
	_, err := fs.Stat(dir)
	if !oserror.IsNotExist(err) {
		return err
	}
	parent := fs.PathDir(dir)
	if parent != dir {
		if err := makeDurableDir(fs, parent); err != nil {
			return err
		}
	}
	if err := fs.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("make directory: %w", err)
	}
	return syncDirectory(fs, parent)
}

func (s *PebbleStore) openAndVerify(cfg PebbleConfig) (err error) {
	wal, err := newestWAL(s.failStopFS, s.failStopFS.PathJoin(cfg.Dir, walDirName))
	if err != nil {
		return err
	}
	verified, err := verifyReadOnly(cfg, s.failStopFS, wal)
	if err != nil {
		return err
	}
	if err := s.failStopFS.fatalError(); err != nil {
		return err // a read has stalled, and Pebble's first write would block forever
	}
	if s.db, err = openPebbleDB(cfg, s.failStopFS); err != nil {
		return fmt.Errorf("%w%s", err, errorDetails(err))
	}
	defer func() {
		if err == nil {
			return
		}
		if s.failStopFS.fatalError() != nil {
			s.failStopFS.releaseBlocked() // else Pebble would go on reading a damaged table, without a pause
		}
		err = errors.Join(err, s.db.Close())
		for _, f := range []vfs.File{s.lastSyncedFile, s.peerCommitsFile} {
			if f != nil {
				err = errors.Join(err, f.Close())
			}
		}
	}()
	if err := s.checkFormat(cfg); err != nil {
		return err
	}
	if err := s.adoptGroups(verified); err != nil {
		return err
	}
	if err := s.checkLastSynced(wal); err != nil {
		return err
	}
	s.snapshotDir, err = openSnapshotDir(cfg, s.failStopFS, s.groups)
	if err != nil {
		return err
	}
	s.batch = s.db.NewBatch()
	return s.failStopFS.reportFailureTo(cfg.OnFatal)
}

// errorDetails returns details that Pebble omits from the text of an error, such as the
// name of the WAL that it was replaying.
func errorDetails(err error) string {
	if d := cockroacherrors.FlattenDetails(err); d != "" {
		return " (" + d + ")"
	}
	return ""
}

func newestWAL(fs vfs.FS, dir string) (string, error) {
	names, err := fs.List(dir)
	if err != nil && !oserror.IsNotExist(err) {
		return "", err
	}
	var newest string
	for _, name := range names {
		// Numbers have at least six digits, so a longer name has a higher number.
		if strings.HasSuffix(name, ".log") && (len(name) > len(newest) || len(name) == len(newest) && name > newest) {
			newest = name
		}
	}
	return fs.PathJoin(dir, newest), nil
}

// loadCommits reads the number of the last commit in the store, and the two commit files. It
// returns the number of the last commit that was acknowledged.
func (s *PebbleStore) loadCommits() (acknowledged uint64, err error) {
	synced, syncedErr := readCommitFile(s.failStopFS, s.dataDir, lastSyncedFileName)
	peers, peersErr := readCommitFile(s.failStopFS, s.dataDir, peerCommitsFileName)
	if err := errors.Join(syncedErr, peersErr); err != nil {
		return 0, err
	}
	acknowledged, s.peerCommits = decodeLastSynced(synced), decodePeerCommits(peers)
	value, err := s.readValue([]byte{spaceCommit})
	if err != nil || value == nil {
		return acknowledged, err
	}
	if len(value) != 8 {
		return 0, fmt.Errorf("commit number %x: %w", value, ErrCorrupt)
	}
	s.commitNumber = binary.BigEndian.Uint64(value)
	return acknowledged, nil
}

// checkLastSynced returns ErrCorrupt if the last commit in the store is older than the
// last one that was acknowledged.
func (s *PebbleStore) checkLastSynced(wal string) (err error) {
	acknowledged, err := s.loadCommits()
	if err != nil {
		return err
	}
	if err := s.checkAcknowledged(acknowledged, wal); err != nil {
		return err
	}
	if s.lastSyncedFile, err = s.failStopFS.OpenReadWrite(s.failStopFS.PathJoin(s.dataDir, lastSyncedFileName), "lockd-last-synced"); err != nil {
		return err
	}
	if s.peerCommitsFile, err = s.failStopFS.OpenReadWrite(s.failStopFS.PathJoin(s.dataDir, peerCommitsFileName), "lockd-peers"); err != nil {
		return err
	}
	s.lastSyncedCommit.Store(s.commitNumber)
	return writeCommitFile(s.lastSyncedFile, binary.BigEndian.AppendUint64(nil, s.commitNumber))
}

// openPebbleDB opens Pebble. It opens Pebble twice if the current WAL was started in an
// older format, as in a new store or after an upgrade of Pebble.
func openPebbleDB(cfg PebbleConfig, fs *failStopFS) (*pebble.DB, error) {
	before, err := pebble.Peek(cfg.Dir, fs)
	if err != nil {
		return nil, err
	}
	db, err := pebble.Open(cfg.Dir, pebbleOptions(cfg, fs))
	if err != nil || before.Exists && before.FormatMajorVersion >= pebbleFormat {
		return db, err
	}
	if err := db.Close(); err != nil {
		return nil, err
	}
	return pebble.Open(cfg.Dir, pebbleOptions(cfg, fs))
}

func pebbleOptions(cfg PebbleConfig, fs *failStopFS) *pebble.Options {
	o := &pebble.Options{
		FS:                          walFS{failStopFS: fs, walDir: fs.PathJoin(cfg.Dir, walDirName)},
		WALDir:                      pebble.MakeStoreRelativePath(fs, walDirName), // relative, so that the data directory can be moved
		Logger:                      pebbleLogger{cfg.Logger, fs},
		FormatMajorVersion:          pebbleFormat,
		CacheSize:                   cacheBytes,
		MemTableSize:                cfg.memTableSize(),
		MemTableStopWritesThreshold: maxMemTables,
		L0CompactionThreshold:       l0Compaction,
		L0StopWritesThreshold:       l0StopWrites,
		MaxOpenFiles:                cfg.MaxOpenFiles,
		EventListener: &pebble.EventListener{
			BackgroundError: func(err error) {
				fs.failPermanently(asCorruption(cfg.Dir, fmt.Errorf("storage: background work in %s: %w", cfg.Dir, err)))
			},
			DataCorruption: func(info pebble.DataCorruptionInfo) {
				fs.failPermanently(&corruptionError{cfg.Dir, fmt.Errorf("%s: %w", info.Path, info.Details)})
			},
		},
	}
	o.Experimental.CompactionScheduler = new(compactionScheduler)
	o.ApplyCompressionSettings(func() pebble.DBCompressionSettings { return pebble.DBCompressionNone })
	return o
}

func (cfg PebbleConfig) memTableSize() uint64 {
	if cfg.MemoryBytes == 0 {
		return memTableBytes
	}
	return uint64(min(max(cfg.MemoryBytes/maxMemTables, minMemTableBytes), memTableBytes))
}

// pebbleLogger passes Pebble's messages to the log, and fatal errors to the failStopFS.
type pebbleLogger struct {
	log        zerolog.Logger
	failStopFS *failStopFS
}

func (l pebbleLogger) Infof(format string, args ...any) {
	l.log.Debug().Msgf(format, args...)
}

func (l pebbleLogger) Errorf(format string, args ...any) {
	l.log.Error().Msgf(format, args...)
}

// Fatalf is called by Pebble when it cannot continue. Some callers expect that Fatalf
// ends the process. The process exits a moment later, and until then failStopFS keeps the
// disk unchanged.
func (l pebbleLogger) Fatalf(format string, args ...any) {
	l.failStopFS.failPermanently(fmt.Errorf("storage: "+format, args...))
}

// loadGroups reads the state of all groups and checks that their logs have no holes.
func (s *PebbleStore) loadGroups() error {
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: []byte{spaceGroup}, UpperBound: []byte{spaceGroup + 1}})
	if err != nil {
		return err
	}
	for valid := it.First(); valid; valid = it.Next() {
		if err := s.loadRecord(it); err != nil {
			return errors.Join(err, it.Close())
		}
	}
	if err := it.Close(); err != nil {
		return err
	}
	for _, g := range s.groups {
		if err := g.checkInvariants(); err != nil {
			return fmt.Errorf("%w: %w", err, ErrCorrupt)
		}
	}
	return nil
}

// loadRecord adds the current record of the iterator to its group.
func (s *PebbleStore) loadRecord(it *pebble.Iterator) error {
	key, err := decodeGroupKey(it.Key())
	if err != nil {
		return err
	}
	value, err := it.ValueAndErr()
	if err != nil {
		return err
	}
	g := s.groupState(key.Group)
	switch key.Kind {
	case kindHardState:
		if err := g.HardState.Unmarshal(value); err != nil {
			return fmt.Errorf("hard state of group %d: %w: %w", key.Group, err, ErrCorrupt)
		}
	case kindSnapshot:
		g.Snapshot, err = decodeSnapshotMeta(value)
	case kindCompacted:
		var e EntryID
		e, err = decodeEntryID(value)
		g.FirstIndex, g.LastIndex, g.PreviousTerm = e.Index+1, e.Index, e.Term
	case kindTombstone:
		g.TombstoneEntry, err = decodeEntryID(value)
	case kindEntry:
		if key.Index != g.LastIndex+1 {
			return fmt.Errorf("group %d: entry %d follows entry %d: %w", key.Group, key.Index, g.LastIndex, ErrCorrupt)
		}
		g.LastIndex++
	}
	if err != nil {
		return fmt.Errorf("group %d: %w", key.Group, err)
	}
	s.groups[key.Group] = g
	return nil
}

// ReadOnlyStore is the store of a node that does not run. It may lack acknowledged writes at its
// end.
type ReadOnlyStore struct {
	Reader
	LastCommit uint64 // number of the last commit in the store
	// LastSyncedCommit is the number of the last commit that was acknowledged, as far as the data
	// directory tells. It is greater than LastCommit if the store is damaged.
	LastSyncedCommit uint64
	PeerCommits      map[uint64]StoreCommitID // as in Store
}

// OpenReadOnly opens the data directory of a node that does not run, and changes nothing in
// it. Unlike OpenPebble, it accepts data that lack acknowledged writes at their end: another
// node may have these.
func OpenReadOnly(cfg PebbleConfig) (*ReadOnlyStore, error) {
	cfg.Dir = cfg.FS.PathJoin(cfg.Dir)
	s := &PebbleStore{failStopFS: newFailStopFS(cfg.FS), dataDir: cfg.Dir, groups: make(map[uint64]GroupState)}
	// Only a store has this file, and to lock a missing one would create it.
	if _, err := cfg.FS.Stat(cfg.FS.PathJoin(cfg.Dir, dirLockName)); oserror.IsNotExist(err) {
		return nil, fmt.Errorf("%s is not the data directory of a node", cfg.Dir)
	}
	err := s.lockDataDir(cfg)
	if errors.Is(err, syscall.EROFS) {
		s.dataDirLock, err = io.NopCloser(nil), nil // no process can write to a read-only file system
	}
	if err != nil {
		return nil, err
	}
	acknowledged, err := s.openForReading(cfg)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("read data directory %s: %w", cfg.Dir, err), s.dataDirLock.Close())
	}
	return &ReadOnlyStore{Reader: readOnlyStore{s}, LastCommit: s.commitNumber, LastSyncedCommit: acknowledged, PeerCommits: s.peerCommits}, nil
}

// openForReading also returns the number of the last commit that was acknowledged.
func (s *PebbleStore) openForReading(cfg PebbleConfig) (acknowledged uint64, err error) {
	options := pebbleOptions(cfg, s.failStopFS)
	options.ReadOnly = true
	if s.db, err = pebble.Open(cfg.Dir, options); err != nil {
		return 0, fmt.Errorf("%w%s", err, errorDetails(err))
	}
	if err := s.checkFormat(cfg); err != nil { // first, because the records of a newer format would look damaged
		return 0, errors.Join(err, s.db.Close())
	}
	acknowledged, commitsErr := s.loadCommits()
	if err := errors.Join(s.loadGroups(), commitsErr); err != nil {
		return 0, errors.Join(err, s.db.Close())
	}
	s.snapshotDir = &snapshotDir{fs: s.failStopFS, dir: s.failStopFS.PathJoin(cfg.Dir, snapshotsDirName), log: cfg.Logger}
	return acknowledged, nil
}

// readOnlyStore is a store without the files that only a writer opens.
type readOnlyStore struct{ *PebbleStore }

// Close releases the data directory.
func (s readOnlyStore) Close() error { return errors.Join(s.db.Close(), s.dataDirLock.Close()) }

// pebbleFormat is the format in which Pebble writes. It is deliberately not the newest
// one: after an upgrade, a node must be able to return to a version of lockd with an
// older Pebble. A newer pebbleFormat needs a new DataFormat.
const pebbleFormat = pebble.FormatValueSeparation

const formatKey = "format"

// DataFormat tells which versions of lockd can read the data of a store. All versions can
// read this record.
type DataFormat struct {
	FormatNumber uint64 `json:"format"`  // 0: not set yet
	SetByVersion string `json:"version"` // the version of lockd that set it
}

// LoadDataFormat returns the format of the data, or the zero value if none was set.
func LoadDataFormat(s Store) (f DataFormat, err error) {
	_, err = LoadRecord(s, formatKey, &f)
	return f, err
}

// SetDataFormat stores a new format. Call it before any data are written in that format.
func SetDataFormat(s Store, f DataFormat) error { return SaveRecord(s, formatKey, f) }

// checkFormat refuses data in a format that this version of lockd cannot read.
func (s *PebbleStore) checkFormat(cfg PebbleConfig) error {
	f, err := LoadDataFormat(s)
	switch {
	case err != nil:
		return err
	case f.FormatNumber > cfg.NewestFormat:
		return fmt.Errorf("lockd %s has raised the data to format %d, and this version reads formats up to %d: start lockd %s, or a newer one, on it", f.SetByVersion, f.FormatNumber, cfg.NewestFormat, f.SetByVersion)
	}
	return nil
}

// corruptionError is the ErrCorrupt of a data directory. Its text tells the operator how
// to recover.
type corruptionError struct {
	dir   string
	cause error
}

func (c *corruptionError) Error() string {
	return fmt.Sprintf("data directory %s: %v; this node's data cannot be trusted: stop it, move %s aside, "+
		"and let the node join again under a new name (a new raft id)", c.dir, c.cause, c.dir)
}

func (c *corruptionError) Unwrap() []error { return []error{ErrCorrupt, c.cause} }

// asCorruption turns err into a corruptionError of dir if this package or Pebble reports
// corruption. Other errors are returned unchanged.
func asCorruption(dir string, err error) error {
	if err == nil || !errors.Is(err, ErrCorrupt) && !pebble.IsCorruptionError(err) {
		return err
	}
	if known, ok := errors.AsType[*corruptionError](err); ok {
		return known
	}
	return &corruptionError{dir: dir, cause: err}
}
