//go:build slow

package e2e

import (
	"archive/zip"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	lockclient "lockd/client"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
)

// secretFinder finds known secrets in texts, also parts of them.
type secretFinder struct{ pieces map[string]string } // the name of the secret, by piece

// pieceLength is long enough that no piece is in a text by chance.
const pieceLength = 12

func (f *secretFinder) add(name, secret string) {
	for i := range len(secret) - pieceLength + 1 {
		f.pieces[secret[i:i+pieceLength]] = name
	}
}

// addBytes adds a secret that is no text, in all forms in which programs print bytes.
func (f *secretFinder) addBytes(name string, secret []byte) {
	f.add(name, string(secret))
	f.add(name, hex.EncodeToString(secret))
	f.add(name, strings.ToUpper(hex.EncodeToString(secret)))
	f.add(name, strconv.Quote(string(secret)))
	f.add(name, strings.Trim(fmt.Sprint(secret), "[]"))
	for shift := range 3 { // the position in a longer value changes the characters
		f.add(name, base64.RawStdEncoding.EncodeToString(secret[shift:]))
		f.add(name, base64.RawURLEncoding.EncodeToString(secret[shift:]))
	}
}

// find returns the name of a secret in a text, and the text around it, or "".
func (f *secretFinder) find(text string) (name, where string) {
	for i := range len(text) - pieceLength + 1 {
		if name, found := f.pieces[text[i:i+pieceLength]]; found {
			return name, text[max(i-200, 0):min(i+100, len(text))]
		}
	}
	return "", ""
}

// secretRun uses a cluster, and remembers all secrets and all answers.
type secretRun struct {
	*securedCluster
	secretFinder
	madeWith map[string]string // the idempotency key of the request that made a secret, by secret
	texts    []recordedText
}

type recordedText struct{ origin, text string }

func (r *secretRun) record(origin, text string) {
	r.texts = append(r.texts, recordedText{origin, text})
}

// ask sends a request. The secret that the answer makes is removed from what is searched.
func (r *secretRun) ask(token, url string, q lockclient.Request) (body m) {
	r.t.Helper()
	c := lockclient.New()
	c.Credentials.AccessToken = token
	resp, err := c.SendTo(r.t.Context(), url, q)
	if resp == nil {
		r.t.Fatalf("%s %s: %v", q.Method, q.Path, err)
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	if err != nil {
		r.t.Fatal(err)
	}
	text := fmt.Sprint(resp.Header, string(raw))
	if json.Unmarshal(raw, &body) == nil && q.Method == http.MethodPost {
		for _, field := range []string{"lease", "token"} {
			secret, _ := body[field].(string)
			key, isKnown := r.madeWith[secret]
			switch {
			case secret == "":
				continue
			case !isKnown:
				r.madeWith[secret] = q.IdempotencyKey
				r.add("the "+field+" of "+q.Path, secretPart(secret))
			case !strings.Contains(fmt.Sprint(q.Body), secret) && (key == "" || key != q.IdempotencyKey):
				continue
			}
			text = strings.ReplaceAll(text, secret, "")
		}
	}
	r.record(q.Method+" "+q.Path, text)
	return body
}

// secretPart returns a lease or a token without its id, which is public.
func secretPart(secret string) string { return secret[strings.LastIndexAny(secret, "._")+1:] }

// followEvents returns a channel that gets the events of a namespace when the node has ended.
func (r *secretRun) followEvents(n *proc.Node) <-chan string {
	r.t.Helper()
	c := lockclient.New()
	c.Credentials.AccessToken = r.adminToken
	stream, err := c.SendTo(r.t.Context(), n.URL, get("/v1/namespaces/jobs/events"))
	if err != nil {
		r.t.Fatal(err)
	}
	events := make(chan string, 1)
	go func() {
		defer stream.Body.Close()
		text, _ := io.ReadAll(stream.Body) // the end of the node is an error
		events <- string(text)
	}()
	return events
}

// runCommand runs a command line that must not print any secret.
func (r *secretRun) runCommand(succeeds bool, environ []string, args ...string) {
	r.t.Helper()
	cmd := exec.Command(proc.BuildBinary(r.t), args...)
	cmd.Env = append(os.Environ(), environ...)
	output, err := cmd.CombinedOutput()
	if (err == nil) != succeeds {
		r.t.Errorf("lockd %s: %v: %s", args, err, output)
	}
	r.record("lockd "+strings.Join(args, " "), string(output))
}

// newKey returns an idempotency key.
func (r *secretRun) newKey() string {
	key := rand.Text()
	r.add("an idempotency key", key)
	return key
}

// learnKeys adds the keys of the nodes, and the cluster's key from a backup.
func (r *secretRun) learnKeys() {
	r.t.Helper()
	for _, n := range r.Nodes {
		f := testca.FilesIn(r.nodeCerts.dirOf(n.Name))
		pair, err := tls.LoadX509KeyPair(f.Certificate, f.Key)
		if err != nil {
			r.t.Fatal(err)
		}
		key, err := pair.PrivateKey.(*ecdsa.PrivateKey).Bytes()
		if err != nil {
			r.t.Fatal(err)
		}
		r.addBytes("the key of "+n.Name, key)
	}
	file := filepath.Join(r.t.TempDir(), "backup.zip")
	r.runCommand(true, []string{"LOCKD_TOKEN=" + r.adminToken}, "cluster", "backup", file, "--addr", r.Nodes[0].URL)
	archive, err := zip.OpenReader(file)
	if err != nil {
		r.t.Fatal(err)
	}
	defer archive.Close()
	entry, err := archive.Open("manifest.json")
	if err != nil {
		r.t.Fatal(err)
	}
	var manifest struct{ Secret []byte }
	if err := json.NewDecoder(entry).Decode(&manifest); err != nil || len(manifest.Secret) == 0 {
		r.t.Fatalf("the manifest of the backup has no key: %v", err)
	}
	r.addBytes("the cluster's key", manifest.Secret)
}

// useLocks sends the usual requests of a client, and some wrong ones with its secrets.
func (r *secretRun) useLocks(n *proc.Node, token string) {
	r.t.Helper()
	ask := func(q lockclient.Request) m { return r.ask(token, n.URL, q) }
	withKey := func(q lockclient.Request, key string) lockclient.Request { q.IdempotencyKey = key; return q }
	key := r.newKey()
	lease := ask(withKey(post("/v1/leases", m{"namespace": "jobs", "ttl": "10m", "owner": "me"}), r.newKey()))["lease"].(string)
	taken := ask(withKey(post(acquirePath("jobs", "one"), m{"ttl": "10m"}), key))
	ask(withKey(post(acquirePath("jobs", "one"), m{"ttl": "10m"}), key)) // repeated
	ask(withKey(post(acquirePath("jobs", "one"), m{"ttl": "11m"}), key)) // another request
	ask(post(acquirePath("jobs", "one"), m{"wait": "10ms"}))
	ask(post(acquirePath("jobs", "two"), m{"lease": lease}))
	ask(post("/v1/multilock/acquire", m{"lease": lease, "locks": []m{{"namespace": "jobs", "lock": "a"}, {"namespace": "jobs", "lock": "b"}}}))
	ask(post("/v1/leases/"+lease+"/keepalive", m{"ttl": "9m"}))
	ask(post("/v1/leases/keepalive", m{"leases": []any{lease, taken["lease"], lease + "x", token}}))
	for _, path := range []string{"/v1/leases/" + lease, "/v1/leases", "/v1/namespaces/jobs/locks", lockPath("jobs", "one"), "/v1/cluster"} {
		ask(get(path))
	}

	wrong := lease[:len(lease)-1]
	ask(post("/v1/leases/"+wrong+"/keepalive", nil))
	ask(post("/v1/leases/"+lease+"/renew", nil))
	ask(post(releasePath("jobs", "one"), m{"lease": lease}))
	ask(post(releasePath("jobs", "one"), m{"lease": token}))
	ask(post(releasePath("jobs", "one"), m{"lease": []string{lease}}))
	ask(post(acquirePath("jobs", "one"), m{"lease": lease, "ttl": "1s"}))
	ask(withKey(post(acquirePath("jobs", "one"), nil), `"`+key)) // no closing quote
	ask(get("/v1/leases?token=" + token))
	ask(get(lockPath("jobs", "one") + "/verify?token=" + token))
	for _, unknown := range []string{token[:len(token)-1], token + "0", r.adminToken[:20] + token[20:]} {
		r.ask(unknown, n.URL, get("/v1/namespaces"))
	}

	environ := []string{"LOCKD_ADDR=" + n.URL, "LOCKD_TOKEN=" + token, "LOCKD_LEASE=" + lease}
	r.runCommand(true, environ, "keepalive")
	r.runCommand(true, environ, "run", "jobs/three", "--", proc.BuildBinary(r.t), "status", "jobs/three")
	r.runCommand(false, append(environ, "LOCKD_ADDR="+proc.FreeAddress(r.t)), "keepalive")
	r.runCommand(false, append(environ, "LOCKD_TOKEN="+token+"0"), "keepalive")
	// The client sends no token unencrypted to an address that is not loopback, even if it leads to this node.
	r.runCommand(false, append(environ, "LOCKD_ADDR="+strings.Replace(n.URL, "127.0.0.1", "0.0.0.0", 1)), "release")
	r.runCommand(true, environ, "release")
	r.runCommand(false, environ, "release")
	ask(post(releasePath("jobs", "one"), m{"lease": taken["lease"]}))

	consul := r.consulURLs[n.Name]
	r.ask(token, consul, lockclient.Request{Method: "PUT", Path: "/v1/session/create", Body: m{"TTL": "1h"}})
	r.ask(token, consul, get("/v1/session/info/"+lease))
	r.ask(token+"0", consul, get("/v1/agent/self?token="+token))
}

// The secrets of tokens and leases, idempotency keys and the cluster's keys are nowhere but in
// the answers that made them: not in logs, audit lines, metrics, errors, other answers, and the
// stacks that a process prints when it ends.
func TestNoSecretLeaves(t *testing.T) {
	t.Parallel()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	r := &secretRun{
		securedCluster: startSecuredCluster(t, proc.Options{Output: log, NodeArgs: []string{"--log-level", "debug"}}),
		secretFinder:   secretFinder{make(map[string]string)}, madeWith: make(map[string]string),
	}
	r.add("the admin token", secretPart(r.adminToken))
	r.learnKeys()
	admin := func(method, path string, body any) m {
		return r.ask(r.adminToken, r.Nodes[0].URL, lockclient.Request{Method: method, Path: path, Body: body})
	}
	events := r.followEvents(r.Nodes[0])
	const tokens = "/v1/access/tokens"
	ci := admin("POST", tokens, m{"name": "ci", "rules": []string{"lock", "read"}})
	for _, n := range r.Nodes {
		r.useLocks(n, ci["token"].(string))
	}
	next := admin("POST", tokens+"/"+ci["id"].(string)+"/rotate", m{"grace": "0s"})["token"].(string)
	admin("POST", "/v1/access/rotate-lease-key", nil)
	r.learnKeys()
	r.useLocks(r.Nodes[1], next)
	r.ask(next, r.Nodes[1].URL, post(acquirePath("jobs", "taken"), nil))
	admin("POST", lockPath("jobs", "taken")+"/force-release", m{"reason": "test"})
	r.ask(next, r.Nodes[1].URL, post(acquirePath("jobs", "held"), m{"ttl": "5m"}))
	admin("DELETE", tokens+"/"+next, nil) // the whole token in place of its id
	leaked := admin("POST", tokens, m{"name": "leaked", "rules": []string{"read"}})["token"].(string)
	asAdmin := []string{"LOCKD_ADDR=" + r.Nodes[0].URL, "LOCKD_TOKEN=" + r.adminToken}
	r.runCommand(true, asAdmin, "access", "revoke", leaked)
	r.runCommand(false, asAdmin, "access", "revoke", leaked) // it is gone
	admin("PUT", "/v1/access/grants/anyone", m{"rules": []string{"metrics"}})
	admin("GET", "/v1/access", nil)
	admin("POST", "/v1/cluster/groups", m{"add": 1})
	for _, n := range r.Nodes {
		r.ask("", n.URL, get("/metrics"))
	}

	// One node dies, and the others end with the stacks of all goroutines, some of which serve
	// requests.
	r.Nodes[2].Kill()
	var waits sync.WaitGroup
	defer waits.Wait()
	for i, n := range r.Nodes[:2] {
		q := post(acquirePath("jobs", "held"), m{"wait": "5m"})
		q.IdempotencyKey = r.newKey()
		waits.Go(func() { proc.SendAs(t.Context(), next, n.URL, q) }) // gets no answer
		proc.Eventually(t, proc.Patience, "the request waits", func() bool {
			return r.askAsAdmin(n, get(lockPath("jobs", "held"))).NumberField("queue_length") == int64(i+1)
		})
	}
	for _, n := range r.Nodes[:2] {
		n.Signal(syscall.SIGQUIT)
		n.AwaitExit(proc.Patience)
	}
	output, err := os.ReadFile(log.Name())
	if err != nil {
		t.Fatal(err)
	}
	for _, part := range []string{"SIGQUIT: quit", "goroutine ", `"level":"debug"`, `"action":"force_release"`, `"target":"` + ci["id"].(string)} {
		if !strings.Contains(string(output), part) {
			t.Errorf("the output of the nodes has no %s: the test exercised too little", part)
		}
	}
	r.record("the output of the nodes", string(output))
	r.record("the stream of events", <-events)
	for _, recorded := range r.texts {
		if name, where := r.find(recorded.text); name != "" {
			t.Errorf("%s has %s: %s", recorded.origin, name, where)
		}
	}
	t.Logf("%d texts, %d bytes of output, %d pieces of secrets", len(r.texts), len(output), len(r.pieces))
}
