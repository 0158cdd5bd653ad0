package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// ErrDataLost means that a store could not be opened again with all that it has acknowledged.
var ErrDataLost = errors.New("the data directory was deleted, moved or replaced while this node ran")

// FileChecker is implemented by a Store whose files others can take away.
type FileChecker interface {
	// CheckFiles returns ErrDataLost while a file that an earlier call has found is missing or was replaced, although
	// the store needs it. Any other error means that this is unknown. It may wait for the disk, and must not be called
	// concurrently.
	CheckFiles() error
}

// fileCheck is the state of CheckFiles.
//
// Writes and fsyncs to a deleted file succeed, so a store notices nothing until it creates the next one, which takes
// days on a quiet node. The check therefore compares listings of the directory. The store announces each of its own
// removals beforehand, so a file that has vanished without an announcement was taken by somebody else.
type fileCheck struct {
	known map[string]bool // the paths that must exist
	// anchor is nil until the first check.
	anchor atomic.Pointer[directoryAnchor]

	mu      sync.Mutex
	removed map[string]bool // by the store
}

// directoryAnchor identifies the file lastSyncedFileName, and so tells the directory from a copy with the same names.
// The store keeps that file open, so no other one can get its inode.
type directoryAnchor struct {
	path string
	info os.FileInfo
}

// check returns ErrDataLost if the path of the data directory leads to other files than at first.
func (a *directoryAnchor) check() error {
	info, err := os.Stat(a.path)
	if isGone(err) {
		return fmt.Errorf("%w: %s is missing", ErrDataLost, a.path)
	}
	if err == nil && !os.SameFile(a.info, info) {
		return fmt.Errorf("%w: %s is another file now", ErrDataLost, a.path)
	}
	return err
}

// announceRemoval must be called before the store removes or renames a file, with its cleaned path.
func (c *fileCheck) announceRemoval(path string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.removed == nil {
		c.removed = make(map[string]bool)
	}
	c.removed[path] = true
}

// findMissing returns the known files that a new listing lacks, in order. They stay known, so the loss ends only if
// they return or become obsolete.
func (c *fileCheck) findMissing(
	list func() (map[string]bool, error), isObsolete func(path string) bool,
) (missing []string, _ error) {
	c.mu.Lock()
	removedEarlier := maps.Clone(c.removed)
	c.mu.Unlock()
	listed, err := list()
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for path := range c.known {
		if !listed[path] && !c.removed[path] && !isObsolete(path) {
			missing = append(missing, path)
		}
	}
	// A later announcement may be of a file that is newer than the listing, and that the next one still finds.
	maps.DeleteFunc(c.removed, func(path string, _ bool) bool { return removedEarlier[path] && !listed[path] })
	c.known = listed
	for _, path := range missing {
		c.known[path] = true
	}
	slices.Sort(missing)
	return missing, nil
}

var _ FileChecker = (*PebbleStore)(nil)

// CheckFiles implements FileChecker.
func (s *PebbleStore) CheckFiles() error {
	if err := s.checkSameDirectory(); err != nil {
		return err
	}
	missing, err := s.failStopFS.fileCheck.findMissing(s.listDataFiles, s.isObsolete)
	if len(missing) > 0 {
		return fmt.Errorf("%w: %s is missing", ErrDataLost, missing[0])
	}
	return err
}

// checkSameDirectory checks the directoryAnchor, which its first call sets.
func (s *PebbleStore) checkSameDirectory() error {
	if vfs.Root(s.failStopFS) != vfs.Default {
		return nil // only the files of the operating system have an identity
	}
	c := &s.failStopFS.fileCheck
	if c.anchor.Load() == nil {
		path := s.failStopFS.PathJoin(s.dataDir, lastSyncedFileName)
		info, err := os.Stat(path)
		if isGone(err) {
			return fmt.Errorf("%w: %s is missing", ErrDataLost, path)
		}
		if err != nil {
			return err
		}
		c.anchor.Store(&directoryAnchor{path, info})
	}
	return c.anchor.Load().check()
}

// directoryRetryPause is the time between two attempts of inOwnDirectory.
const directoryRetryPause = 100 * time.Millisecond

// inOwnDirectory runs an operation that gives a file its name. While the data directory is gone, it waits like a
// stalled disk, until PebbleConfig.StallLimit.
//
// An error would end a busy node within seconds, before anybody could take a backup. And a file that went into a copy
// or a bare mount point would be missing once the directory is back.
func (s *failStopFS) inOwnDirectory(op func() error) error {
	anchor := s.fileCheck.anchor.Load()
	if anchor == nil {
		return op()
	}
	for {
		if !errors.Is(anchor.check(), ErrDataLost) {
			if err := op(); !isGone(err) {
				return err
			}
		}
		select {
		case <-time.After(directoryRetryPause):
		case <-s.failedSignal:
			return ErrDataLost
		case <-s.released:
			return ErrDataLost
		}
	}
}

// isGone reports whether an error proves that a path leads nowhere. A lack of file descriptors, for one, does not.
func isGone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) || errors.Is(err, syscall.ESTALE)
}

// listDataFiles returns the paths of the files with data. The directory also has others, such as tokens, that an
// operator may remove.
func (s *PebbleStore) listDataFiles() (map[string]bool, error) {
	disk, paths := s.failStopFS, make(map[string]bool)
	for dir, isData := range map[string]func(name string) bool{
		s.dataDir:                            isPebbleFile,
		disk.PathJoin(s.dataDir, walDirName): func(name string) bool { return isNumbered(name, "", ".log") },
		s.snapshotDir.dir:                    func(name string) bool { return strings.HasSuffix(name, snapshotSuffix) },
	} {
		names, err := disk.List(dir)
		if isGone(err) {
			return nil, fmt.Errorf("%w: %s is missing", ErrDataLost, dir)
		}
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			if isData(name) {
				paths[disk.PathJoin(dir, name)] = true
			}
		}
	}
	return paths, nil
}

const manifestPrefix = "MANIFEST-"

func isPebbleFile(name string) bool {
	return isNumbered(name, "", ".sst") || isNumbered(name, manifestPrefix, "") || strings.HasPrefix(name, "marker.")
}

// isNumbered reports whether a name consists of a prefix, a number and a suffix.
func isNumbered(name, prefix, suffix string) bool {
	name, hasPrefix := strings.CutPrefix(name, prefix)
	number, hasSuffix := strings.CutSuffix(name, suffix)
	return hasPrefix && hasSuffix && number != "" && strings.Trim(number, "0123456789") == ""
}

// isObsolete reports whether a file is a snapshot that no group names, or a manifest that Pebble no longer writes. The
// store can be opened without those.
func (s *PebbleStore) isObsolete(path string) bool {
	if strings.HasPrefix(s.failStopFS.PathBase(path), manifestPrefix) {
		for f := range s.failStopFS.openFiles.Range {
			if f.(*failStopFile).name == path {
				return false
			}
		}
		return true
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	for id, g := range s.groups {
		if s.snapshotDir.snapshotPath(id, g.Snapshot.Index, g.Snapshot.Checksum) == path {
			return false
		}
	}
	return strings.HasSuffix(path, snapshotSuffix)
}
