package pki

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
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

// Follow looks for changed files until ctx ends, at intervals and when WithReload requests it. It calls failed once for
// files that cannot be used, and again at each request.
func (w *WatchedFiles) Follow(ctx context.Context, failed func(error)) {
	Poll(ctx, func(isRequested bool) {
		if changed, err := w.Reload(); err != nil && (changed || isRequested) {
			failed(err)
		}
	})
}

// Poll calls look until ctx ends, at intervals and when WithReload requests it.
func Poll(ctx context.Context, look func(isRequested bool)) {
	requests := subscribeToReloads(ctx)
	for {
		isRequested := false
		select {
		case <-ctx.Done():
			return
		case <-requests:
			isRequested = true
		case <-time.After(filesCheckInterval):
		}
		look(isRequested)
	}
}

type reloadKey struct{}

// reloads passes requests to all followers of one context.
type reloads struct {
	mu           sync.Mutex
	followers    []chan struct{}
	wasRequested bool // a follower that starts later may have read its files before the request
}

// WithReload returns a context, and a function that makes each Follow with that context look at its files immediately.
// The function does not block.
func WithReload(ctx context.Context) (_ context.Context, reload func()) {
	r := new(reloads)
	return context.WithValue(ctx, reloadKey{}, r), func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.wasRequested = true
		for _, follower := range r.followers {
			select {
			case follower <- struct{}{}:
			default: // a request is pending
			}
		}
	}
}

// subscribeToReloads returns nil if ctx is not from WithReload.
func subscribeToReloads(ctx context.Context) <-chan struct{} {
	r, ok := ctx.Value(reloadKey{}).(*reloads)
	if !ok {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	requests := make(chan struct{}, 1)
	if r.wasRequested {
		requests <- struct{}{}
	}
	r.followers = append(r.followers, requests)
	return requests
}
