//go:build unix

package connect

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"lockd/internal/platform"
)

func requireNoError(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// newAddressFile returns a client's directory, and the path of its addresses.
func newAddressFile(t *testing.T, text string) (dir, path string) {
	t.Helper()
	dir = t.TempDir()
	path = filepath.Join(dir, AddressesFileName)
	requireNoError(t, os.WriteFile(path, []byte(text), 0o600))
	return dir, path
}

func wantFile(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || string(got) != want {
		t.Errorf("%s has %q, %v; want %q", path, got, err, want)
	}
}

func TestAddressFileKeepsItsOwnerAndMode(t *testing.T) {
	nodes := nodesAt("C", 1, "a:1")
	dir, path := newAddressFile(t, "a:1\n")
	user, group := os.Geteuid(), os.Getegid()
	if user == 0 {
		user, group = 12345, 54321
	}
	requireNoError(t, os.Chown(path, user, group), os.Chmod(path, 0o440))
	_, err := UpdateAddressFile(dir, nodes, false)
	info, statErr := os.Stat(path)
	requireNoError(t, err, statErr)
	wantFile(t, path, stamped("a:1\n", nodes))
	if gotUser, gotGroup := platform.FileOwner(info); gotUser != user || gotGroup != group || info.Mode() != 0o440 {
		t.Errorf("the file belongs to %d:%d, with the mode %v", gotUser, gotGroup, info.Mode())
	}
}

func TestAddressFileIsNeverWrittenThroughALink(t *testing.T) {
	nodes := nodesAt("C", 1, "a:1")
	_, target := newAddressFile(t, "a:1\n")
	for _, name := range []string{AddressesFileName, AddressesFileName + partSuffix} {
		dir, _ := newAddressFile(t, "a:1\n")
		link := filepath.Join(dir, name)
		requireNoError(t, os.RemoveAll(link), os.Symlink(target, link))
		if _, err := UpdateAddressFile(dir, nodes, false); !isLeftToOthers(err) {
			t.Errorf("with a link as %s: %v", name, err)
		}
		if _, err := os.Readlink(link); err != nil {
			t.Errorf("the link %s is gone: %v", name, err)
		}
		wantFile(t, target, "a:1\n")
	}
}

func TestAddressFileIsUpdatedAfterACrash(t *testing.T) {
	nodes := nodesAt("C", 1, "a:1")
	dir, path := newAddressFile(t, "a:1\n")
	part, crashedAt := filepath.Join(dir, AddressesFileName+partSuffix), time.Now().Add(-time.Hour)
	requireNoError(t, os.WriteFile(part, []byte("a:"), 0o600), os.Chtimes(part, crashedAt, crashedAt))
	_, err := UpdateAddressFile(dir, nodes, false)
	requireNoError(t, err)
	wantFile(t, path, stamped("a:1\n", nodes))
}

// Jobs that share a directory get their lists from different nodes, of which some lag behind.
func TestConcurrentJobsLeaveTheNewestList(t *testing.T) {
	const jobs = 16
	dir, path := newAddressFile(t, stamped("a:1\n", nodesAt("C", 0, "a:1")))
	var running sync.WaitGroup
	for version := range uint64(jobs) {
		running.Go(func() {
			nodes := nodesAt("C", version+1, fmt.Sprint("a:1 b:", version+1))
			hosts, err := UpdateAddressFile(dir, nodes, false)
			for errors.Is(err, errFileIsBusy) {
				hosts, err = UpdateAddressFile(dir, nodes, false)
			}
			if err != nil || len(hosts) != 2 || !slices.Contains(hosts, "a:1") {
				t.Errorf("a job has seen %q, %v", hosts, err)
			}
		})
	}
	running.Wait()
	wantFile(t, path, stamped("a:1\nb:16\n", nodesAt("C", jobs, "a:1 b:16")))
	if files, err := os.ReadDir(dir); err != nil || len(files) != 1 {
		t.Errorf("the directory has %v, %v", files, err)
	}
}
