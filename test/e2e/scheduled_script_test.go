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
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	lockclient "lockd/client"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// runJobLine returns the command of the page's crontab, without the script's directory.
func runJobLine(t *testing.T) string {
	t.Helper()
	crontabLine := regexp.MustCompile(`(?m)^0 3 \* \* \* +/usr/share/lockd/(.*)`)
	match := crontabLine.FindStringSubmatch(manual.Read(t, "docs/jobs-more.md"))
	if match == nil {
		t.Fatal("the page has no crontab with a packaged script")
	}
	return match[1]
}

// scheduledExample is the scheduled job of the page, with further $OPTIONS. Its job logs its token, and then runs $JOB.
func scheduledExample(t *testing.T) example {
	line := replaceOnce(t, runJobLine(t), "jobs/nightly", `--grace 1s $OPTIONS "jobs/$NAME"`)
	return example{name: "scheduled", command: "dash " + line, lock: "jobs/$NAME", files: map[string]string{
		"run-job": manual.Read(t, "deploy/run-job"),
		"report":  "#!/bin/sh\necho $LOCKD_FENCING_TOKEN >>log\neval \"$JOB\"\n",
	}}
}

// startJobAt starts the scheduled job with its own list of nodes.
func (s *exampleSite) startJobAt(nodes string, env ...string) *exampleRun {
	return s.start("env LOCKD_ADDR="+nodes+" "+scheduledExample(s.t).command, env...)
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

// wantClosed checks that a release has closed the lock for the page's two hours.
func (s *exampleSite) wantClosed() {
	s.t.Helper()
	state := s.state()
	closedFor := time.Duration(state.NumberField("closed_for_ms")) * time.Millisecond
	if state.Body["held"] != false || closedFor.Round(10*time.Minute) != 2*time.Hour {
		s.t.Errorf("%s is not closed for two hours: %v", s.lock, state.Body)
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
	testJobVerdicts(job, run)
	testJobRechecks(run)
	testJobStart(job, run)
	testJobCancellations(run)
	testJobArguments(job, run)
	testJobSurroundings(job, run)

	for _, shell := range []string{"dash", "bash"} {
		run("once-"+shell, func(s *exampleSite) {
			command := replaceOnce(s.t, job.command, "dash", shell)
			winner := s.start(command, untilDone)
			s.awaitWork()
			s.start(command).wantSilentExit(75)
			winner.finish()
			winner.wantSilentExit(0)
			s.start(command).wantSilentExit(75)
			s.wantRuns(1)
			s.wantHistory("released 0")
			s.wantClosed()
			list := lockclient.Request{Method: "GET", Path: "/v1/jobs?contains=" + s.name}
			jobs := c.ask(s.t, list).RequireStatus(s.t, 200).Body["jobs"].([]any)
			if len(jobs) != 1 || jobs[0].(map[string]any)["overdue_after"] != "26h" {
				s.t.Errorf("the job is not monitored: %v", jobs)
			}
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
		"child-ignores-term": {"(trap '' TERM; sleep 600) & wait", "2", 124},
		"leaves-a-child":     {"sleep 600 &", "7200", 137},
	} {
		run(name, func(s *exampleSite) {
			s.start(job.command, "JOB="+tt.job, "OPTIONS=--max-time "+tt.limit+"s").wantExit(tt.status)
			s.wantNoWork()
			s.wantHistory(fmt.Sprint("released ", tt.status))
			s.wantClosed()
			s.start(job.command).wantFailure(1, fmt.Sprint("failed with status ", tt.status))
			s.wantRuns(1)
		})
	}
	run("fails-with-75", func(s *exampleSite) {
		s.start(job.command, "JOB=exit 75").wantExit(1)
		s.wantHistory("released 75")
	})
	run("crash", func(s *exampleSite) {
		crashed := s.start(job.command, "JOB=sleep 600", "OPTIONS=--max-time 2s --ttl 10m")
		s.awaitWork()
		crashed.signalGroup(syscall.SIGKILL)
		s.wantNoWork()
		s.start(job.command).wantSilentExit(75)
		s.wantRuns(1)
		s.wantHistory()
	})
	run("terminated", func(s *exampleSite) {
		r := s.start(job.command, "JOB=trap 'exit 0' TERM; mkfifo never; read -r _ <>never")
		s.awaitWork()
		r.signalGroup(syscall.SIGTERM)
		r.wantFailure(143, "stopped by SIGTERM")
		s.wantNoWork()
		s.wantHistory("released 143")
		s.wantClosed()
	})
	run("taken-away", func(s *exampleSite) {
		r := s.start(job.command, untilDone, "OPTIONS=--ttl 3s")
		s.awaitWork()
		s.post("force-release", m{"reason": "test", "lock_delay": "1h"})
		r.wantFailure(124, "lost the lock")
		s.wantNoWork()
		s.wantHistory("forced")
		s.start(job.command).wantFailure(1, "taken away")
	})
	run("refused", func(s *exampleSite) {
		s.write("token", "wrong")
		s.start(job.command).wantFailure(125, "unauthenticated")
		redirect := http.RedirectHandler("/elsewhere", http.StatusPermanentRedirect)
		s.startJobAt(s.serve(redirect.ServeHTTP)).wantFailure(125, "308")
		for _, status := range []int{http.StatusOK, http.StatusConflict} { // from another service
			other := s.serve(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })
			s.startJobAt(other).wantFailure(125, fmt.Sprint(status))
		}
		s.wantRuns(0)
	})
	run("gives-up", func(s *exampleSite) {
		s.edit("run-job", "election_time=10", "election_time=1")
		truncating := s.serve(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "100")
			_, err := io.WriteString(w, `{"token":1,`)
			s.require(err)
		})
		r := s.startJobAt(truncating, "OPTIONS=--max-outage 1s")
		r.wantFailure(125, "curl: (18)")
		r.wantFailure(125, "could not cancel")
		s.wantRuns(0)
	})
	run("release-fails", func(s *exampleSite) {
		proxy := s.newProxy()
		s.startJobAt(s.serve(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "/release") {
				http.Error(w, "no backend", http.StatusBadGateway)
				return
			}
			proxy.ServeHTTP(w, r)
		}), "OPTIONS=--max-outage 2s").wantFailure(0, "no backend")
		s.wantRuns(1)
		s.wantHistory()
	})
	// The outage lasts until the script asks for a shorter delay. The first attempt may have been applied.
	for name, isApplied := range map[string]bool{"release-delayed": false, "release-unconfirmed": true} {
		run(name, func(s *exampleSite) {
			proxy := s.newProxy()
			var firstDelay atomic.Value
			s.startJobAt(s.serve(func(w http.ResponseWriter, r *http.Request) {
				delay := r.URL.Query().Get("lock_delay")
				if delay != "" && firstDelay.CompareAndSwap(nil, delay) && isApplied {
					proxy.ServeHTTP(httptest.NewRecorder(), r)
				}
				if delay == firstDelay.Load() {
					http.Error(w, "no backend", http.StatusBadGateway)
					return
				}
				proxy.ServeHTTP(w, r)
			})).wantSilentExit(0)
			s.wantHistory("released 0")
			s.wantClosed()
		})
	}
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
		s.startJobAt(s.serve(func(w http.ResponseWriter, r *http.Request) {
			r.Header.Del("Idempotency-Key")
			if requests.Add(1) == 1 {
				proxy.ServeHTTP(httptest.NewRecorder(), r)
				panic(http.ErrAbortHandler)
			}
			proxy.ServeHTTP(w, r)
		})).wantFailure(1, "which is this run")
		s.wantRuns(0)
	})
	run("bad-nodes", func(s *exampleSite) {
		s.edit("run-job", "request_timeout=5", "request_timeout=2")
		hung, err := net.Listen("tcp", "127.0.0.1:0")
		s.require(err)
		defer hung.Close()
		nodes := "http://" + hung.Addr().String()
		for _, status := range []int{http.StatusRequestTimeout, http.StatusTooManyRequests} {
			nodes += "/, " + s.serve(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })
		}
		s.startJobAt(`"` + nodes + `,$LOCKD_ADDR/"`).wantSilentExit(0)
		s.wantHistory("released 0")
	})
	run("tls", func(s *exampleSite) {
		server := httptest.NewTLSServer(s.newProxy())
		defer server.Close()
		s.write("the ca", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
		s.startJobAt(server.URL + " LOCKD_CACERT='the ca'").wantSilentExit(0)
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
		return early.gateway.requests.Load()-early.gateway.keepalives.Load() > 3 && late.gateway.requests.Load() > 2
	})
	acquiring.wantRuns(0)
	second.Start()

	for _, r := range []*exampleRun{early, late} {
		r.wantSilentExit(0)
		r.site.wantRuns(1)
		r.site.wantHistory("released 0")
	}
}
