//go:build curl && slow

package e2e

import (
	"fmt"
	"io"
	"net/http"
	"path"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"lockd/internal/testing/proc"
)

// testJobRechecks covers what can go wrong while run-job waits for a final verdict.
func testJobRechecks(run siteRunner) {
	const recheck = "hold=7200s,ttl=1s,anything=a b"
	// serveRechecks returns the URL of a node whose refusals are pending, and counts its rechecks.
	serveRechecks := func(s *exampleSite, pause time.Duration, status int, body string) (string, *atomic.Int64) {
		var rechecks atomic.Int64
		return s.serve(func(w http.ResponseWriter, r *http.Request) {
			status, body, wantHeader := status, body, recheck
			if r.Method == http.MethodGet {
				rechecks.Add(1)
			} else {
				status, wantHeader = http.StatusConflict, "hold=7200s"
				body = fmt.Sprintf(`{"code":"lock_held","job":{"harmless":true,"recheck":%q,"retry_after_ms":%d}}`,
					recheck, pause.Milliseconds())
			}
			if got := r.Header.Get("Lockd-Job"); got != wantHeader {
				s.t.Errorf("%s has the header %q, want %q", r.Method, got, wantHeader)
			}
			w.WriteHeader(status)
			_, err := io.WriteString(w, body)
			s.require(err)
		}), &rechecks
	}
	run("alive-while-leftovers-finish", func(s *exampleSite) {
		const options = "OPTIONS=--grace 10m --ttl 9s"
		command := scheduledExample(s.t).command
		s.write("left", "")
		first := s.start(command, options, `JOB=(sleep 1; echo yes >left; until [ -e "$DONE" ]; do sleep 0.1; done) &`)
		proc.Eventually(s.t, proc.Patience, "only a leftover runs", func() bool { return s.read("left") == "yes\n" })
		s.start(command, options).wantSilentExit(75)
		first.finish()
		first.wantExit(0)
	})
	for name, tt := range map[string]struct {
		status      int
		body, cause string
		isRetried   bool
	}{
		"outage":     {503, "no leader", "no leader", true},
		"no-verdict": {200, `{"held":true}`, "the header Lockd-Job", true},
		"refused":    {403, `{"code":"forbidden"}`, "forbidden", false},
	} {
		run("recheck-"+name, func(s *exampleSite) {
			bad, _ := serveRechecks(s, 0, tt.status, tt.body)
			r := s.startJobAt(bad, "OPTIONS=--max-outage 1s")
			r.wantKeptOut("cannot tell whether the other run is alive")
			r.wantKeptOut(tt.cause)

			good, _ := serveRechecks(s, 0, 200, `{"job":{"harmless":true}}`)
			if r := s.startJobAt(bad + "," + good); tt.isRetried {
				r.wantKeptOut("")
			} else {
				r.wantKeptOut(tt.cause)
			}
		})
	}
	// Only the script gets the signal. Without it, both waits would outlast the test's patience.
	for name, tt := range map[string]struct {
		status int
		body   string
	}{
		"pause":  {200, `{"job":{"harmless":true,"recheck":"` + recheck + `","retry_after_ms":3600000}}`},
		"outage": {503, "no leader"},
	} {
		run("recheck-signal-in-"+name, func(s *exampleSite) {
			for _, shell := range []string{"dash", "bash"} {
				node, rechecks := serveRechecks(s, 50*time.Millisecond, tt.status, tt.body)
				command := replaceOnce(s.t, scheduledExample(s.t).command, "dash", shell)
				r := s.start("env LOCKD_ADDR=" + node + " " + command)
				proc.Eventually(s.t, proc.Patience, "the script waits", func() bool {
					return rechecks.Load() > 0 && s.isSleeping()
				})
				s.require(r.cmd.Process.Signal(syscall.SIGTERM))
				r.wantFailure(143, "stopped by SIGTERM")
				s.wantNoWork()
			}
		})
	}
}

// isSleeping reports whether a process of the site runs sleep.
func (s *exampleSite) isSleeping() bool {
	for _, p := range s.processes() {
		if name, err := p.Comm(); err == nil && name == "sleep" { // or it has exited
			return true
		}
	}
	return false
}

// testJobStart covers the wait for the grant, and the keepalive between the grant and the job.
func testJobStart(job example, run siteRunner) {
	// serveKeepalives returns the URL of a proxy that calls before for each keepalive, and passes it on if that agrees.
	serveKeepalives := func(s *exampleSite, before func(*http.Request) bool) string {
		proxy := s.newProxy()
		return s.serve(func(w http.ResponseWriter, r *http.Request) {
			if path.Base(r.URL.Path) == "keepalive" && !before(r) {
				http.Error(w, "no backend", http.StatusBadGateway)
				return
			}
			proxy.ServeHTTP(w, r)
		})
	}
	run("start-lowers-the-ttl", func(s *exampleSite) {
		var keepalives atomic.Int64
		r := s.startJobAt(serveKeepalives(s, func(*http.Request) bool {
			count := keepalives.Add(1)
			if count <= 2 && s.hasWorked() {
				s.t.Error("the job has started before its TTL was lowered")
			}
			return count > 1
		}), untilDone)
		s.awaitWork()
		s.awaitHolder("the job has its own TTL", func(ttl, _ float64) bool { return ttl == 30000 })
		r.finish()
		r.wantSilentExit(0)
	})
	// With the shortest times, the plan has no room to spare for the keepalive.
	for name, before := range map[string]func(*http.Request) bool{
		"fails": func(*http.Request) bool { return false },
		"hangs": func(r *http.Request) bool {
			_, err := io.Copy(io.Discard, r.Body) // the server notices a disconnect only after the body
			if err == nil {
				<-r.Context().Done()
			}
			return false
		},
	} {
		run("start-keepalive-"+name, func(s *exampleSite) {
			const options = "OPTIONS=--hold 1s --max-time 1m --max-outage 1s"
			s.startJobAt(serveKeepalives(s, before), options).wantSilentExit(0)
			s.wantRuns(1)
			s.wantHistory("released 0")
		})
	}
	// interruptStart returns a run whose first keepalive is held back while the test does something.
	interruptStart := func(s *exampleSite, interrupt func(*exampleRun)) *exampleRun {
		var hasArrived atomic.Bool
		resume := make(chan struct{})
		defer close(resume)
		r := s.startJobAt(serveKeepalives(s, func(*http.Request) bool {
			hasArrived.Store(true)
			<-resume
			return true
		}))
		proc.Eventually(s.t, proc.Patience, "a keepalive", hasArrived.Load)
		interrupt(r)
		return r
	}
	run("start-lost", func(s *exampleSite) {
		r := interruptStart(s, func(*exampleRun) { s.post("force-release", m{"reason": "test"}) })
		r.wantFailure(124, "lost the lock")
		s.wantRuns(0)
	})
	run("start-signalled", func(s *exampleSite) {
		r := interruptStart(s, func(r *exampleRun) { r.signalGroup(syscall.SIGTERM) })
		r.wantFailure(143, "stopped by SIGTERM")
		s.wantRuns(0)
		s.wantHistory("released 143")
		s.start(job.command).wantSilentExit(0)
	})
	// Without the cap, the wait would outlast the test's patience.
	run("start-wait-is-capped", func(s *exampleSite) {
		s.edit("run-job", "election_time=10", "election_time=1")
		s.startJobAt(s.serveExcept("acquire", 503, "no leader"), "OPTIONS=--hold 1s --max-outage 1h").
			wantFailure(125, "no leader")
		s.wantRuns(0)
	})
	run("start-with-hung-nodes", func(s *exampleSite) {
		s.edit("curl", "exec ", `case "$*" in *hung*) echo "$*" >>hung; exit 28 ;; esac; exec `)
		node := s.serve(s.newProxy().ServeHTTP)
		s.startJobAt(node+"/hung,"+node+","+node, "OPTIONS=--hold 20s").wantSilentExit(0)
		if arguments := s.read("hung"); !strings.Contains(arguments, "--max-time 3 ") {
			s.t.Errorf("three attempts do not fit into half the hold: %s", arguments)
		}
	})
}
