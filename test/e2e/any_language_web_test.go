//go:build curl && slow

package e2e

import (
	"crypto/tls"
	"encoding/pem"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path"
	"regexp"
	"strings"
	"sync"
	"testing"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
)

// phpSettle logs its token. The form's field "then" can make it fail, or outlast the lock.
const phpSettle = `
function settle(string $name, int $token): void {
    file_put_contents('log', "$token\n", FILE_APPEND);
    if ($_POST['then'] == 'throw') throw new Exception();
    if ($_POST['then'] == 'pause') $GLOBALS['paused'] = 30;
}
`

// A frontFault handles a request in place of the node. attempt counts the requests of its kind from 1, and the kinds
// are "acquire", "cancel" and "release".
type frontFault func(w http.ResponseWriter, r *http.Request, node http.Handler, kind string, attempt int)

// startPHPPage serves the example, and returns its URL. Of its three addresses, the first refuses connections, and the
// second has the certificate of another CA.
func startPHPPage(s *exampleSite, fault frontFault) string {
	target, err := url.Parse(s.cluster.leader.URL)
	s.require(err)
	node := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target) }}
	var mu sync.Mutex
	attempts := make(map[string]int)
	front := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		kind := path.Base(r.URL.Path)
		if r.URL.Query().Has("cancel") {
			kind = "cancel"
		}
		mu.Lock()
		attempts[kind]++
		attempt := attempts[kind]
		mu.Unlock()
		fault(w, r, node, kind, attempt)
	}))
	s.t.Cleanup(front.Close)
	s.write("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: front.Certificate().Raw})))

	stranger := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		s.t.Error("the example trusts another CA")
	}))
	certificate := testca.New(s.t).Issue(testca.Request{})
	stranger.TLS = &tls.Config{Certificates: []tls.Certificate{certificate}}
	stranger.Config.ErrorLog = log.New(io.Discard, "", 0) // its handshakes must fail
	stranger.StartTLS()
	s.t.Cleanup(stranger.Close)

	address := proc.FreeAddress(s.t)
	nodes := "https://" + proc.RefusingAddress(s.t) + "," + stranger.URL + "," + front.URL
	s.start("env LOCKD_ADDR=" + nodes + " LOCKD_CACERT=ca.pem php -d display_errors=0 -S " + address + " index.php")
	proc.Eventually(s.t, proc.Patience, "PHP listens", func() bool {
		conn, err := net.Dial("tcp", address)
		return err == nil && conn.Close() == nil
	})
	return "http://" + address
}

func TestPHPWebRequest(t *testing.T) {
	t.Parallel()
	c := startExampleCluster(t)
	source := manual.Read(t, "docs/examples/web-request.php")
	source = replaceOnce(t, source, "namespaces/accounts", "namespaces/jobs")
	source = replaceOnce(t, source, "return (float)", "return ($GLOBALS['paused'] ?? 0) + (float)")
	source = replaceOnce(t, source, "now() + 5,", "now() + $_POST['patience'],") // a busy machine is no outage
	page := example{name: "web", lock: "jobs/$NAME a+b/c", files: map[string]string{"index.php": source + phpSettle}}

	pass := func(w http.ResponseWriter, r *http.Request, node http.Handler, _ string, _ int) { node.ServeHTTP(w, r) }
	// run posts the form, and checks the status, how often the work has run, and the lock's history.
	run := func(name, then string, fault frontFault, status, works int, history ...string) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := c.newSite(t, page, name)
			form := url.Values{"account": {strings.TrimPrefix(s.lock, "jobs/")}, "then": {then}, "patience": {"60"}}
			var holder *exampleRun
			switch name {
			case "outage":
				form.Set("patience", "0.5")
			case "busy":
				holder = s.start(`lockd run "` + s.lock + `" -- sh -c 'until [ -e "$DONE" ]; do sleep 0.1; done'`)
				proc.Eventually(t, proc.Patience, "a holder", func() bool { return s.state().Body["held"] == true })
			}
			response, err := http.PostForm(startPHPPage(s, fault), form)
			s.require(err)
			s.require(response.Body.Close())
			if response.StatusCode != status || len(s.tokens()) != works {
				t.Errorf("got %d after %d steps, want %d after %d", response.StatusCode, len(s.tokens()), status, works)
			}
			if holder != nil {
				holder.finish()
				holder.wantExit(0)
			}
			s.wantFree()
			s.wantHistory(history...)
		})
	}
	run("free", "", pass, 200, 1, "released 0")
	run("busy", "", pass, 409, 0, "released 0")
	run("exception", "throw", pass, 500, 1, "released 1")
	run("outlasts-the-lock", "pause", pass, 503, 1, "released 1")
	run("lost-responses", "", func(w http.ResponseWriter, r *http.Request, node http.Handler, _ string, attempt int) {
		if attempt == 1 {
			node.ServeHTTP(httptest.NewRecorder(), r)
			<-r.Context().Done()
			return
		}
		node.ServeHTTP(w, r)
	}, 200, 1, "released 0")
	run("hidden-grant", "", func(w http.ResponseWriter, r *http.Request, node http.Handler, kind string, _ int) {
		if kind == "acquire" {
			hidden := httptest.NewRecorder()
			if node.ServeHTTP(hidden, r); hidden.Code != 200 {
				t.Errorf("the acquire gets %d, want a grant", hidden.Code)
			}
			http.Redirect(w, r, "/elsewhere", http.StatusPermanentRedirect)
			return
		}
		if kind != "cancel" {
			t.Errorf("the example requests %s", r.URL)
		}
		node.ServeHTTP(w, r)
	}, 503, 0)
	run("old-grant", "", func(w http.ResponseWriter, r *http.Request, node http.Handler, _ string, _ int) {
		response := httptest.NewRecorder()
		node.ServeHTTP(response, r)
		w.WriteHeader(response.Code)
		body := expiresInBody.ReplaceAll(response.Body.Bytes(), []byte(`"expires_in_ms":5000`))
		if _, err := w.Write(body); err != nil {
			t.Log(err)
		}
	}, 503, 0, "released 1")
	run("taken-away", "", func(w http.ResponseWriter, r *http.Request, node http.Handler, kind string, _ int) {
		if kind != "release" {
			node.ServeHTTP(w, r)
			return
		}
		node.ServeHTTP(httptest.NewRecorder(), r)
		w.WriteHeader(http.StatusNotFound) // as for a lease that an operator has ended
	}, 503, 1, "released 0")
	run("outage", "", func(w http.ResponseWriter, _ *http.Request, _ http.Handler, _ string, _ int) {
		w.WriteHeader(http.StatusServiceUnavailable)
	}, 503, 0)
}

var expiresInBody = regexp.MustCompile(`"expires_in_ms": ?\d+`)
