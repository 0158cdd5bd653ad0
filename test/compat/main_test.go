//go:build upgrade

package compat

import (
	"fmt"
	"os"
	"slices"
	"testing"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/testenv"
)

// release is a version whose programs must keep working.
type release struct{ name, commit string }

// releases lists all releases, the oldest first.
var releases = []release{
	{"v0.1.0", "5b7405b"},
	{"v0.2.0", "49f3441"},
	{"4852690", "4852690"},
	{"v0.3.0", "6d720d9d"},
	{"v0.4.0", "4bf36ca8"},
	{"v0.5.0", "c00b39e9"},
	{"v0.6.0", "59df49d5"},
	{"v0.7.0", "8c900efe"},
	{"v0.8.0", "950f2cb9"},
	{"v0.9.0", "8258a386"},
	{"v0.10.0", "ec389ac5"},
}

// releasesSince returns the release with a name and all later ones.
func releasesSince(t *testing.T, name string) []release {
	t.Helper()
	i := slices.IndexFunc(releases, func(r release) bool { return r.name == name })
	if i < 0 {
		t.Fatalf("there is no release %q", name)
	}
	return releases[i:]
}

func TestMain(m *testing.M) {
	testenv.UnsetLockdVariables()
	status := m.Run()
	if err := proc.RemoveBinary(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		status = 1
	}
	os.Exit(status)
}

// binaries has the paths of the programs that are compared.
type binaries struct {
	current  string
	released map[release]string
}

// TestPrograms compares what the binaries offer. Its subtests share the builds.
func TestPrograms(t *testing.T) {
	t.Parallel()
	b := binaries{current: proc.BuildBinary(t), released: make(map[release]string)}
	for _, r := range releases {
		b.released[r] = proc.BuildCommit(t, r.commit)
	}
	t.Run("flags", func(t *testing.T) { testFlags(t, b) })
	t.Run("settings", func(t *testing.T) { testSettings(t, b) })
	for _, s := range readScripts(t) {
		t.Run(s.name, func(t *testing.T) { testScript(t, b, s) })
	}
}
