// Package e2e tests lockd as real processes, with real disks and sockets. Most tests wait for these
// processes and run in parallel. Tests with a time limit of a few seconds run alone.
package e2e

import (
	"fmt"
	"os"
	"testing"

	"lockd/internal/testing/proc"
)

func TestMain(m *testing.M) {
	code := m.Run()
	if err := proc.RemoveBinary(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}
