//go:build curl

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/testissuer"
)

// newRecipeShell returns a shell with a secured node, in which a mock stands for GitHub's issuer. A block that names any
// other server fails the test before it runs, so that no test contacts a real issuer.
func newRecipeShell(t *testing.T, issuer *testissuer.Issuer) *manual.Shell {
	t.Helper()
	shell := newNodeShell(t)
	shell.Rewrite = func(text string) string {
		text = strings.ReplaceAll(text, "https://token.actions.githubusercontent.com", issuer.URL)
		for _, url := range regexp.MustCompile(`\w+://\S+`).FindAllString(text, -1) {
			if url != issuer.URL {
				t.Fatalf("the recipe names %s, which has no mock", url)
			}
		}
		return text
	}
	serveInBackground(shell, "lockd serve --secure", "--secure")
	return shell
}

func writeRecipeFile(t *testing.T, shell *manual.Shell, name, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(shell.Dir, name), []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
}

func TestRunnerWithAStoredAccessToken(t *testing.T) {
	t.Parallel()
	shell := newRecipeShell(t, testissuer.New(t))
	shell.Run(manual.Blocks(t, "docs/deployments.md", "Prepare the runner")...)
	const runner = "LOCKD_ADDR=https://$LOCKD_ADDR LOCKD_CACERT=lockd-ca.pem LOCKD_TOKEN=$(cat deploy.token) "
	output, _ := shell.Script(runner + "lockd run -w 30m production -- lockd access whoami")
	wantInOutput(t, output, "deploy")
	shell.Script(runner + "lockd status production")
	wantRefused(t, shell, runner+"lockd run staging -- true", "lock:default/staging")
}

func TestJWTPageGitHubActions(t *testing.T) {
	t.Parallel()
	blocks := manual.Blocks(t, "docs/ci-logins.md", "GitHub Actions")
	issuer := testissuer.New(t)
	runner := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer request-token" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		claims := testissuer.Claims{"sub": "repo:acme/shop:ref:refs/heads/main", "aud": r.URL.Query().Get("audience")}
		fmt.Fprintf(w, `{"value":%q}`, issuer.Sign(claims))
	}))
	t.Cleanup(runner.Close)

	shell := newRecipeShell(t, issuer)
	shell.Run(blocks[0])
	writeRecipeFile(t, shell, "deploy", "#!/bin/sh\nlockd access whoami\n")
	inWorkflow := func(key string) string {
		return regexp.MustCompile(key + `: (.*)`).FindStringSubmatch(blocks[1].Text())[1]
	}
	shell.Script("export LOCKD_GITHUB_AUDIENCE=" + inWorkflow("LOCKD_GITHUB_AUDIENCE"))
	shell.Script("export ACTIONS_ID_TOKEN_REQUEST_TOKEN=request-token " +
		"ACTIONS_ID_TOKEN_REQUEST_URL='" + runner.URL + "/?api-version=2.0'")
	output, _ := shell.Script("(" + inWorkflow("- run") + ")")
	wantInOutput(t, output, "github:repo:acme/shop:ref:refs/heads/main")

	// The page promises that its grant fits the deploy recipes.
	steps := regexp.MustCompile(`- run: (.*lockd run .* production .*)`).
		FindAllStringSubmatch(manual.Read(t, "docs/deployments.md"), -1)
	if len(steps) == 0 {
		t.Fatal("no recipe deploys with the lock production")
	}
	for _, step := range steps {
		output, _ := shell.Script("(GITHUB_RUN_NUMBER=1 GITHUB_SHA=abc; " + step[1] + ")")
		wantInOutput(t, output, "github:repo:acme/shop:ref:refs/heads/main")
	}
	shell.Script(`(LOCKD_LEASE=$(lockd acquire --ttl 30s production) && export LOCKD_LEASE &&
		lockd keepalive && lockd release)`)
	wantRefused(t, shell, "lockd run staging -- true", "lock:default/staging")

	pullRequest := issuer.JWT("repo:acme/shop:pull_request", time.Hour)
	wantRefused(t, shell, "LOCKD_TOKEN="+pullRequest+" lockd run production -- true", "grant")
}

func TestJWTPageKubernetes(t *testing.T) {
	t.Parallel()
	blocks := manual.Blocks(t, "docs/ci-logins.md", "Kubernetes")
	issuer := testissuer.New(t)
	shell := newRecipeShell(t, issuer)
	shell.Script(fmt.Sprintf(`kubectl() {
  case "$*" in
    "get --raw /.well-known/openid-configuration") echo '{"issuer":%q}' ;;
    "get --raw /openid/v1/jwks") echo '%s' ;;
    *) return 1 ;;
  esac
}`, issuer.URL, issuer.JWKS()))
	shell.Run(blocks[0])

	claims := testissuer.Claims{"sub": "system:serviceaccount:reports:nightly", "aud": []string{"lockd"}}
	writeRecipeFile(t, shell, "token", issuer.Sign(claims))
	output, _ := shell.Script("LOCKD_TOKEN_FILE=token lockd run reports/sales -- lockd access whoami")
	wantInOutput(t, output, "k8s:system:serviceaccount:reports:nightly")
	if n := issuer.Requests(); n > 0 {
		t.Errorf("the node has sent %d requests to an issuer whose keys it has", n)
	}
}
