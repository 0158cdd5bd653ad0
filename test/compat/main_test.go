//go:build upgrade

package compat

import (
	"fmt"
	"os"
	"testing"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/testenv"
)

// The last release, whose programs must keep working.
const (
	releaseName   = "v0.12.0"
	releaseCommit = "d48bdb87"
)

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
type binaries struct{ current, released string }

// TestPrograms compares what the binaries offer. Its subtests share the builds.
func TestPrograms(t *testing.T) {
	t.Parallel()
	b := binaries{current: proc.BuildBinary(t), released: proc.BuildCommit(t, releaseCommit)}
	t.Run("flags", func(t *testing.T) { testFlags(t, b) })
	t.Run("settings", func(t *testing.T) { testSettings(t, b) })
	for _, s := range readScripts(t) {
		t.Run(s.name, func(t *testing.T) { testScript(t, b, s) })
	}
}
