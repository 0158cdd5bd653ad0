package clustercmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"lockd/client"
	"lockd/cmd/lockd/cli"
)

// downloadBackup writes an archive of the cluster to a file, or for "-" to standard output. A file appears under its
// name only when it is complete.
func (c *clusterCall) downloadBackup(ctx context.Context) error {
	name := c.Args[0]
	if name == "-" {
		if cli.IsTerminal(c.Stdout) {
			return cli.Usagef("standard output is a terminal: redirect it, or name a file")
		}
		c.WarnUnused("standard output has the archive", "output")
		_, err := c.copyBackup(ctx, c.Stdout)
		return err
	}
	if _, err := os.Lstat(name); err == nil {
		return fmt.Errorf("%s exists already", name)
	}
	// CreateTemp lets only the owner read the file. The archive contains the key that
	// proves the ownership of all leases.
	f, err := os.CreateTemp(filepath.Dir(name), filepath.Base(name)+".*.part")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	size, err := c.copyBackup(ctx, f)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), name); err != nil {
		return err
	}
	return c.Print(map[string]any{"file": name, "bytes": size}, func(w io.Writer) {
		fmt.Fprintf(w, "%s has %d bytes\n", name, size)
	})
}

// downloadStartTimeout is how long a node may take to begin its response.
const downloadStartTimeout = 8 * time.Second

// copyBackup copies the archive of the first node that responds with success.
func (c *clusterCall) copyBackup(ctx context.Context, to io.Writer) (size int64, err error) {
	progress := cli.StartProgress(c.Stderr)
	defer progress.Close()
	var failures []error
	for _, node := range c.Client.Nodes(ctx) {
		progress.Report("waiting for "+node, 0, 0)
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		silent := time.AfterFunc(downloadStartTimeout, cancel)
		resp, err := c.Client.SendTo(ctx, node, client.Request{Path: "/v1/cluster/backup"})
		silent.Stop()
		if err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", node, err))
			continue
		}
		defer resp.Body.Close()
		archive := &archiveWriter{to: to}
		size, err = io.Copy(io.MultiWriter(archive, progress.CountBytes("downloading the backup")), resp.Body)
		switch {
		case archive.writeErr != nil:
			return size, fmt.Errorf("the backup is incomplete: %w", archive.writeErr)
		case err == nil && archive.isComplete():
			return size, nil
		case err == nil:
			err = errors.New("the response does not end like a zip archive")
		}
		return size, fmt.Errorf("the backup from %s is incomplete: %w; the log of the node gives the reason; try again",
			node, err)
	}
	return 0, errors.Join(failures...)
}

// The last record of a zip archive without a comment.
const (
	zipEndSignature = "PK\x05\x06"
	zipEndBytes     = 22
)

// archiveWriter watches the end of an archive. A node that fails aborts its response, but a proxy can make that look
// like a regular end.
type archiveWriter struct {
	to       io.Writer
	tail     []byte
	writeErr error
}

// Write implements io.Writer.
func (w *archiveWriter) Write(b []byte) (n int, err error) {
	w.tail = append(w.tail, b[max(len(b)-zipEndBytes, 0):]...)
	w.tail = w.tail[max(len(w.tail)-zipEndBytes, 0):]
	n, w.writeErr = w.to.Write(b)
	return n, w.writeErr
}

func (w *archiveWriter) isComplete() bool {
	return len(w.tail) == zipEndBytes && bytes.HasPrefix(w.tail, []byte(zipEndSignature))
}
