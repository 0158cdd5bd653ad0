//go:build tools

package main

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/testenv"
)

func TestAccessFilePage(t *testing.T) {
	dir := testenv.ShortTempDir(t)
	blocks := manual.Blocks(t, "docs/access-file.md", "")
	makeSecret, check, export := blocks[1], blocks[2], blocks[3]
	shell := manual.NewShell(t, os.Args[0], runMainVariable+"=1", "LOCKD_DATA_DIR="+dir)

	node := start(t, io.Discard, "--data-dir", dir, "--secure")
	shell.Script("export LOCKD_ADDR=" + node.URL + "; lockd access allow anyone read:public")
	shell.Run(export, makeSecret)
	node.Stop()

	// The issuers of the page's example are on the internet, so only its token is added.
	shell.Script("cat >example.yaml <<'END'\n" + blocks[0].Text() + "\nEND\n" +
		"sed -n '/^tokens:/,$p' example.yaml >>access.yaml")
	node = start(t, io.Discard, "--data-dir", dir, "--secure", "--access-file", filepath.Join(shell.Dir, "access.yaml"))
	defer node.Stop()
	shell.Script("export LOCKD_ADDR=" + node.URL + "; lockd access can anyone read public")
	shell.Run(check)
	whoami, _ := shell.Script(`LOCKD_CACERT=$LOCKD_DATA_DIR/ca.pem lockd access whoami --token-file tokens/prometheus`)
	wantText(t, "whoami", whoami, "name:    prometheus", "expires: never", "rules:   metrics")
}
