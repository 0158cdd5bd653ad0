//go:build root

package connect

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
)

// asUser calls f with the file permissions of another user than root.
func asUser(t *testing.T, user int, f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // for good, so that the thread exits with this goroutine
		if err := errors.Join(syscall.Setfsgid(user), syscall.Setfsuid(user)); err != nil {
			t.Error(err)
			return
		}
		f()
	}()
	<-done
}

func TestJobsUserUpdatesOnlyItsOwnAddressFile(t *testing.T) {
	const user, group = 12345, 54321 // the user is not in the group
	nodes := nodesAt("C", 1, "a:1")
	for name, tt := range map[string]struct {
		dirOwner, fileOwner int
		mode                os.FileMode
		isUpdated           bool
	}{
		"after chown -R":        {user, user, 0o600, true},
		"read by its group":     {user, user, 0o640, false},
		"root's file":           {user, 0, 0o644, false},
		"a read-only directory": {0, user, 0o600, false},
	} {
		dir, path := newAddressFile(t, "a:1\n")
		requireNoError(t, os.Chmod(filepath.Dir(dir), 0o755), os.Chmod(dir, 0o755), os.Chown(dir, tt.dirOwner, group),
			os.Chown(path, tt.fileOwner, group), os.Chmod(path, tt.mode))
		var err error
		asUser(t, user, func() { _, err = UpdateAddressFile(dir, nodes, false) })
		want := "a:1\n"
		if tt.isUpdated {
			want = stamped(want, nodes)
		}
		if (err == nil) != tt.isUpdated || err != nil && !isLeftToOthers(err) {
			t.Errorf("%s: %v", name, err)
		}
		wantFile(t, path, want)
		if !isMissing(filepath.Join(dir, AddressesFileName+partSuffix)) {
			t.Errorf("%s: a part is left", name)
		}
	}
}

func TestAddressFileOnAReadOnlyDiskIsLeftToOthers(t *testing.T) {
	dir, _ := newAddressFile(t, "a:1\n")
	requireNoError(t, syscall.Mount(dir, dir, "", syscall.MS_BIND, ""))
	defer func() { requireNoError(t, syscall.Unmount(dir, 0)) }()
	requireNoError(t, syscall.Mount("", dir, "", syscall.MS_BIND|syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))
	if _, err := UpdateAddressFile(dir, nodesAt("C", 1, "a:1"), false); !isLeftToOthers(err) {
		t.Errorf("cron would mail this: %v", err)
	}
}

// grantRead does what "setfacl -m u:USER:r" does to a private file.
func grantRead(t *testing.T, path string, user uint32) {
	const version, owner, namedUser, group, mask, others = 2, 0x01, 0x02, 0x04, 0x10, 0x20
	entries := []struct {
		Tag, Permissions uint16
		ID               uint32
	}{{owner, 6, 0}, {namedUser, 4, user}, {group, 0, 0}, {mask, 4, 0}, {others, 0, 0}}
	acl, err := binary.Append(binary.LittleEndian.AppendUint32(nil, version), binary.LittleEndian, entries)
	requireNoError(t, err)
	if err = syscall.Setxattr(path, "system.posix_acl_access", acl, 0); errors.Is(err, errors.ErrUnsupported) {
		t.Skip("the file system has no ACLs")
	}
	requireNoError(t, err)
}

func TestReplacedFileKeepsItsACL(t *testing.T) {
	const reader, member = 12345, 54321 // the second is in the file's group
	dir, path := newAddressFile(t, "a:1\n")
	requireNoError(t, os.Chmod(filepath.Dir(dir), 0o755), os.Chmod(dir, 0o755), os.Chown(path, 0, member))
	grantRead(t, path, reader)
	nodes := nodesAt("C", 1, "a:1")
	_, err := UpdateAddressFile(dir, nodes, false)
	requireNoError(t, err)
	wantFile(t, path, stamped("a:1\n", nodes))
	for user, mayRead := range map[int]bool{reader: true, member: false} {
		asUser(t, user, func() {
			if _, err := os.ReadFile(path); (err == nil) != mayRead {
				t.Errorf("user %d may read: %v, but gets %v", user, mayRead, err)
			}
		})
	}
}
