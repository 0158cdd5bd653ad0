//go:build curl && slow

package e2e

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"

	lockclient "lockd/client"
	"lockd/internal/scheduled"
	"lockd/internal/testing/proc"
)

// siteRunner runs a subtest at a site of its own, in a cluster that all share.
type siteRunner func(name string, test func(*exampleSite))

// post sends a request for the site's lock as the admin.
func (s *exampleSite) post(route string, body any) proc.Response {
	s.t.Helper()
	request := lockclient.Request{Method: "POST", Path: s.path() + "/" + route, Body: body}
	return s.cluster.ask(s.t, request).RequireStatus(s.t, 200)
}

// serveExcept returns the URL of a proxy that has a fixed response on one route.
func (s *exampleSite) serveExcept(route string, status int, body string) string {
	proxy := s.newProxy()
	return s.serve(func(w http.ResponseWriter, r *http.Request) {
		if path.Base(r.URL.Path) != route {
			proxy.ServeHTTP(w, r)
			return
		}
		w.WriteHeader(status)
		_, err := io.WriteString(w, body)
		s.require(err)
	})
}

// wantKeptOut checks that the job has not run. Without a message, the refusal must be an ordinary one.
func (r *exampleRun) wantKeptOut(message string) {
	r.site.t.Helper()
	if message == "" {
		r.wantSilentExit(75)
	} else {
		r.wantFailure(1, message)
	}
	r.site.wantRuns(0)
}

const retirer, oddText = "ann" + scheduled.RetireActivity, `é %s $(false) "}],"ttl_ms":1,{[\`

// awaitHolder waits until the lock's holder has a matching TTL and silence, both in milliseconds.
func (s *exampleSite) awaitHolder(what string, matches func(ttl, heard float64) bool) {
	s.t.Helper()
	proc.Eventually(s.t, proc.Patience, what, func() bool {
		holder := s.state().Body["holders"].([]any)[0].(map[string]any)
		ttl, _ := holder["ttl_ms"].(float64)
		heard, _ := holder["heard_ms"].(float64)
		return matches(ttl, heard)
	})
}

// testJobCancellations checks that run-job leaves no grant behind that it does not use.
func testJobCancellations(run siteRunner) {
	loseGrants := func(s *exampleSite) string {
		proxy := s.newProxy()
		return s.serve(func(w http.ResponseWriter, r *http.Request) {
			if !r.URL.Query().Has("cancel") {
				proxy.ServeHTTP(httptest.NewRecorder(), r)
				panic(http.ErrAbortHandler)
			}
			proxy.ServeHTTP(w, r)
		})
	}
	run("cancels", func(s *exampleSite) {
		s.startJobAt(loseGrants(s), "OPTIONS=--max-outage 1s").wantFailure(125, "no response")
		s.wantRuns(0)
		s.wantFree()
		s.startJobAt("$LOCKD_ADDR").wantSilentExit(0)
	})
	run("cancels-on-a-signal", func(s *exampleSite) {
		r := s.startJobAt(loseGrants(s))
		proc.Eventually(s.t, proc.Patience, "the lock is granted", func() bool { return s.state().Body["held"] == true })
		r.signalGroup(syscall.SIGTERM)
		r.wantFailure(143, "stopped by SIGTERM")
		s.wantRuns(0)
		s.wantFree()
	})
	for _, child := range []string{"curl", "sleep"} {
		run("cancelled-at-"+child, func(s *exampleSite) {
			s.cancelAt(child)
			proxy := s.newProxy()
			s.startJobAt(s.serve(func(w http.ResponseWriter, r *http.Request) {
				if _, err := os.Stat(filepath.Join(s.dir, "cancelled")); err != nil {
					http.Error(w, "no backend", http.StatusBadGateway)
					return
				}
				proxy.ServeHTTP(w, r)
			})).wantFailure(143, "stopped by SIGTERM")
			s.wantRuns(0)
			s.wantFree()
		})
	}
	run("local-mistakes", func(s *exampleSite) { s.checkLocalMistakes(scheduledExample(s.t).command) })
	run("late-grant", func(s *exampleSite) {
		grant := s.post("acquire", m{"ttl": "1h"})
		body := fmt.Sprintf(`{"lease":%q,"token":%d,"expires_in_ms":3600000}`,
			grant.Body["lease"], grant.NumberField("token"))
		s.startJobAt(s.serveExcept("acquire", 200, body)).wantFailure(125, "too late")
		s.wantRuns(0)
		s.wantHistory("released 125")
		s.startJobAt("$LOCKD_ADDR").wantSilentExit(0)
	})
}

func testJobArguments(job example, run siteRunner) {
	run("host-lacks-the-job", func(s *exampleSite) {
		s.write("unexecutable", "")
		s.start("chmod -x unexecutable").wantExit(0)
		for _, shell := range []string{"dash", "bash"} {
			line := replaceOnce(s.t, job.command, "dash", shell)
			for command, status := range map[string]int{"./missing": 127, "missing": 127, "./unexecutable": 126, "./": 126} {
				s.start(replaceOnce(s.t, line, "./report", command)).wantFailure(status, command)
			}
		}
		s.start(job.command).wantSilentExit(0)
		s.wantHistory("released 0")
	})
	run("bad-arguments", func(s *exampleSite) {
		for options, message := range map[string]string{
			"--hold 2d":                    "more than a day",
			"--max-time 24h":               "more than a day",
			"--ttl 2d":                     "more than a day",
			"--hold 60":                    "with a unit",
			"--max-time 0s":                "positive",
			"--grace 1m30s":                "one unit",
			"--hold 99999999999999999999h": "too long",
			`--overdue-after "h`:           "--overdue-after needs",
			"--wait=1s":                    "unknown option --wait;",
			"--ttl=":                       "with a unit",
			"--wait 1s":                    "unknown option",
			"nightly":                      "NAMESPACE/NAME",
			"jobs/a --ttl 1m":              "options must come before",
			"jobs/a nice sudo":             "in front of run-job",
		} {
			r := s.start(job.command, "OPTIONS="+options)
			r.wantFailure(125, message)
			if r.gateway.requests.Load() > 0 {
				s.t.Errorf("%s: a request was sent", options)
			}
		}
		for _, option := range []string{"--hold 2h", "--max-time 1h", "--overdue-after 26h"} {
			s.start(replaceOnce(s.t, job.command, option, "")).wantFailure(125, strings.Fields(option)[0]+" is required")
		}
		s.startJobAt("").wantFailure(125, "LOCKD_ADDR")
		s.start("dash run-job --help").wantFailure(0, "--max-outage")
	})
	run("options-with-equals", func(s *exampleSite) {
		command := job.command
		for _, option := range []string{"--hold", "--max-time", "--overdue-after", "--grace"} {
			command = replaceOnce(s.t, command, option+" ", option+"=")
		}
		s.start(command, "OPTIONS=--ttl=20s --max-outage=1m").wantSilentExit(0)
		s.wantHistory("released 0")
		s.wantClosed()
	})
	run("name with ?&%", func(s *exampleSite) {
		s.start(job.command).wantSilentExit(0)
		s.wantHistory("released 0")
	})
	run("environment", func(s *exampleSite) {
		s.write("input", "c\n")
		const check = `JOB=read -r line; [ "$lease$grace$line" = abc ]`
		s.start(job.command+" <input", check, "lease=a", "grace=b").wantSilentExit(0)
	})
}
