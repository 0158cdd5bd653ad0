//go:build curl && slow

package e2e

import (
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	lockclient "lockd/client"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// scheduledExample is the scheduled job of the page. Its job logs a token, and then runs $JOB.
func scheduledExample(t *testing.T) example {
	script := manual.Blocks(t, "docs/any-language.md", "A scheduled job")[0].Text()
	script = replaceOnce(t, replaceOnce(t, script, "locks/nightly", "locks/@NAME@"), "grace=10", "grace=1")
	return example{name: "scheduled", command: "dash nightly", lock: "jobs/$NAME", files: map[string]string{
		"nightly": script,
		"report":  "#!/bin/sh\necho 1 >>log\neval \"$JOB\"\n",
	}}
}

// untilDone is a $JOB that lasts until the test finishes the run.
const untilDone = `JOB=until [ -e "$DONE" ]; do sleep 0.1; done`

// edit replaces a text in a file of the site.
func (s *exampleSite) edit(name, old, replacement string) {
	s.t.Helper()
	s.write(name, replaceOnce(s.t, s.read(name), old, replacement))
}

func (s *exampleSite) wantRuns(count int) {
	s.t.Helper()
	if got := len(s.tokens()); got != count {
		s.t.Errorf("%s: the job ran %d times, want %d", s.name, got, count)
	}
}

// wantClosed checks that a release has closed the lock for the page's hour.
func (s *exampleSite) wantClosed() {
	s.t.Helper()
	state := s.state()
	closedFor := time.Duration(state.NumberField("closed_for_ms")) * time.Millisecond
	if state.Body["held"] != false || closedFor.Round(10*time.Minute) != time.Hour {
		s.t.Errorf("%s is not closed for an hour: %v", s.lock, state.Body)
	}
}

// newProxy returns a proxy to a node that the tests do not kill.
func (s *exampleSite) newProxy() *httputil.ReverseProxy {
	node, err := url.Parse(s.cluster.OtherNodes(s.cluster.leader)[0].URL)
	s.require(err)
	return &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(node) }}
}

// serve returns the URL of a server that lasts as long as the test.
func (s *exampleSite) serve(handler http.HandlerFunc) string {
	server := httptest.NewServer(handler)
	s.t.Cleanup(server.Close)
	return server.URL
}

func TestScheduledJobExample(t *testing.T) {
	t.Parallel()
	c := startExampleCluster(t)
	job := scheduledExample(t)
	run := func(name string, test func(*exampleSite)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(c.newSite(t, job, name))
		})
	}
	startAt := func(s *exampleSite, nodes string) *exampleRun {
		return s.start("env LOCKD_ADDR=" + nodes + " " + job.command)
	}

	for _, shell := range []string{"dash", "bash"} {
		run("once-"+shell, func(s *exampleSite) {
			winner := s.start(shell+" nightly", untilDone)
			s.awaitWork()
			s.start(shell + " nightly").wantSilentExit(75)
			winner.finish()
			winner.wantSilentExit(0)
			s.start(shell + " nightly").wantSilentExit(75)
			s.wantRuns(1)
			s.wantHistory("released 0")
			s.wantClosed()
		})
	}
	for name, tt := range map[string]struct {
		job, limit string
		status     int
	}{
		"fails":              {"exit 3", "7200", 3},
		"hangs":              {"exec sleep 600", "2", 124},
		"exits-with-0-late":  {"trap 'exit 0' TERM; mkfifo never; read -r _ <>never", "2", 124},
		"ignores-sigterm":    {"trap '' TERM; sleep 600", "2", 137},
		"child-ignores-term": {"(trap '' TERM; sleep 600) & wait", "2", 137},
		"leaves-a-child":     {"sleep 600 &", "7200", 137},
	} {
		run(name, func(s *exampleSite) {
			s.edit("nightly", "limit=7200", "limit="+tt.limit)
			s.start(job.command, "JOB="+tt.job).wantExit(tt.status)
			s.wantNoWork()
			s.wantHistory(fmt.Sprint("released ", tt.status))
			s.wantClosed()
		})
	}
	run("fails-with-75", func(s *exampleSite) {
		s.start(job.command, "JOB=exit 75").wantExit(1)
		s.wantHistory("released 75")
	})
	run("crash", func(s *exampleSite) {
		s.edit("nightly", "limit=7200", "limit=2")
		crashed := s.start(job.command, "JOB=sleep 600")
		s.awaitWork()
		crashed.signalGroup(syscall.SIGKILL)
		s.wantNoWork()
		s.start(job.command).wantSilentExit(75)
		s.wantRuns(1)
		s.wantHistory()
	})
	run("taken-away", func(s *exampleSite) {
		r := s.start(job.command, untilDone)
		s.awaitWork()
		force := lockclient.Request{Method: "POST", Path: s.path() + "/force-release", Body: m{"reason": "test"}}
		c.ask(s.t, force).RequireStatus(s.t, 200)
		r.finish()
		r.wantFailure(125, "release?exit_status=0")
		s.wantHistory("forced")
	})
	run("refused", func(s *exampleSite) {
		s.write("token", "wrong")
		s.start(job.command).wantFailure(125, "unauthenticated")
		redirect := http.RedirectHandler("/elsewhere", http.StatusPermanentRedirect)
		startAt(s, s.serve(redirect.ServeHTTP)).wantFailure(125, "308")
		for _, status := range []int{http.StatusOK, http.StatusConflict} { // from another service
			other := s.serve(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })
			startAt(s, other).wantFailure(125, fmt.Sprint(status))
		}
		s.wantRuns(0)
	})
	run("gives-up", func(s *exampleSite) {
		s.edit("nightly", "retry=300", "retry=1")
		truncating := s.serve(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "100")
			_, err := io.WriteString(w, `{"token":1,`)
			s.require(err)
		})
		startAt(s, truncating).wantFailure(125, "curl: (18)")
		s.wantRuns(0)
	})
	run("release-fails", func(s *exampleSite) {
		s.edit("nightly", "retry=300", "retry=2")
		proxy := s.newProxy()
		startAt(s, s.serve(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "/release") {
				http.Error(w, "no backend", http.StatusBadGateway)
				return
			}
			proxy.ServeHTTP(w, r)
		})).wantFailure(125, "no backend")
		s.wantRuns(1)
		s.wantHistory()
	})
	run("responses-lost", func(s *exampleSite) {
		s.losesFirstResponses = true
		s.start(job.command).wantSilentExit(0)
		s.wantRuns(1)
		s.wantHistory("released 0")
	})
	// A retry that comes after lockd has forgotten its key is refused because of its own grant. Nobody runs the job.
	run("key-forgotten", func(s *exampleSite) {
		proxy := s.newProxy()
		var requests atomic.Int64
		startAt(s, s.serve(func(w http.ResponseWriter, r *http.Request) {
			r.Header.Del("Idempotency-Key")
			if requests.Add(1) == 1 {
				proxy.ServeHTTP(httptest.NewRecorder(), r)
				panic(http.ErrAbortHandler)
			}
			proxy.ServeHTTP(w, r)
		})).wantFailure(125, "lock_held")
		s.wantRuns(0)
	})
	run("bad-nodes", func(s *exampleSite) {
		s.edit("nightly", "-m 10", "-m 2")
		hung, err := net.Listen("tcp", "127.0.0.1:0")
		s.require(err)
		defer hung.Close()
		nodes := "http://" + hung.Addr().String()
		for _, status := range []int{http.StatusRequestTimeout, http.StatusTooManyRequests} {
			nodes += "/, " + s.serve(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })
		}
		startAt(s, `"`+nodes+`,$LOCKD_ADDR/"`).wantSilentExit(0)
		s.wantHistory("released 0")
	})
	run("tls", func(s *exampleSite) {
		server := httptest.NewTLSServer(s.newProxy())
		defer server.Close()
		s.write("the ca", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
		startAt(s, server.URL+" LOCKD_CACERT='the ca'").wantSilentExit(0)
		s.wantHistory("released 0")
	})
}

// One run must acquire its lock without a majority, and another must release. The first node never returns.
func TestScheduledJobExampleOutlastsAnOutage(t *testing.T) {
	t.Parallel()
	c := startExampleCluster(t)
	job := scheduledExample(t)
	releasing, acquiring := c.newSite(t, job, "releasing"), c.newSite(t, job, "acquiring")
	early := releasing.start(job.command, untilDone)
	releasing.awaitWork()

	second := c.OtherNodes(c.leader)[0]
	c.leader.Kill()
	second.Kill()
	early.finish()
	late := acquiring.start(job.command)
	proc.Eventually(t, proc.Patience, "both have tried each node", func() bool {
		return early.gateway.requests.Load() > 3 && late.gateway.requests.Load() > 2
	})
	acquiring.wantRuns(0)
	second.Start()

	for _, r := range []*exampleRun{early, late} {
		r.wantSilentExit(0)
		r.site.wantRuns(1)
		r.site.wantHistory("released 0")
	}
}
