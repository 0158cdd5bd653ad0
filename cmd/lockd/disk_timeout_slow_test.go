//go:build slow

package main

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"lockd/consensus/storage"
)

// The usual way out of the process hangs, as it does when it touches the stalled disk.
func TestExitDoesNotWaitForAStalledDisk(t *testing.T) {
	const childVariable = "STALLED_DISK_CHILD"
	if os.Getenv(childVariable) != "" {
		exitOnStall(func(error) { time.Sleep(time.Hour) }, zerolog.New(os.Stderr))(storage.ErrStalled)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	child := exec.CommandContext(ctx, os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), childVariable+"=1")
	out, err := child.CombinedOutput()
	if child.ProcessState.ExitCode() != 1 || !strings.Contains(string(out), "--disk-timeout") {
		t.Errorf("got %v and %q, want exit status 1 and advice", err, out)
	}
}
