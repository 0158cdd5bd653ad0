//go:build slow

package clientcmd_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"lockd/cmd/lockd/datadir"
	"lockd/internal/testing/testissuer"
)

const (
	runnerToken = "runner-5ec7e7"
	// githubAudience has characters that a query must escape.
	githubAudience = "https://lockd.example.com/?a=b&c d"
)

// serveJWT responds as GitHub documents it: the request has the runner's token and adds the audience to the URL's
// query, and the response has the JWT in "value".
func serveJWT(w http.ResponseWriter, r *http.Request, issuer *testissuer.Issuer, life time.Duration) {
	query := r.URL.Query()
	if r.Method != http.MethodGet || !strings.EqualFold(r.Header.Get("Authorization"), "bearer "+runnerToken) ||
		query.Get("api-version") != "2.0" {
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	claims := testissuer.Claims{"aud": query.Get("audience"), "exp": time.Now().Add(life).Unix()}
	fmt.Fprintf(w, `{"count":1,"value":%q}`, issuer.Sign(claims))
}

func TestGitHubLogin(t *testing.T) {
	t.Parallel()
	issuer, data, bin := testissuer.New(t), t.TempDir(), t.TempDir()
	node := start(t, io.Discard, "--data-dir", data, "--secure")
	t.Cleanup(func() { node.Stop() })
	mustRun(t, "access", "issuer", "add", "github", "--url", issuer.URL, "--audience", githubAudience,
		"--data-dir", data)
	mustRun(t, "access", "allow", "github:job", "lock:deploy", "--data-dir", data)
	if err := os.Symlink(os.Args[0], filepath.Join(bin, "lockd")); err != nil {
		t.Fatal(err)
	}

	// An endpoint serves the nth request.
	type endpoint func(w http.ResponseWriter, r *http.Request, n int)
	lasting := func(life time.Duration) endpoint {
		return func(w http.ResponseWriter, r *http.Request, _ int) { serveJWT(w, r, issuer, life) }
	}
	status := func(code int) endpoint {
		return func(w http.ResponseWriter, _ *http.Request, _ int) { http.Error(w, runnerToken, code) }
	}
	hanging := func(_ http.ResponseWriter, r *http.Request, _ int) { <-r.Context().Done() }
	onceThen := func(first, later endpoint) endpoint {
		return func(w http.ResponseWriter, r *http.Request, n int) {
			if n == 1 {
				first(w, r, n)
			} else {
				later(w, r, n)
			}
		}
	}
	working, brief := lasting(5*time.Minute), lasting(3*time.Second)
	const (
		whoami = `lockd access whoami | grep -o -m1 'github:job\|admin' | head -1`
		lease  = `export LOCKD_LEASE; LOCKD_LEASE=$(lockd acquire --ttl 1h $a); `
	)
	for name, tt := range map[string]struct {
		endpoint
		script, stdout, stderr string
	}{
		"before the local admin token": {working, whoami, "github:job", ""},
		"after LOCKD_TOKEN":            {hanging, `export LOCKD_TOKEN=$(cat $admin); ` + whoami, "admin", ""},
		"after the token file":         {hanging, `export LOCKD_TOKEN_FILE=$admin; ` + whoami, "admin", ""},
		"not at the admin socket": {hanging, `lockd access list --data-dir $LOCKD_DATA_DIR >/dev/null; echo $?`,
			"0", ""},
		"nested runs":   {working, `lockd run $a -- lockd run $a -- lockd run $a.2 -- ` + whoami, "github:job", ""},
		"several steps": {working, lease + `lockd keepalive >&2 && lockd release --lock-delay 1s; echo $?`, "0", ""},
		"a wait and a hold outlast their JWTs": {brief,
			`lockd run --ttl 1h $a -- sh -c 'echo >started; sleep 4; echo one' &
			read x <started; lockd run $a -- echo two; wait $!; echo $?`, "one two 0", ""},
		"a failure that passes": {onceThen(status(503), working), whoami, "github:job", ""},
		"a later failure": {onceThen(brief, status(500)), `lockd run --ttl 6s --grace 0s $a -- sleep 9; echo $?
			LOCKD_TOKEN_FILE=$admin lockd run -n $a -- echo free`, "0 free", "the last one stays in use"},
		"a later hang": {onceThen(brief, hanging), `lockd run --ttl 6s --grace 0s $a -- sleep 9; echo $?
			LOCKD_TOKEN_FILE=$admin lockd run -n $a -- echo free`, "0 free", ""},
		"a hang between steps": {onceThen(working, hanging), lease + `lockd keepalive >&2 && lockd release; echo $?`,
			"0", ""},
		"no permission": {working, `ACTIONS_ID_TOKEN_REQUEST_URL= lockd run $a -- echo ran; echo $?`,
			"125", `needs "id-token: write"`},
		"a refusal": {status(403), `lockd acquire --ttl 30s $a; echo $?`, "1", "status 403; check that the job"},
		"no JWT":    {status(200), `lockd locks; echo $?`, "1", "has no JWT"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var requests atomic.Int64
			runner := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				tt.endpoint(w, r, int(requests.Add(1)))
			}))
			defer runner.Close()
			var stdout, stderr strings.Builder
			cmd := exec.Command("timeout", fmt.Sprint(hangTimeout.Seconds()), "sh", "-c", "mkfifo started\n"+tt.script)
			cmd.Dir, cmd.Stdout, cmd.Stderr = t.TempDir(), &stdout, &stderr
			cmd.Env = append(os.Environ(), runMainVariable+"=1", "PATH="+bin+":"+os.Getenv("PATH"),
				"LOCKD_ADDR="+node.URL, "LOCKD_DATA_DIR="+data, "admin="+filepath.Join(data, datadir.AdminToken),
				"a=deploy/"+strings.ReplaceAll(name, " ", "-"), "LOCKD_GITHUB_AUDIENCE="+githubAudience,
				"ACTIONS_ID_TOKEN_REQUEST_URL="+runner.URL+"/idtoken?api-version=2.0",
				"ACTIONS_ID_TOKEN_REQUEST_TOKEN="+runnerToken)
			err := cmd.Run()
			got := strings.Join(strings.Fields(stdout.String()), " ")
			if err != nil || got != tt.stdout || !strings.Contains(stderr.String(), tt.stderr) ||
				strings.Contains(stderr.String(), runnerToken) {
				t.Errorf("%v\nstdout: %s\nwant:   %s\nstderr: %s\nwant:   %s", err, got, tt.stdout, &stderr, tt.stderr)
			}
		})
	}
}
