package main

import (
	"bytes"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/clitest"
)

func TestLongCommandsShowProgressOnATerminal(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	node := start(t, io.Discard, "--data-dir", filepath.Join(dir, "old"))
	defer node.Stop()
	file := filepath.Join(dir, "backup.zip")
	for _, c := range []struct{ args, steps []string }{
		{[]string{"cluster", "backup", file, "--addr", node.URL}, []string{"downloading the backup: 0.0 MiB"}},
		{
			[]string{"restore", "--from", file, "--data-dir", filepath.Join(dir, "new")},
			[]string{"checking the backup: ", "reading the backup: ", "writing the data directory: "},
		},
		{
			[]string{"bench", "--addr", node.URL, "--clients=2", "--warmup=0s", "--duration=50ms"},
			[]string{"preparing the clients: ", "measuring: 0s of 50ms"},
		},
	} {
		screen, terminal := clitest.OpenTerminal(t)
		shown := make(chan string)
		go func() {
			text, _ := io.ReadAll(screen) // fails with EIO when the terminal is closed
			shown <- string(text)
		}()
		var stdout bytes.Buffer
		status := cli.Run(t.Context(), program(), c.args, &stdout, terminal)
		terminal.Close()
		text := <-shown
		requireTexts(t, text, c.steps...)
		if status != cli.ExitOK || !strings.HasSuffix(text, "\r\x1b[K") || strings.Contains(stdout.String(), "\r") {
			t.Errorf("%v: %d, %q on the terminal, and %q", c.args, status, text, &stdout)
		}
	}

	_, terminal := clitest.OpenTerminal(t)
	var stderr bytes.Buffer
	status := cli.Run(t.Context(), program(), []string{"cluster", "backup", "-", "--addr", node.URL}, terminal, &stderr)
	if status != cli.ExitUsage || !strings.Contains(stderr.String(), "is a terminal") {
		t.Errorf("a backup to a terminal: %d, %s", status, &stderr)
	}
}
