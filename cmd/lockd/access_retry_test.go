package main

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
	"lockd/internal/testing/clitest"
	"lockd/internal/testing/testenv"
)

// accessClient sends requests under /v1/access to a secured node.
type accessClient struct {
	t     *testing.T
	node  *clitest.Node
	token string
}

// send returns the body of the response, which must have the status want. key may be "".
func (c accessClient) send(want int, key, method, path, body string) string {
	c.t.Helper()
	r, err := http.NewRequest(method, c.node.URL+"/v1/access"+path, strings.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	r.Header.Set("Authorization", "Bearer "+c.token)
	if key != "" {
		r.Header.Set("Idempotency-Key", key)
	}
	resp, err := c.node.HTTPClient(c.t).Do(r)
	if err != nil {
		c.t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != want {
		c.t.Fatalf("%s %s with the key %q: %d %s, %v; want %d", method, path, key, resp.StatusCode, text, err, want)
	}
	return string(text)
}

// lastUse is the only part of a response that can change without a request: nodes report it in the background.
var lastUse = regexp.MustCompile(`,"last_used_at":"[^"]*"`)

// sendTwice is send with a retry, which must get the same response.
func (c accessClient) sendTwice(want int, key, method, path, body string) string {
	c.t.Helper()
	first := c.send(want, key, method, path, body)
	retry := c.send(want, key, method, path, body)
	if lastUse.ReplaceAllString(retry, "") != lastUse.ReplaceAllString(first, "") {
		c.t.Errorf("%s %s: the retry gets %s, and the first attempt got %s", method, path, retry, first)
	}
	return first
}

func decodeAccessResponse[T any](t *testing.T, text string) (decoded T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &decoded); err != nil {
		t.Fatal(err)
	}
	return decoded
}

func TestAccessChangesTakeEffectOnce(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(testenv.ShortTempDir(t), "data")
	node := start(t, io.Discard, "--data-dir", dir, "--secure")
	node.Authorities = filepath.Join(dir, datadir.Authorities)
	c := accessClient{t, node, readAdminToken(t, dir)}
	newToken := decodeAccessResponse[api.NewAccessToken]

	const create = `{"name":"ci","rules":["admin"]}`
	created := c.sendTwice(201, "k", "POST", "/tokens", create)
	old := newToken(t, created)
	if got := c.send(201, `"k"`, "POST", "/tokens", `{"ttl":"2160h", "rules":["admin"], "name":"ci"}`); got != created {
		t.Errorf("another spelling gets %s, want %s", got, created)
	}
	c.send(422, "k", "POST", "/tokens", `{"name":"ci","rules":["read"]}`)
	c.send(400, `"k`, "POST", "/tokens", create)

	// Another token of the same caller cannot derive the secret.
	twin := newToken(t, c.send(201, "", "POST", "/tokens", `{"name":"admin","rules":["admin"]}`))
	accessClient{t, node, twin.Token}.send(422, "k", "POST", "/tokens", create)

	rotate := "/tokens/" + old.ID + "/rotate"
	rotated := c.sendTwice(201, "k", "POST", rotate, "")
	c.send(422, "k", "POST", rotate, `{"ttl":"1h"}`)
	c.sendTwice(200, "k", "DELETE", "/tokens/"+old.ID, "")
	c.send(404, "other", "DELETE", "/tokens/"+old.ID, "")
	c.send(404, "other", "POST", rotate, "")
	c.send(409, "k", "POST", "/tokens", create)
	if got := c.send(201, "k", "POST", rotate, ""); got != rotated {
		t.Errorf("without the old token, the retry gets %s, want %s", got, rotated)
	}

	c.send(200, "allow", "PUT", "/grants/anyone", `{"rules":["lock:jobs"]}`)
	c.send(200, "deny", "PUT", "/grants/anyone", `{"rules":[]}`)
	c.send(200, "allow", "PUT", "/grants/anyone", `{"rules":["lock:jobs"]}`)

	c.token = newToken(t, rotated).Token
	p := decodeAccessResponse[api.AccessPolicy](t, c.send(200, "", "GET", "", ""))
	if len(p.Tokens) != 3 || len(p.Grants) != 0 {
		t.Errorf("want two tokens of admin, one of ci and no grant: %+v", p)
	}

	c.sendTwice(201, "k", "POST", "/invitations", `{"node":"n2"}`)
	c.send(422, "k", "POST", "/invitations", `{"node":"n2","uses":2}`)
	c.sendTwice(200, "k", "POST", "/rotate-lease-key", "")
	c.send(422, "k", "POST", "/rotate-lease-key", `{"grace":"2h"}`)
	c.sendTwice(200, "k", "POST", "/secure", "")
	c.send(200, "k", "POST", "/rotate-authority", "")
	node.Stop()
}

func TestAccessCommandRetriesWithOneKey(t *testing.T) {
	keys := make(chan string, 2)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		keys <- r.Header.Get("Idempotency-Key")
		if len(keys) == 1 {
			w.WriteHeader(http.StatusGatewayTimeout)
		}
		io.WriteString(w, "{}")
	}))
	defer server.Close()
	status, _, stderr := lockd(t, "access", "token", "ci", "read", "--addr", server.URL)
	if status != cli.ExitOK || len(keys) != 2 {
		t.Fatalf("exit status %d after %d requests: %s", status, len(keys), stderr)
	}
	if first, retry := <-keys, <-keys; first == "" || first != retry {
		t.Errorf("the keys are %q and %q", first, retry)
	}
}
