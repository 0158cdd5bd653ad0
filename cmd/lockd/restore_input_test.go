package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"lockd/cmd/lockd/cli"
)

// pipeWith returns the path of a named pipe that delivers a text once.
func pipeWith(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	written := make(chan error)
	go func() { written <- os.WriteFile(path, []byte(text), 0o600) }()
	t.Cleanup(func() {
		if err := <-written; err != nil {
			t.Error(err)
		}
	})
	return path
}

func TestBackupThroughAPipe(t *testing.T) {
	t.Parallel()
	node := start(t, io.Discard, "--data-dir", t.TempDir())
	node.Acquire(t, `{"ttl":"5m"}`)
	status, archive, stderr := lockd(t, "cluster", "backup", "-", "--addr", node.URL, "--output", "json")
	node.Stop()
	if status != cli.ExitOK || stderr != "lockd: warning: --output has no effect: standard output has the archive\n" {
		t.Fatalf("%d, %s", status, stderr)
	}
	data := filepath.Join(t.TempDir(), "new")
	for text, want := range map[string]string{
		"": "it is empty", "text": "no zip archive", archive[:len(archive)-1]: "an incomplete one",
	} {
		status, _, stderr := lockd(t, "restore", "--from", pipeWith(t, text), "--data-dir", data)
		if status != cli.ExitFailed || !strings.Contains(stderr, want) {
			t.Errorf("%d, %s, want %q", status, stderr, want)
		}
		if _, err := os.Stat(data); !os.IsNotExist(err) {
			t.Fatalf("the refusal %q has left a directory: %v", want, err)
		}
	}
	status, stdout, stderr := lockd(t, "restore", "--from", pipeWith(t, archive), "--data-dir", data)
	if status != cli.ExitOK || stderr != "" || !strings.Contains(stdout, "1 leases with 1 locks") {
		t.Errorf("%d, %s%s", status, stdout, stderr)
	}
	if err := copyArchive(io.Discard, strings.NewReader(archive), int64(len(archive))); err != nil {
		t.Errorf("at the limit: %v", err)
	}
	if err := copyArchive(io.Discard, strings.NewReader(archive), int64(len(archive)-1)); err == nil {
		t.Error("an archive above the limit was copied")
	}

	for _, isAborted := range []bool{true, false} { // a proxy can hide the abort
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			io.WriteString(w, archive[:len(archive)/2])
			if w.(http.Flusher).Flush(); isAborted {
				panic(http.ErrAbortHandler)
			}
		}))
		defer server.Close()
		dir := t.TempDir()
		for _, to := range []string{"-", filepath.Join(dir, "cut.zip")} {
			status, _, stderr := lockd(t, "cluster", "backup", to, "--addr", server.URL)
			if status != cli.ExitFailed || !strings.Contains(stderr, "is incomplete") {
				t.Errorf("half a backup to %s: %d, %s", to, status, stderr)
			}
		}
		if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
			t.Errorf("half a backup has left %v, %v", files, err)
		}
	}
}
