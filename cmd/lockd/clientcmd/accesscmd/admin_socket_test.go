package accesscmd_test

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
	"lockd/internal/testing/clitest"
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
func startNodeWithOwnCertificate(t *testing.T) (node *clitest.Node, dir, caFile string) {
	ca, dir := testca.New(t), testenv.ShortTempDir(t)
	files := testca.WriteFiles(t, t.TempDir(), ca.Issue(testca.Request{DNSNames: []string{"first"}}))
	node = start(t, io.Discard,
		"--data-dir", dir, "--secure", "--tls-cert", files.Certificate, "--tls-key", files.Key)
	t.Cleanup(func() { node.Stop() })
	t.Setenv("LOCKD_ADDR", node.URL)
	t.Setenv("LOCKD_DATA_DIR", dir)
	return node, dir, ca.File()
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

	files := testca.WriteFiles(t, t.TempDir(), testca.New(t).Issue(testca.Request{DNSNames: []string{"ci"}}))
	certificate := []string{"--client-cert", files.Certificate, "--client-key", files.Key}
	wantExit(t, cli.ExitFailed, anonymous, append([]string{"access", "list"}, certificate...)...)

	// Without LOCKD_DATA_DIR, a port other than the default may be a tunnel to another cluster.
	t.Chdir(filepath.Dir(dir))
	if err := os.Symlink(dir, datadir.Default); err != nil {
		t.Fatal(err)
	}
	t.Setenv("LOCKD_DATA_DIR", "")
	wantExit(t, cli.ExitFailed, anonymous, "access", "list", "--addr", node.URL)
}

func TestAdminSocketWithOwnCertificates(t *testing.T) {
	node, dir, caFile := startNodeWithOwnCertificate(t)
	plain := node.URL[len("https://"):]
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
			{"--addr", proc.RefusingAddress(t)}, {"--addr", other.URL}, {"--addr", other.URL, "--cacert", otherCA},
		} {
			// The command would retry for a long time, while the admin socket would respond immediately.
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			args := append([]string{"access", "token", "for-staging", "admin"}, flags...)
			if clitest.Prepare(t, args...)(ctx, io.Discard, io.Discard) == cli.ExitOK {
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
	defer node.Stop()
	t.Setenv("LOCKD_DATA_DIR", dir)
	wantExit(t, cli.ExitOK, "no credentials", "access", "whoami", "--addr", node.URL)
}
