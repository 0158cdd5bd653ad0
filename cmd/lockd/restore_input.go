package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"lockd/cmd/lockd/cli"
	"lockd/internal/platform"
)

// stdinPath stands for standard input in --from.
const stdinPath = "-"

// maxBackupBytes returns the size of an unpacked backup above which this machine cannot restore it, or 0 if its
// memory is unknown. A state can be smaller than its snapshot, because records share names, but not by half.
func maxBackupBytes() int64 {
	size, _ := systemMemory() // if the cgroup cannot be read, the machine's memory is still a bound
	return 2 * size
}

// backupName returns the source of --from for messages.
func (r *restoreOptions) backupName() string {
	if r.backupPath == stdinPath {
		return "standard input"
	}
	return r.backupPath
}

// openBackup opens the archive of --from. It copies a pipe to a file, because a zip archive is read from its end.
func (r *restoreOptions) openBackup(ctx context.Context, progress *cli.Progress) (*os.File, error) {
	input := os.Stdin
	if r.backupPath != stdinPath {
		f, err := os.Open(r.backupPath)
		if err != nil {
			return nil, err
		}
		input = f
	}
	info, err := input.Stat()
	if err == nil && info.Mode().IsRegular() {
		return input, nil
	}
	defer input.Close()
	switch {
	case err != nil:
		return nil, err
	case cli.IsTerminal(input):
		return nil, cli.Usagef("--from: %s is a terminal: redirect it, or name a file", r.backupName())
	}
	copied, err := r.createUnnamedFile()
	if err != nil {
		return nil, fmt.Errorf("cannot store %s; set TMPDIR to a writable directory: %w", r.backupName(), err)
	}
	done := make(chan error, 1)
	go func() { // a read from a pipe cannot always be interrupted, so it may last until the process exits
		done <- copyArchive(io.MultiWriter(copied, progress.CountBytes("receiving the backup")), input, r.MaxBackupBytes)
	}()
	select {
	case err = <-done:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", r.backupName(), err), copied.Close())
	}
	return copied, nil
}

// createUnnamedFile returns a file that disappears however the process exits, and the lease keys with it. An existing
// data directory comes first: it needs room for the data anyway, and may be all that a container can write to.
func (r *restoreOptions) createUnnamedFile() (*os.File, error) {
	dir := os.TempDir()
	if info, err := os.Stat(r.config.DataDir); err == nil && info.IsDir() {
		dir = r.config.DataDir
	}
	return platform.CreateTransientFile(dir, "lockd-restore-")
}

// copyArchive copies a zip archive of at most limit bytes, or of any size for 0.
func copyArchive(to io.Writer, from io.Reader, limit int64) error {
	const zipSignature = "PK\x03\x04"
	input := bufio.NewReader(from)
	start, err := input.Peek(len(zipSignature))
	switch {
	case err != nil && err != io.EOF:
		return err
	case len(start) == 0:
		return errors.New("not a backup: it is empty")
	case string(start) != zipSignature:
		return errors.New("not a backup: it is no zip archive")
	case limit == 0:
		_, err = io.Copy(to, input)
		return err
	}
	if _, err = io.CopyN(to, input, limit+1); err == nil {
		return fmt.Errorf("more than %d MiB, which does not fit into the memory of this machine", limit>>20)
	} else if err != io.EOF {
		return err
	}
	return nil
}
