package pki

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"slices"
	"time"
)

// filesCheckInterval is the time between two looks at WatchedFiles.
const filesCheckInterval = 10 * time.Second

// NamedFile is a file with a certificate or a key, and the setting that names it, for errors.
type NamedFile struct{ Setting, Path string }

// WatchedFiles are files that are used again when they change, without a restart. They belong to
// one goroutine.
type WatchedFiles struct {
	Files []NamedFile // one without a path has no content
	// Use makes new connections use the contents of the files, or returns why that is impossible.
	Use func(contents [][]byte) error

	last, used [][]byte // at the last look, and in use
}

// Reload reads the files, and uses them if they have changed. Files that cannot be used are
// tried again at the next call, because a certificate may become valid only later. changed
// reports whether the files have changed since the last call.
func (w *WatchedFiles) Reload() (changed bool, err error) {
	contents := make([][]byte, len(w.Files))
	for i, f := range w.Files {
		if f.Path == "" || err != nil {
			continue
		}
		if contents[i], err = os.ReadFile(f.Path); err != nil && f.Setting != "" {
			err = fmt.Errorf("%s: %w", f.Setting, err)
		}
	}
	changed = !slices.EqualFunc(contents, w.last, bytes.Equal)
	w.last = contents
	if err != nil || slices.EqualFunc(contents, w.used, bytes.Equal) {
		return changed, err
	}
	if err := w.Use(contents); err != nil {
		return changed, err
	}
	w.used = contents
	return changed, nil
}

// Follow looks for changed files until ctx ends. It calls failed once for files that cannot be
// used.
func (w *WatchedFiles) Follow(ctx context.Context, failed func(error)) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(filesCheckInterval):
		}
		if changed, err := w.Reload(); changed && err != nil {
			failed(err)
		}
	}
}
