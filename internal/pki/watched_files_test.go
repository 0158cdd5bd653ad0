package pki

import (
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// No time passes in this test, so only the request can make the followers read.
func TestReloadReachesAllFollowers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "cert.pem")
		if err := os.WriteFile(path, []byte("broken"), 0o600); err != nil {
			t.Fatal(err)
		}
		ctx, reload := WithReload(t.Context())
		var failures atomic.Int64
		follow := func() {
			w := WatchedFiles{Files: []NamedFile{{Path: path}}}
			w.Use = func([][]byte) error { return errors.New("broken") }
			go w.Follow(ctx, func(error) { failures.Add(1) })
		}
		for i, step := range []struct {
			do   func()
			want int64
		}{{follow, 0}, {follow, 0}, {reload, 2}, {reload, 4}, {follow, 5}} {
			step.do()
			synctest.Wait()
			if got := failures.Load(); got != step.want {
				t.Errorf("step %d: %d failures were reported, want %d", i, got, step.want)
			}
		}
	})
}
