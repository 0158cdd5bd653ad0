//go:build !linux

package connect

import "os"

// copyACL does nothing. The new file has the ACL that it inherits from its directory.
func copyACL(*os.File, string) error { return nil }
