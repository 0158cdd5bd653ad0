package sharding

import (
	"archive/zip"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"time"

	"lockd/api"
	"lockd/lease"
)

// An archive can unpack to a thousand times its size, so it is read twice. The first pass checks the limits and
// checksums of every file in constant memory. Only an archive that passes is decoded.
//
// Each limit is above what a cluster can contain. A snapshot has no fixed one: moves, restores into fewer groups and
// the first formats can all fill a group beyond lease.MaxGroupBytes. See RestoreOptions.MaxBackupBytes.
const (
	// maxBackupGroups leaves room for groups that are being replaced.
	maxBackupGroups = 2 * api.MaxGroups
	// maxDirectoryBytes bounds the list of files, in which a group takes about 60 bytes.
	maxDirectoryBytes = 1 << 20
	// spareOpenMoves is how many open moves all groups may have together, besides one each. A group takes part in one
	// move at a time (R23).
	spareOpenMoves = 256
	// maxManifestMillis is the longest time that fits into a time.Duration.
	maxManifestMillis = math.MaxInt64 / int64(time.Millisecond)
)

// backupArchive is an archive whose list of files has been read.
type backupArchive struct {
	files    map[string]*zip.File
	progress RestoreProgress
	// The current pass has the name step, and has unpacked doneBytes.
	step                  string
	doneBytes, totalBytes int64
}

// readBackup reads an archive and combines the states of all groups into one, whose
// counter is above all earlier tokens.
func readBackup(
	ctx context.Context, from io.ReaderAt, size int64, source counterSource, o RestoreOptions,
) (m backupManifest, all *lease.State, err error) {
	archive, err := openBackup(from, size, o)
	if err != nil {
		return m, nil, err
	}
	if m, err = archive.check(ctx); err != nil {
		return m, nil, err
	}
	archive.step, archive.doneBytes = "reading the backup", int64(archive.files[manifestName].UncompressedSize64)
	var groups []*lease.State
	for _, g := range m.Groups {
		if err := archive.readFile(ctx, groupEntryName(g), func(r io.Reader) error {
			state, err := lease.DecodeSnapshot(r)
			groups = append(groups, state)
			return err
		}); err != nil {
			return m, nil, err
		}
	}
	counter, err := source.restoredCounter(greatestCounter(groups), m.TakenAt)
	if err != nil {
		return m, nil, err
	}
	archive.progress.Report("merging the groups", 0, 0)
	all, err = lease.CombineBackups(groups, counter)
	return m, all, err
}

func openBackup(from io.ReaderAt, size int64, o RestoreOptions) (*backupArchive, error) {
	limited := &directoryReader{ReaderAt: from, remaining: maxDirectoryBytes}
	directory, err := zip.NewReader(limited, size)
	if err != nil {
		return nil, fmt.Errorf("not a backup, or an incomplete one: %w", err)
	}
	limited.remaining = math.MaxInt64
	a := &backupArchive{files: make(map[string]*zip.File), progress: o.progress()}
	limit := cmp.Or(o.MaxBackupBytes, math.MaxInt64)
	for _, f := range directory.File {
		// Package zip refuses a file that unpacks to more than it declares.
		if f.UncompressedSize64 > uint64(limit-a.totalBytes) {
			return nil, fmt.Errorf("the backup unpacks to more than %d MiB, which does not fit into the memory of "+
				"this machine", limit>>20)
		}
		a.totalBytes += int64(f.UncompressedSize64)
		a.files[f.Name] = f
	}
	return a, nil
}

// directoryReader limits how much package zip reads of the list of files, all of which it keeps in memory.
type directoryReader struct {
	io.ReaderAt
	remaining int64
}

// ReadAt implements io.ReaderAt.
func (r *directoryReader) ReadAt(b []byte, offset int64) (int, error) {
	if r.remaining -= int64(len(b)); r.remaining < 0 {
		return 0, fmt.Errorf("its list of files exceeds %d MiB", maxDirectoryBytes>>20)
	}
	return r.ReaderAt.ReadAt(b, offset)
}

// check is the first pass. It returns the manifest.
func (a *backupArchive) check(ctx context.Context) (m backupManifest, err error) {
	a.step = "checking the backup"
	if err := a.readFile(ctx, manifestName, checkManifest); err != nil {
		return m, err
	}
	a.doneBytes = 0
	if err := a.readFile(ctx, manifestName, func(r io.Reader) error {
		text := make([]byte, a.files[manifestName].UncompressedSize64) // confirmed by the read above
		if _, err := io.ReadFull(r, text); err != nil {
			return err
		}
		return json.Unmarshal(text, &m)
	}); err != nil {
		return m, err
	}
	if m.ArchiveFormat < backupFormat || m.ArchiveFormat > closedGroupFormat {
		return m, fmt.Errorf("the backup has format %d, and this version of lockd reads formats from %d to %d",
			m.ArchiveFormat, backupFormat, closedGroupFormat)
	}
	if err := m.checkNumbers(); err != nil {
		return m, fmt.Errorf("%s: %w", manifestName, err)
	}
	return m, a.checkSnapshots(ctx, m.Groups)
}

// checkNumbers refuses numbers that no cluster writes, because the restored cluster would inherit them.
func (m *backupManifest) checkNumbers() error {
	switch {
	case m.ClosedForMillis < 0 || m.ClosedForMillis > maxManifestMillis:
		return fmt.Errorf("closed_for_ms is out of range: %d", m.ClosedForMillis)
	case m.LongestTTLMillis < 0 || m.LongestTTLMillis > maxManifestMillis:
		return fmt.Errorf("longest_ttl_ms is out of range: %d", m.LongestTTLMillis)
	case m.Replicas < 0 || m.Replicas > api.MaxReplicas: // 0 if it is not recorded
		return fmt.Errorf("replicas is out of range: %d is not from 1 to %d", m.Replicas, api.MaxReplicas)
	case len(m.Groups) == 0:
		return errors.New("no group is listed")
	case len(m.Groups) > maxBackupGroups:
		return fmt.Errorf("%d groups exceed the limit of %d", len(m.Groups), maxBackupGroups)
	case len(slices.Compact(slices.Sorted(slices.Values(m.Groups)))) < len(m.Groups):
		return errors.New("a group is listed twice")
	}
	return nil
}

func (a *backupArchive) checkSnapshots(ctx context.Context, groups []uint64) error {
	openMoves, limit := 0, len(groups)+spareOpenMoves
	for _, g := range groups {
		if err := a.readFile(ctx, groupEntryName(g), func(r io.Reader) error {
			count, err := lease.VerifySnapshot(r)
			if openMoves += count; openMoves > limit {
				return fmt.Errorf("%d open moves exceed the limit of %d", openMoves, limit)
			}
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

// readFile passes a file of the archive to read. Package zip verifies the checksum when read reaches the end.
func (a *backupArchive) readFile(ctx context.Context, name string, read func(io.Reader) error) error {
	if a.files[name] == nil {
		return fmt.Errorf("not a backup, or an incomplete one: it has no file %s", name)
	}
	f, err := a.files[name].Open()
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	defer f.Close()
	if err := read(&archiveFile{ctx: ctx, content: f, archive: a}); err != nil {
		return cmp.Or(ctx.Err(), fmt.Errorf("%s: %w", name, err)) // an interrupted file is not corrupt
	}
	return nil
}

// archiveFile reports the progress of a pass, and fails when ctx is cancelled.
type archiveFile struct {
	ctx     context.Context
	content io.Reader
	archive *backupArchive
}

// Read implements io.Reader.
func (f *archiveFile) Read(b []byte) (int, error) {
	if err := f.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := f.content.Read(b)
	a := f.archive
	a.doneBytes += int64(n)
	a.progress.Report(a.step, a.doneBytes, a.totalBytes)
	return n, err
}
