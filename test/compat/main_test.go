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

// releases lists the releases whose manuals are promised, the oldest first.
var releases = []release{{"v0.11.0", "b1bda376"}}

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
