package main

import (
	"io"
	"path/filepath"
	"strings"
	"testing"

	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/testenv"
)

func TestWrongPortsNameTheirCure(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(testenv.ShortTempDir(t), "data")
	secured := strings.TrimPrefix(start(t, io.Discard, "--data-dir", dir, "--secure").URL, "https://")
	open := strings.TrimPrefix(start(t, io.Discard, "--data-dir", t.TempDir()).URL, "http://")

	for _, method := range []string{"GET", "POST", "PATCH", "DELETE"} {
		r := client.Request{Method: method, Path: "/v1/leases", Body: strings.Repeat("x", 100_000)}
		_, err := client.New(secured).SendTo(t.Context(), secured, r)
		if err == nil || !strings.Contains(err.Error(), "https://") || !strings.Contains(err.Error(), "LOCKD_CACERT") {
			t.Errorf("plain %s: %v", method, err)
		}
	}

	status, command, stderr := lockd(t, "access", "invite", "n2", "--data-dir", dir)
	if status != cli.ExitOK {
		t.Fatal(stderr)
	}
	invitation := strings.TrimPrefix(strings.Fields(command)[0], "LOCKD_INVITATION=")
	for _, join := range [][]string{
		{open}, {secured}, {open + "," + secured}, {secured, "--secure", "--invitation", invitation},
	} {
		status, _, stderr := lockd(t, append([]string{
			"serve", "--name", "n2", "--data-dir", t.TempDir(), "--listen", "127.0.0.1:0",
			"--peer-listen", "127.0.0.1:0", "--join",
		}, join...)...)
		if status == cli.ExitOK || !strings.Contains(stderr, "give the node's peer address") {
			t.Errorf("--join %s: status %d: %s", join, status, stderr)
		}
	}
}
