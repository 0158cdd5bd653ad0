//go:build python

package python_test

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path"
	"strings"
	"sync/atomic"
	"testing"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
)

// startProxy starts a server that passes a request on to the node if filter returns true.
func (n *testNode) startProxy(t *testing.T, filter func(http.ResponseWriter, *http.Request) bool) (addr string) {
	t.Helper()
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Addr()})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if filter(w, r) {
			proxy.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// dnsPrelude replaces the resolver: every name has the addresses in records, which begin as those in LOCKD_ADDR.
const dnsPrelude = `
import socket
addrs = os.environ["LOCKD_ADDR"].split(",")
records, resolve = list(addrs), socket.getaddrinfo
socket.getaddrinfo = lambda *args: [resolve(*addr.split(":"), 0, socket.SOCK_STREAM)[0] for addr in records]
lockd._DNS_RETRY_INTERVAL = 0
lockd._random.random = lambda: 0  # the shuffle keeps the resolver's order

def await_renewal(lock):
    end = lock._grant._valid_until
    while lock._grant._valid_until == end:
        lock.check()
        time.sleep(0.01)
`

func TestNameWithSeveralAddresses(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	t.Run("the first node hangs after the grant", func(t *testing.T) {
		t.Parallel()
		done := make(chan struct{})
		defer close(done)
		hanging := n.startProxy(t, func(_ http.ResponseWriter, r *http.Request) bool {
			if r.Host != "localhost" {
				t.Errorf("the Host is %s", r.Host)
			}
			if !strings.HasSuffix(r.URL.Path, "/granted/acquire") {
				<-done
				return false
			}
			return true
		})
		p := n.startWithAddrs(t, hanging+","+n.Addr(), dnsPrelude+`
waiter = threading.Thread(target=lambda: say(lockd.Client("localhost").lock("dns/overlap").release()))
waiter.start()
with lockd.Client("localhost", ttl=9).lock("dns/granted") as l:
    await_renewal(l)
waiter.join()
`)
		p.want("None")
		p.wantEnd()
	})
	t.Run("the name moves, and the resolver fails", func(t *testing.T) {
		t.Parallel()
		unavailable := n.startProxy(t, func(w http.ResponseWriter, _ *http.Request) bool {
			w.WriteHeader(http.StatusBadGateway)
			return false
		})
		p := n.startWithAddrs(t, unavailable+","+proc.RefusingAddress(t)+","+n.Addr(), dnsPrelude+`
answers, first = [addrs[:1], addrs[1:]], socket.getaddrinfo
def moving(*args):
    records[:] = answers.pop(0) if answers else records
    return first(*args)
def failing(*args):
    raise socket.gaierror("no such name")
socket.getaddrinfo = moving
client = lockd.Client("localhost")
with client.lock("dns/moved"):
    say(len(client._nodes))
    lockd._DNS_MAX_AGE = 0
    socket.getaddrinfo = failing
    say(client.state("dns/moved")["held"])
    socket.getaddrinfo = lambda *args: threading.Event().wait()
    say(client.state("dns/moved")["held"])
socket.getaddrinfo, lockd._NO_ANSWER_TIMEOUT = failing, 0
try:
    lockd.Client("localhost").state("a")
except lockd.LockdError as e:
    say(e)
`)
		p.want("2", "True", "True", "state of default/a: ask http://localhost: resolve localhost: no such name")
		p.wantEnd()
	})
}

// TLS checks the name, not the IP address, and a replaced CA file counts without a restart.
func TestReplacedCA(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	oldCA, newCA := testca.New(t), testca.New(t)
	server := httptest.NewUnstartedServer(httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Addr()}))
	certificate := newCA.Issue(testca.Request{DNSNames: []string{"localhost"}})
	server.TLS = &tls.Config{Certificates: []tls.Certificate{certificate}}
	server.StartTLS()
	defer server.Close()
	p := n.startWithAddrs(t, server.Listener.Addr().String(), dnsPrelude+`
def is_trusted(client):
    try:
        return not client.state("a")["held"]
    except lockd.LockdError as e:
        return "CERTIFICATE_VERIFY_FAILED" not in str(e) and e
def write_ca(text):
    with open(os.environ["LOCKD_CACERT"], "w") as f:
        f.write(text)
lockd._NO_ANSWER_TIMEOUT, lockd._CONNECT_TIMEOUT, lockd._CALL_TIMEOUT = 0, 30, 30
client = lockd.Client("https://localhost")
say(is_trusted(client))
write_ca(open(os.environ["NEW_CA"]).read())
say(is_trusted(client), is_trusted(lockd.Client("https://other.invalid")))
write_ca("")
say(is_trusted(client))
try:
    lockd.Client()
except OSError as e:
    say("LOCKD_CACERT" in str(e))
`, "LOCKD_CACERT="+oldCA.File(), "NEW_CA="+newCA.File())
	p.want("False", "True False", "True", "True")
	p.wantEnd()
}

// The proxy has a password and a sub-path, and decodes and cleans paths as nginx does.
func TestBehindProxy(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	addr := n.startProxy(t, func(w http.ResponseWriter, r *http.Request) bool {
		if user, password, _ := r.BasicAuth(); user != "me" || password != "p@ss/wörd" {
			w.WriteHeader(http.StatusUnauthorized)
			return false
		}
		r.Header.Del("Authorization")
		r.URL.Path, r.URL.RawPath = strings.TrimPrefix(path.Clean(r.URL.Path), "/sub"), ""
		return true
	})
	p := n.startWithAddrs(t, "http://me:p%40ss%2Fw%C3%B6rd@"+addr+"/sub/", `
client = lockd.Client(owner="me")
for name in "plain", "a/b", "/plain", "x/../plain", "50% a+b?#;":
    with client.lock("jobs/" + name):
        state = client.state("jobs/" + name)
        say(state["lock"], state["holders"][0]["owner"], client.state("jobs/plain")["held"])
l = client.lock("jobs/a/b")
say("has it")
input()
try:
    l.release()
except lockd.LockLost:
    say("lost")
`)
	p.want("plain me True", "a/b me False", "/plain me False", "x/../plain me False", "50% a+b?#; me False", "has it")
	n.Expire("jobs/a/b")
	p.proceed()
	p.want("lost")
	p.wantEnd()
}

func TestErrorHasEachNodesFailure(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	dead := proc.RefusingAddress(t)
	broken := n.startProxy(t, func(w http.ResponseWriter, _ *http.Request) bool {
		w.WriteHeader(http.StatusBadGateway)
		return false
	})
	p := n.startWithAddrs(t, "me:secret@"+dead+",me:secret@"+broken, fmt.Sprintf(`
# The time is over after the third failure, so that both nodes are tried however slow the machine is.
lockd._NO_ANSWER_TIMEOUT, skipped, clock, avoid = 1000, 0, lockd._clock, lockd.Client._avoid
def avoid_slowly(client, node):
    global skipped
    skipped += 400
    avoid(client, node)
lockd._clock, lockd.Client._avoid, lockd._MAX_TURN = lambda: clock() + skipped, avoid_slowly, float("inf")
client = lockd.Client()
for call in lambda: client.state("a"), lambda: client.lock("a", wait=0):
    try:
        call()
    except lockd.LockdError as e:
        say("%s: [Errno" in str(e), "%s: status 502" in str(e), "secret" in str(e))
`, dead, broken))
	p.want("True True False", "True True False")
	p.wantEnd()
}

func TestClosedClusterFailsEarly(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	var requests atomic.Int64
	addr := n.startProxy(t, func(w http.ResponseWriter, _ *http.Request) bool {
		requests.Add(1)
		http.Error(w, `{"code":"unavailable","detail":"restored","retry_after_ms":600000}`, http.StatusServiceUnavailable)
		return false
	})
	p := n.startWithAddrs(t, addr, `
lockd._HEDGE_DELAY = 50
try:
    lockd.Client().lock("a", wait=100)
except lockd.LockdError as e:
    say(e.code, e.detail)
`)
	p.want("unavailable restored")
	p.wantEnd()
	if requests.Load() != 1 {
		t.Errorf("%d requests, want 1", requests.Load())
	}
}

// A value works as people save it, or fails immediately with the variable's name and without the value.
func TestValuesFromEnvironment(t *testing.T) {
	t.Parallel()
	startNode(t).runScripts(t, `
def outcome(variable, value, read):
    os.environ[variable] = value
    try:
        return read(lockd.Client())
    except lockd.LockdError as e:
        return "refused" if variable in str(e) and "secret" not in str(e) else str(e)
token = lambda value: outcome("LOCKD_TOKEN", value, lockd.Client._read_token)
nodes = lambda value: outcome("LOCKD_ADDR", value, lambda client: str(client._nodes))
def token_in_file(data):
    with open("token", "wb") as f:
        f.write(data)
    return outcome("LOCKD_TOKEN_FILE", '"token"\n', lockd.Client._read_token)
forms = ["%s\r\n", ' "%s" ', "'%s'", "\ufeff%s", "Bearer %s", '"bearer  %s"\n', 'BEARER "%s"']
malformed = ['"%s', "%s x", "%s\nx", "%s\u200b", "Bearer", "'%s\""]
`, []script{
		{"token", `
say({token(form % "lockd_secret") for form in forms})
say({token(form.replace("%s", "lockd_secret")) for form in malformed + ["secret"]})
say({token(value) for value in ["", "17", "17,18\n"]})
`, []string{"{'lockd_secret'}", "{'refused'}", "{''}"}},
		{"token file", `
os.environ["LOCKD_TOKEN"] = "lockd_other"
say({token_in_file((form % "secret").encode()) for form in forms})
say({token_in_file(form.replace("%s", "secret").encode()) for form in malformed + [""]}, token_in_file(b"\xff"))
`, []string{"{'secret'}", "{'refused'} refused"}},
		{"the error names a file that is not UTF-8", `
with open("utf16", "w", encoding="utf-16") as f:
    f.write("secret")
try:
    lockd.Client(token_file="utf16").state("a")
except lockd.LockdError as e:
    say("the file utf16 (token_file) is malformed" in str(e), "UTF-8" in str(e))
`, []string{"True True"}},
		{"addresses", `
say({nodes(value) for value in ['"a:1, b:2"\n', "\ufeffa:1,b:2,", "'a:1','http://u:secret@b:2/'", "a:1,b:2,a:1"]})
say(nodes("HTTPS://[::1]:3/sub/"))
say({nodes(value) for value in [
    "a:1 b:2", "a:1\nb:2", '"a:1', "a:secret", "a:99999", "http://", "[::1",
    "u:secret/x@a", "u:1#secret@a", "u:secret,x@a",
]})
`, []string{"{'[http://a:1, http://b:2]'}", "[https://[::1]:3/sub]", "{'refused'}"}},
	})
}
