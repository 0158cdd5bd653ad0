//go:build curl

package e2e

import (
	"archive/zip"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// newNodeShell returns a shell whose nodes and commands use free ports in place of the default ones.
func newNodeShell(t *testing.T) *manual.Shell {
	t.Helper()
	listen := proc.FreeAddress(t)
	shell := manual.NewShell(t, proc.BuildBinary(t),
		"LOCKD_LISTEN="+listen, "LOCKD_ADDR="+listen, "LOCKD_PEER_LISTEN="+proc.FreeAddress(t))
	shell.Rewrite = strings.NewReplacer("127.0.0.1:8080", listen).Replace
	return shell
}

// serveInBackground runs commands that end with lockd serve, and waits until lockd health succeeds with the flags.
func serveInBackground(shell *manual.Shell, commands, healthFlags string) {
	shell.Script(strings.TrimSpace(commands) + " &\n" +
		"until lockd health " + healthFlags + "; do kill -0 $!; sleep 0.1; done")
}

func wantInOutput(t *testing.T, output string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(output, part) {
			t.Errorf("%q is missing in the output:\n%s", part, output)
		}
	}
}

// wantRefused runs a command that must fail with the reason.
func wantRefused(t *testing.T, shell *manual.Shell, command, reason string) {
	t.Helper()
	output, _ := shell.Script("if " + command + " 2>&1; then false; fi")
	wantInOutput(t, output, reason)
}

func TestSecurityPageTokensAndRotation(t *testing.T) {
	t.Parallel()
	shell := newNodeShell(t)
	serveInBackground(shell, "lockd serve --secure", "--secure")

	output := shell.Run(manual.Blocks(t, "docs/security.md", "Tokens and rules")...)
	wantInOutput(t, output, "yes, by the rule lock:jobs/deploy-*", "anyone has the rules metrics")
	token, _, _ := strings.Cut(output, "\n")
	run := "LOCKD_TOKEN=" + token + " lockd run jobs/deploy-web -- true"
	shell.Script(run)

	id := strings.Split(token, "_")[1]
	shell.Script("id=" + id)
	output = shell.Run(manual.Blocks(t, "docs/security.md", "Rotate a token")...)
	wantInOutput(t, output, id+" is refused")
	wantRefused(t, shell, run, "token")
	shell.Run(manual.Blocks(t, "docs/security.md", "Rotate the lease key")...)
	shell.Script("LOCKD_ADDR= LOCKD_CLIENT_DIR=ci lockd run jobs/deploy-web -- true")
}

func TestSecurityPageOwnCertificates(t *testing.T) {
	t.Parallel()
	blocks := manual.Blocks(t, "docs/certificates.md", "Use your own certificates")
	shell := newNodeShell(t)
	serveInBackground(shell, blocks[0].Text(), "--secure")
	wantInOutput(t, shell.Run(blocks[1:]...), "n1", `"status":"ready"`)
}

func TestSecurityPageOpenCluster(t *testing.T) {
	t.Parallel()
	shell := newNodeShell(t)
	serveInBackground(shell, "lockd serve", "")

	shell.Run(manual.Blocks(t, "docs/certificates.md", "Without protection")...)
	backup, err := zip.OpenReader(filepath.Join(shell.Dir, "lockd.zip"))
	if err != nil {
		t.Fatal(err)
	}
	defer backup.Close()

	steps := manual.Blocks(t, "docs/certificates.md", "Secure an open cluster")
	const anonymous = `curl -fsS -d '{"mode":"shared"}' "http://$LOCKD_LISTEN/v1/namespaces/jobs/locks/a/acquire"`
	shell.Script("echo yes | " + steps[0].Text())
	shell.Script(anonymous)
	shell.Run(steps[1:]...)
	wantRefused(t, shell, anonymous, "401")
}

func TestPeerCertificatesPage(t *testing.T) {
	t.Parallel()
	blocks := manual.Blocks(t, "docs/certificates.md", "Certificates between nodes")
	shell := manual.NewShell(t, proc.BuildBinary(t))
	shell.Run(blocks[0])

	var peers []string
	for i := 1; i <= 3; i++ {
		peers = append(peers, fmt.Sprintf("10.0.0.%d:7080", i), proc.FreeAddress(t))
	}
	for i := 1; i <= 3; i++ {
		name := fmt.Sprint("n", i)
		serve := strings.NewReplacer("--name n1", "--name "+name, "n1.", name+".",
			"--peer-listen 10.0.0.1", fmt.Sprint("--peer-listen 10.0.0.", i)).Replace(blocks[1].Text())
		shell.Script(fmt.Sprintf("export LOCKD_DATA_DIR=%s LOCKD_LISTEN=%s\n%s &",
			name, proc.FreeAddress(t), strings.TrimSpace(strings.NewReplacer(peers...).Replace(serve))))
	}
	shell.Script("until lockd health; do kill -0 $!; sleep 0.1; done")
	proc.Eventually(t, proc.Patience, "the three nodes form a cluster", func() bool {
		status, _ := shell.Script(`lockd cluster status --addr "$LOCKD_LISTEN"`)
		return strings.Contains(status, "tolerates the failure of 1 node")
	})
}

func TestWebPagesPage(t *testing.T) {
	t.Parallel()
	blocks := manual.Blocks(t, "docs/web-pages.md", "Web pages")
	shell := newNodeShell(t)
	serveInBackground(shell, "lockd serve --secure", "--secure")
	token := strings.TrimSpace(shell.Run(blocks[1]))

	// The job prints the page of its own lock, as the owner of the token sees it.
	job := fmt.Sprintf(`#!/bin/sh
curl -fsS --cacert "$LOCKD_CACERT" -H 'Authorization: Bearer %s' "$LOCKD_ADDR/ui/locks/deploy/production"
`, token)
	if err := os.WriteFile(filepath.Join(shell.Dir, "deploy"), []byte(job), 0o700); err != nil {
		t.Fatal(err)
	}
	wantInOutput(t, shell.Run(blocks[0]),
		"payments on call", `href="https://ci.example.com/4711"`, "Take it away safely", "Take it away at once")
}
