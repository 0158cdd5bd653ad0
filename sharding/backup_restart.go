package sharding

import (
	"bytes"
	"errors"
	"io"
	"time"

	"lockd/api"
)

// A group's snapshot is lost with its leader, and all snapshots must be of one moment. So after a change of leader, a
// backup takes new snapshots of all groups, and appends a new archive to the bytes that it has sent already. A zip
// file is read from the directory at its end, which lists only the files of the last archive. Readers, including those
// of earlier releases, never see the abandoned part.

// maxBackupRestarts bounds the size of a backup, and how long it waits for a group without a leader.
const maxBackupRestarts = 5

var errAccessChanged = &api.UnavailableError{
	RetryAfter: time.Second, Reason: "the backup was interrupted, and tokens, rules or lease keys have changed meanwhile",
}

// writeWithRestarts writes the archive, and ends the backup.
func (b *clusterBackup) writeWithRestarts(to io.Writer) error {
	defer b.endBackup()
	w, first := &offsetWriter{to: to}, b.manifest
	err := b.writeArchive(w)
	for range maxBackupRestarts {
		if _, isTemporary := errors.AsType[*api.UnavailableError](err); !isTemporary {
			break
		}
		if err = b.awaitSnapshots(); err != nil {
			continue
		}
		// The caller was authorized at the start. If it was locked out since, it must not get the new secrets.
		if !bytes.Equal(b.manifest.Access, first.Access) || !bytes.Equal(b.manifest.Secret, first.Secret) {
			return errAccessChanged
		}
		err = b.writeArchive(w)
	}
	return err
}

// offsetWriter counts the bytes that it has written.
type offsetWriter struct {
	to     io.Writer
	offset int64
}

// Write implements io.Writer.
func (w *offsetWriter) Write(b []byte) (int, error) {
	n, err := w.to.Write(b)
	w.offset += int64(n)
	return n, err
}
