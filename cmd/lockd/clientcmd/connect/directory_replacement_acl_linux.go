package connect

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// copyACL gives a new file the ACL of the file at path, if that has one. It must precede Chmod: the group's bits of a
// file with an ACL are only a mask, and would otherwise let the group in while the ACL's users are locked out.
func copyACL(f *os.File, path string) error {
	const attribute, maxAttributeBytes = "system.posix_acl_access", 64 << 10
	acl := make([]byte, maxAttributeBytes)
	n, err := unix.Getxattr(path, attribute, acl)
	if errors.Is(err, unix.ENODATA) || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	if err == nil {
		err = unix.Fsetxattr(int(f.Fd()), attribute, acl[:n], 0)
	}
	if err != nil {
		return fmt.Errorf("keep the ACL of %s: %w", path, err)
	}
	return nil
}
