//go:build wine

// Package usertest is a test as users write them with lockdtest. Package wine runs it as a Windows program.
package usertest

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"lockd/client"
	"lockd/client/lockdtest"
)

// wineT avoids os.RemoveAll, which needs a call that wine 8 lacks.
type wineT struct{ *testing.T }

// TempDir fails the test if the node leaves a file open, because Windows cannot remove that.
func (t wineT) TempDir() string {
	dir, err := os.MkdirTemp("", "usertest")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		var paths []string
		err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			paths = append(paths, path)
			return err
		})
		if err != nil {
			t.Error(err)
		}
		for _, path := range slices.Backward(paths) {
			if err := os.Remove(path); err != nil {
				t.Error(err)
			}
		}
	})
	return dir
}

func TestHolderNoticesALoss(t *testing.T) {
	node := lockdtest.Start(wineT{t})
	l, err := node.Client().Lock(t.Context(), client.Exclusive("w/a"))
	if err != nil {
		t.Fatal(err)
	}
	if token := node.Take("w/a"); token <= l.Token() {
		t.Errorf("the next holder has token %d, want more than %d", token, l.Token())
	}
	<-l.Context().Done()
}
