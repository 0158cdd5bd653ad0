package accesscmd_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
	"lockd/internal/access"
)

func TestLocalCommandsWorkAfterARotation(t *testing.T) {
	_, dir := startLocalSecuredNode(t)
	path := filepath.Join(dir, datadir.AdminToken)
	rotate := func(token string, flags ...string) (stdout, stderr string) {
		return mustRunAccess(t, append([]string{"rotate", string(access.FindTokenID(token)), "--grace=0s"}, flags...)...)
	}
	for _, flags := range [][]string{nil, {"--output=json"}, {"--data-dir", dir}} {
		old := readAdminToken(t, dir)
		printed, _ := rotate(old, flags...)
		if stored := readAdminToken(t, dir); stored == old || !strings.Contains(printed, stored) {
			t.Fatalf("with %v, admin.token does not have the successor", flags)
		}
		mustRunAccess(t, "list")
	}

	admin := readAdminToken(t, dir)
	other, _ := mustRunAccess(t, "token", "admin", "admin")
	copied := filepath.Join(t.TempDir(), datadir.AdminToken)
	if err := os.WriteFile(copied, []byte(other), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, stderr := rotate(other, "--token-file", copied); !strings.Contains(stderr, copied+" still has the old token") {
		t.Errorf("no reminder of the user's own file: %s", stderr)
	}
	if readAdminToken(t, dir) != admin {
		t.Error("the rotation of another token has changed admin.token")
	}

	t.Setenv("LOCKD_DATA_DIR", t.TempDir())
	t.Setenv("LOCKD_TOKEN_FILE", path)
	t.Setenv("LOCKD_CACERT", filepath.Join(dir, datadir.Authorities))
	rotate(admin)
	mustRunAccess(t, "list")

	// The successor is shown only once, so it must be printed even if it cannot be stored.
	if err := os.MkdirAll(filepath.Join(path+".new", "obstacle"), 0o700); err != nil {
		t.Fatal(err)
	}
	status, stdout, stderr := lockd(t, "access", "rotate", readAdminToken(t, dir))
	if status != cli.ExitFailed || !access.IsToken(stdout) || !strings.Contains(stderr, "lockd access recover") {
		t.Errorf("exit status %d: %s", status, stderr)
	}
}

func TestRefusedOperatorLearnsOfRecover(t *testing.T) {
	_, dir := startLocalSecuredNode(t)
	wantRefusal := func(text string, wantsHint bool) {
		t.Helper()
		for _, command := range [][]string{
			{"release"}, {"keepalive"}, {"acquire", "--ttl=30s", "b"}, {"acquire", "--ttl=30s", "-n", "b"},
		} {
			status, _, stderr := lockd(t, command...)
			hasHint := strings.Contains(stderr, `"lockd access recover"`)
			if status != cli.ExitFailed || !strings.Contains(stderr, text) || hasHint != wantsHint {
				t.Errorf("%v: exit status %d, want %q, with a hint: %v\n%s", command, status, text, wantsHint, stderr)
			}
		}
	}
	t.Setenv("LOCKD_LEASE", wantExit(t, cli.ExitOK, "", "acquire", "--ttl=30s", "a"))
	revoked := readAdminToken(t, dir)
	mustRunAccess(t, "revoke", revoked)
	wantRefusal("the token is not valid", true)

	if err := os.Remove(filepath.Join(dir, datadir.AdminToken)); err != nil {
		t.Fatal(err)
	}
	wantRefusal("LOCKD_TOKEN", true)

	t.Setenv("LOCKD_TOKEN", revoked) // as a job has it
	wantRefusal("the token is not valid", false)
}

func TestRevokeTakesAWholeToken(t *testing.T) {
	node, dir := startLocalSecuredNode(t)
	leaked, _ := mustRunAccess(t, "token", "ci", "read")
	if got, _ := mustRunAccess(t, "revoke", leaked); got != string(access.FindTokenID(leaked))+" is refused by n1" {
		t.Errorf("revoke prints %q", got)
	}
	if got := node.StatusAs(t, leaked, "GET", "/v1/leases"); got != http.StatusUnauthorized {
		t.Errorf("with the revoked token: %d", got)
	}
	if _, stderr := mustRunAccess(t, "revoke", readAdminToken(t, dir)); !strings.Contains(stderr, "lockd access recover") {
		t.Errorf("no hint after revoking the local admin token: %q", stderr)
	}
}

func TestRecoverShowsTheIDOfItsToken(t *testing.T) {
	_, dir := startLocalSecuredNode(t)
	stdout, stderr := mustRunAccess(t, "recover")
	token := readAdminToken(t, dir)
	id := string(access.FindTokenID(token))
	if !strings.Contains(stderr, "token "+id+"; earlier admin tokens stay valid") || strings.Contains(stderr, token) {
		t.Errorf("stderr must have the id %s, and not the token: %s", id, stderr)
	}
	if !strings.Contains(stdout, "admin.token has a new admin token, until ") || strings.Contains(stdout, id) {
		t.Errorf("stdout has changed for scripts: %s", stdout)
	}

	const hint = "LOCKD_DATA_DIR"
	t.Setenv("LOCKD_DATA_DIR", t.TempDir())
	_, elsewhere := mustRunAccess(t, "recover", "--data-dir", dir)
	if strings.Contains(stderr, hint) || !strings.Contains(elsewhere, hint) {
		t.Errorf("want %s only if commands would miss the token:\n%s\n%s", hint, stderr, elsewhere)
	}
}

func TestOnlyTheIDOfATokenIsSent(t *testing.T) {
	paths := make(chan string, 1)
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		paths <- strings.TrimSuffix(r.RequestURI, "/rotate")
		http.NotFound(w, r)
	}))
	defer node.Close()
	token, id, _ := access.NewToken([access.TokenRandomBytes]byte([]byte("twenty-five random bytes!")))
	secret, path := token[len("lockd_12345678_"):], "/v1/access/tokens/"+string(id)
	for arg, want := range map[string]string{
		token: path, `"Bearer ` + token + "\"\r\n": path, "LOCKD_TOKEN=" + token: path, token[:30]: path,
		string(id) + "\n": path, secret: "", token[1:]: "", "": "",
	} {
		for _, verb := range []string{"revoke", "rotate"} {
			status, stdout, stderr := lockd(t, "access", verb, arg, "--addr", node.URL)
			got := ""
			if len(paths) > 0 {
				got = <-paths
			}
			if got != want || status == cli.ExitOK || strings.Contains(stdout+stderr, secret[:10]) {
				t.Errorf("%s %q requests %q, exits with %d and prints %s%s", verb, arg, got, status, stdout, stderr)
			}
		}
	}
}

func TestListShowsWhenTokensWereLastUsed(t *testing.T) {
	node, _ := startLocalSecuredNode(t)
	used, _ := mustRunAccess(t, "token", "used", "read")
	unused, _ := mustRunAccess(t, "token", "unused", "read")
	before := time.Now().Truncate(time.Second)
	node.StatusAs(t, used, "GET", "/v1/leases")
	node.StatusAs(t, unused[:len(unused)-1], "GET", "/v1/leases") // a wrong secret is no use

	text, _ := mustRunAccess(t, "list", "--output=json")
	var p api.AccessPolicy
	if err := json.Unmarshal([]byte(text), &p); err != nil || len(p.Tokens) != 3 || p.LastUsedSince.IsZero() {
		t.Fatalf("%v: %s", err, text)
	}
	table, note := mustRunAccess(t, "list")
	for _, token := range p.Tokens {
		if isUsed := token.Name != "unused"; token.LastUsedAt.IsZero() == isUsed {
			t.Errorf("%s was last used at %v", token.Name, token.LastUsedAt)
		}
		row := token.ID + ` +never +` + token.LastUsedAt.Format("2006-01-02 15:04")
		if token.Name == "used" && (token.LastUsedAt.Before(before) || !regexp.MustCompile(row).MatchString(table)) {
			t.Errorf("the use after %v is at %v, and the table is\n%s", before, token.LastUsedAt, table)
		}
	}
	if !strings.Contains(note, "LAST-USED may lack uses before") {
		t.Errorf("the list does not say what it lacks: %q", note)
	}
}
