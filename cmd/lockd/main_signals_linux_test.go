package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"lockd/internal/testing/proc"
)

// startStuckNode returns a node that handles signals but cannot stop, because it waits for its configuration.
func startStuckNode(t *testing.T) *exec.Cmd {
	t.Helper()
	path := filepath.Join(t.TempDir(), "lockd.conf")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "serve", "--config", path)
	cmd.Env, cmd.Stderr = append(os.Environ(), runMainVariable+"=1"), t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	proc.Eventually(t, hangTimeout, "the node reads its configuration", func() bool {
		pipe, err := os.OpenFile(path, os.O_WRONLY|syscall.O_NONBLOCK, 0)
		if errors.Is(err, syscall.ENXIO) {
			return false
		} else if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { pipe.Close() })
		return true
	})
	return cmd
}

func TestOnlyALaterSignalCutsTheShutdownShort(t *testing.T) {
	t.Parallel()
	cmd := startStuckNode(t)
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()

	first := time.Now()
	proc.Eventually(t, hangTimeout, "a repeated signal kills the node", func() bool {
		if err := cmd.Process.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
			t.Fatal(err)
		}
		return len(exited) > 0
	})
	if elapsed := time.Since(first); elapsed < time.Second {
		t.Errorf("the node exited %v after the first signal, want at least 1s", elapsed)
	}
	if err := <-exited; cmd.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGTERM {
		t.Errorf("the node exited with %v, want SIGTERM", err)
	}
}
