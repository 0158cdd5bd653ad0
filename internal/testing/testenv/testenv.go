// Package testenv keeps the settings of a developer's machine from affecting tests.
package testenv

import (
	"os"
	"strings"
	"testing"
)

// UnsetLockdVariables removes all LOCKD_ variables from the environment of the process. They describe the developer's
// real cluster, and every client, command and node that a test starts would read them. TestMain calls it.
func UnsetLockdVariables() {
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		if !strings.HasPrefix(name, "LOCKD_") {
			continue
		}
		if err := os.Unsetenv(name); err != nil {
			panic(err)
		}
	}
}

// ShortTempDir is t.TempDir for a Unix socket, such as the admin socket in a data directory. macOS limits the path of
// a socket to 103 bytes, of which its TMPDIR takes 49, and t.TempDir adds the name of the test.
func ShortTempDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "lockd")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}
