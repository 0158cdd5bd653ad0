package main

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
	"lockd/internal/testing/testenv"
)

const socketProof = "the admin socket"

func removeAdminToken(t *testing.T, dir string) {
	t.Helper()
	if err := os.Remove(filepath.Join(dir, datadir.AdminToken)); err != nil {
		t.Fatal(err)
	}
}

// startNodeWithOwnCertificate is startLocalSecuredNode with the operator's certificate. It also returns the CA's file.
func startNodeWithOwnCertificate(t *testing.T) (node *served, dir, caFile string) {
	c, dir := newCertificateTest(t), testenv.ShortTempDir(t)
	node = start(t, io.Discard,
		"--data-dir", dir, "--secure", "--tls-cert", c.config.TLS.Cert, "--tls-key", c.config.TLS.Key)
	t.Cleanup(func() { node.stop() })
	t.Setenv("LOCKD_ADDR", node.url)
	t.Setenv("LOCKD_DATA_DIR", dir)
	return node, dir, c.authority.File()
}

func TestOperatorNeedsNoAdminToken(t *testing.T) {
	_, dir := startLocalSecuredNode(t)
	wantSocket := func() {
		t.Helper()
		wantExit(t, cli.ExitOK, socketProof, "access", "whoami")
		for _, command := range [][]string{
			{"access", "list"}, {"cluster", "status"}, {"locks"}, {"jobs"}, {"cluster", "groups", "add", "1"},
			{"cluster", "backup", filepath.Join(t.TempDir(), "backup.zip")},
		} {
			wantExit(t, cli.ExitOK, "", command...)
		}
	}
	mustRunAccess(t, "allow", "anyone", "read") // some routes then respond without a token
	wantExit(t, cli.ExitOK, "proof:   token", "access", "whoami")
	mustRunAccess(t, "revoke", readAdminToken(t, dir))
	wantSocket()
	removeAdminToken(t, dir)
	wantSocket()

	wantExit(t, cli.ExitFailed, `"lockd access recover"`, "bench")
	wantExit(t, cli.ExitFailed, "run this on another node", "cluster", "remove", "n1")
	const otherCluster = "ABCDEFGHIJKLMNOPQRSTUVWX"
	wantExit(t, cli.ExitFailed, otherCluster, "access", "list", "--cluster-id", otherCluster)
}

func TestNamedCredentialsNeverBecomeAdmin(t *testing.T) {
	node, dir := startLocalSecuredNode(t)
	saved, withoutToken := filepath.Join(t.TempDir(), "job"), t.TempDir()
	mustRunAccess(t, "token", "job", "lock", "--save", saved)
	revoked := readSaved(t, saved, "token")
	mustRunAccess(t, "revoke", revoked)
	const invalid, anonymous = "the token is not valid", "only callers that it knows"
	wantRefusals := func() {
		for _, tt := range []struct{ variable, value, want string }{
			{"LOCKD_TOKEN", revoked, invalid},
			{"LOCKD_TOKEN_FILE", filepath.Join(saved, "token"), invalid},
			{"LOCKD_CLIENT_DIR", saved, invalid},
			{"LOCKD_CLIENT_DIR", withoutToken, anonymous},
		} {
			t.Setenv(tt.variable, tt.value)
			wantExit(t, cli.ExitFailed, tt.want, "access", "list")
			t.Setenv(tt.variable, "")
		}
	}
	wantRefusals()
	removeAdminToken(t, dir)
	wantRefusals()

	certificate := certificateFlags(t, testca.New(t), ciCertificate)
	wantExit(t, cli.ExitFailed, anonymous, append([]string{"access", "list"}, certificate...)...)

	// Without LOCKD_DATA_DIR, a port other than the default may be a tunnel to another cluster.
	t.Chdir(filepath.Dir(dir))
	if err := os.Symlink(dir, datadir.Default); err != nil {
		t.Fatal(err)
	}
	t.Setenv("LOCKD_DATA_DIR", "")
	wantExit(t, cli.ExitFailed, anonymous, "access", "list", "--addr", node.url)
}

func TestAdminSocketWithOwnCertificates(t *testing.T) {
	node, dir, caFile := startNodeWithOwnCertificate(t)
	plain := node.url[len("https://"):]
	wantExit(t, cli.ExitOK, "proof:   token", "access", "whoami", "--cacert", caFile)
	wantExit(t, cli.ExitOK, socketProof, "access", "whoami")
	wantExit(t, cli.ExitOK, socketProof, "access", "whoami", "--addr", plain)
	removeAdminToken(t, dir)
	wantExit(t, cli.ExitOK, socketProof, "access", "whoami", "--cacert", caFile)
	wantExit(t, cli.ExitOK, socketProof, "access", "whoami", "--addr", plain)
}

// The other port stands for a tunnel to another cluster.
func TestCommandForAnotherPortNeverUsesTheAdminSocket(t *testing.T) {
	other, _, otherCA := startNodeWithOwnCertificate(t)
	_, dir := startLocalSecuredNode(t)
	wantFailures := func() {
		t.Helper()
		for _, flags := range [][]string{
			{"--addr", proc.RefusingAddress(t)}, {"--addr", other.url}, {"--addr", other.url, "--cacert", otherCA},
		} {
			// The command would retry for a long time, while the admin socket would respond immediately.
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			args := append([]string{"access", "token", "for-staging", "admin"}, flags...)
			if cli.Run(ctx, program(), args, io.Discard, io.Discard) == cli.ExitOK {
				t.Errorf("%q: the command has succeeded", flags)
			}
			cancel()
		}
		if list, _ := mustRunAccess(t, "list"); strings.Contains(list, "for-staging") {
			t.Fatalf("the local cluster has the token:\n%s", list)
		}
	}
	wantFailures()
	removeAdminToken(t, dir)
	wantFailures()
}

func TestOpenClusterIsNotAskedThroughTheAdminSocket(t *testing.T) {
	dir := testenv.ShortTempDir(t)
	node := start(t, io.Discard, "--data-dir", dir)
	defer node.stop()
	t.Setenv("LOCKD_DATA_DIR", dir)
	wantExit(t, cli.ExitOK, "no credentials", "access", "whoami", "--addr", node.url)
}
