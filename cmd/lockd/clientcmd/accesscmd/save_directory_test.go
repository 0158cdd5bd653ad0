package accesscmd_test

import (
	"io"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
	"lockd/internal/access"
	"lockd/internal/platform"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testenv"
)

// saveClientDir creates a token for "job", and returns its directory and the command's messages.
func saveClientDir(t *testing.T, flags ...string) (dir, stderr string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "job")
	stdout, stderr := mustRunAccess(t, append([]string{"token", "job", "lock", "--save", dir}, flags...)...)
	if token := readSaved(t, dir, "token"); !access.IsToken(token) || strings.Contains(stdout+stderr, token) {
		t.Fatalf("the token must be saved, and not printed: %s%s", stdout, stderr)
	}
	return dir, stderr
}

// runAsClient runs a process of lockd that has only the directory, and returns its output.
func runAsClient(t *testing.T, dir string, args ...string) string {
	t.Helper()
	cmd := exec.Command(os.Args[0], args...)
	cmd.Env = append(os.Environ(), runMainVariable+"=1", "LOCKD_ADDR=", "LOCKD_DATA_DIR=", "LOCKD_CLIENT_DIR="+dir)
	output, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("lockd %v: %v: %s", args, err, output)
	}
	return string(output)
}

func TestSavedDirectoryConnectsAClient(t *testing.T) {
	node, data := startLocalSecuredNode(t)
	withToken, _ := saveClientDir(t, "--output=json")
	removeAdminToken(t, data)
	withSocket, stderr := saveClientDir(t)
	if !strings.Contains(stderr, node.URL) || !strings.Contains(stderr, "LOCKD_CLIENT_DIR") {
		t.Errorf("want the addresses and the next step: %s", stderr)
	}
	for _, dir := range []string{withToken, withSocket} {
		const show = `echo "$LOCKD_ADDR $LOCKD_CACERT $LOCKD_TOKEN_FILE [$LOCKD_CLIENT_DIR]"`
		want := node.URL + " " + dir + "/ca.pem " + dir + "/token []\n"
		if got := runAsClient(t, dir, "run", "a", "--", "sh", "-c", show); got != want {
			t.Errorf("the command prints %q, want %q", got, want)
		}
		for path, want := range map[string]os.FileMode{dir: 0o700, dir + "/token": 0o600} {
			if info, err := os.Stat(path); err != nil || info.Mode().Perm() != want {
				t.Errorf("%s: %v, %v", path, info, err)
			}
		}
	}

	// An inner run inherits the outer one's variables.
	inner := func(dir string) string {
		const script = `LOCKD_CLIENT_DIR=$1 "$0" run b -- true 2>&1; echo "status $?"`
		return runAsClient(t, withToken, "run", "a", "--", "sh", "-c", script, os.Args[0], dir)
	}
	same, other := inner(withToken), inner(withSocket)
	isRefused := strings.Contains(other, "another access token") && strings.Contains(other, "status 125")
	if same != "status 0\n" || !isRefused {
		t.Errorf("want an error only for another directory: %q, %q", same, other)
	}
}

func TestSaveWithOwnCertificates(t *testing.T) {
	_, _, caFile := startNodeWithOwnCertificate(t)
	dir, _ := saveClientDir(t, "--cacert", caFile)
	runAsClient(t, dir, "locks")

	// Through the admin socket, the command does not know the CA, and the cluster's own is the wrong one.
	dir, stderr := saveClientDir(t)
	path := filepath.Join(dir, "ca.pem")
	if !strings.Contains(stderr, "copy the certificate of the nodes' CA to "+path) {
		t.Errorf("no warning: %s", stderr)
	}
	if err := os.Symlink(caFile, path); err != nil {
		t.Fatal(err)
	}
	runAsClient(t, dir, "locks")
}

func TestSaveWhileAnOpenClusterIsSecured(t *testing.T) {
	data := testenv.ShortTempDir(t)
	node := start(t, io.Discard, "--data-dir", data)
	defer node.Stop()
	t.Setenv("LOCKD_ADDR", node.URL)
	t.Setenv("LOCKD_DATA_DIR", data)
	before, _ := saveClientDir(t, "--data-dir", data)
	runAsClient(t, before, "locks")

	mustRunAccess(t, "enable", "--yes")
	proc.Eventually(t, proc.Patience, "the directory has the cluster's CA", func() bool {
		_, stderr := saveClientDir(t)
		return strings.Contains(stderr, "https://") && !strings.Contains(stderr, "Warning")
	})
}

func TestSaveLeavesOutTheAddressOfATunnel(t *testing.T) {
	node, data := startLocalSecuredNode(t)
	target, err := url.Parse(node.URL)
	if err != nil {
		t.Fatal(err)
	}
	forwarder := httputil.NewSingleHostReverseProxy(target)
	forwarder.Transport = node.HTTPClient(t).Transport
	proxy := httptest.NewServer(forwarder)
	defer proxy.Close()
	// A loopback address that the nodes do not advertise is a tunnel, which other hosts lack.
	dir, _ := saveClientDir(t, "--addr", proxy.URL, "--token-file", filepath.Join(data, datadir.AdminToken))
	if got := savedAddresses(t, dir); got != node.URL {
		t.Errorf("the addresses are %q, want %q", got, node.URL)
	}
}

func TestSaveNeverLosesAToken(t *testing.T) {
	startLocalSecuredNode(t)
	dir, _ := saveClientDir(t)
	token := readSaved(t, dir, "token")
	other, _ := mustRunAccess(t, "token", "other", "read")
	advice := "lockd access rotate " + string(access.FindTokenID(token))
	wantExit(t, cli.ExitFailed, advice, "access", "token", "second", "lock", "--save", dir)
	wantExit(t, cli.ExitFailed, advice, "access", "rotate", other, "--save", dir)
	wantExit(t, cli.ExitFailed, "--save", "access", "token", "second", "lock", "--save", filepath.Join(dir, "token"))
	wantExit(t, cli.ExitUsage, "--save", "access", "token", "second", "lock", "--save=")
	list, _ := mustRunAccess(t, "list")
	if strings.Contains(list, "second") || strings.Count(list, "other") != 1 || readSaved(t, dir, "token") != token {
		t.Errorf("a refused command has changed a token:\n%s", list)
	}
}

// The directory may belong to another cluster, whose clients would fail with this cluster's CA.
func TestRefusedSaveChangesNoFile(t *testing.T) {
	startLocalSecuredNode(t)
	foreign, _ := saveClientDir(t)
	token := readSaved(t, foreign, "token")
	startLocalSecuredNode(t)
	ca := readSaved(t, foreign, "ca.pem")
	wantExit(t, cli.ExitFailed, "no token with this id", "access", "rotate", token, "--save", foreign)
	if readSaved(t, foreign, "ca.pem") != ca || readSaved(t, foreign, "token") != token {
		t.Error("a refused rotation has changed the directory")
	}

	empty := t.TempDir()
	wantExit(t, cli.ExitFailed, "nonsense", "access", "token", "job", "nonsense:rule", "--save", empty)
	if files, err := os.ReadDir(empty); err != nil || len(files) > 0 {
		t.Errorf("a refused token has left the files %v, %v", files, err)
	}
}

func TestRotateRefreshesTheDirectory(t *testing.T) {
	node, data := startLocalSecuredNode(t)
	dir, _ := saveClientDir(t)
	old, path := readSaved(t, dir, "token"), filepath.Join(dir, "token")
	edited := "# ours\n" + node.URL
	for name, text := range map[string]string{"addresses": edited, "ca.pem": "stale"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	owner := os.Geteuid()
	if owner == 0 {
		owner = 12345
	}
	if os.Chown(path, owner, -1) != nil || os.Chmod(path, 0o640) != nil {
		t.Fatal("cannot give the token to the job")
	}

	mustRunAccess(t, "rotate", old, "--grace=0s", "--save", dir)
	if savedAddresses(t, dir) != edited || readSaved(t, dir, "ca.pem") != readSaved(t, data, "ca.pem") {
		t.Error("want the edited addresses, and the current CA")
	}
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if user, _ := platform.FileOwner(info); user != owner || info.Mode().Perm() != 0o640 {
		t.Errorf("the token belongs to %d, with the mode %v", user, info.Mode())
	}
	if got := runAsClient(t, dir, "access", "whoami"); strings.Contains(got, string(access.FindTokenID(old))) {
		t.Errorf("the client still has the old token: %s", got)
	}
}

func TestMissingClientDirectory(t *testing.T) {
	node, data := startLocalSecuredNode(t)
	missing := filepath.Join(t.TempDir(), "missing")
	t.Setenv("LOCKD_ADDR", "")
	t.Setenv("LOCKD_CLIENT_DIR", missing)
	for _, line := range []string{"locks", "bench", "acquire --ttl=1m a", "acquire --ttl=1m a --addr=", "access list"} {
		wantExit(t, cli.ExitFailed, filepath.Join(missing, "addresses"), strings.Fields(line)...)
	}

	// These do not use it.
	wantExit(t, cli.ExitOK, "admin.token", "access", "recover")
	wantExit(t, cli.ExitOK, "admin", "access", "list", "--data-dir", data)
	wantExit(t, cli.ExitOK, "ready", "health", "--secure", "--listen", strings.TrimPrefix(node.URL, "https://"))
}
