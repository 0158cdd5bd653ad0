//go:build curl && slow

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	lockclient "lockd/client"
	"lockd/internal/testing/proc"
)

// judgedRun is a run behind a proxy that notes the node's verdicts.
type judgedRun struct {
	*exampleRun
	acquires, rechecks atomic.Int64
	last               atomic.Pointer[seenVerdict]
}

type seenVerdict struct{ Verdict, Detail string }

func (s *exampleSite) startJudged(shell string, env ...string) *judgedRun {
	r := &judgedRun{}
	proxy := s.newProxy()
	proxy.ModifyResponse = func(response *http.Response) error {
		body, err := io.ReadAll(response.Body)
		if err != nil {
			return err
		}
		response.Body = io.NopCloser(bytes.NewReader(body))
		var decoded struct{ Job *seenVerdict }
		if json.Unmarshal(body, &decoded) == nil && decoded.Job != nil {
			r.last.Store(decoded.Job)
		}
		if response.Request.Method == http.MethodGet {
			r.rechecks.Add(1)
		} else {
			r.acquires.Add(1)
		}
		return nil
	}
	command := replaceOnce(s.t, scheduledExample(s.t).command, "dash", shell)
	r.exampleRun = s.start("env LOCKD_ADDR="+s.serve(proxy.ServeHTTP)+" "+command, env...)
	return r
}

// wantVerdict checks that the run has acquired once, and has followed the node's last verdict.
func (r *judgedRun) wantVerdict(want string) {
	t := r.site.t
	t.Helper()
	r.awaitExit()
	last := r.last.Load()
	if last == nil || last.Verdict != want || r.acquires.Load() != 1 {
		t.Fatalf("the verdict is %+v after %d acquires, want %s after one", last, r.acquires.Load(), want)
	}
	if want == "busy" || want == "done" {
		r.wantSilentExit(75)
	} else {
		r.wantFailure(1, last.Detail)
	}
}

// testJobVerdicts checks that run-job follows each verdict of a real node.
func testJobVerdicts(job example, run siteRunner) {
	for name, tt := range map[string]struct {
		holder           m
		release, verdict string
	}{
		"busy":       {m{"ttl": "1h", "owner": oddText, "metadata": m{"job": "x", "recheck": "x"}}, "", "busy"},
		"done":       {m{"ttl": "1h"}, "exit_status=0", "done"},
		"failed":     {m{"ttl": "1h", "owner": oddText + "<&>"}, "exit_status=3", "failed"},
		"reader":     {m{"ttl": "1h", "mode": "shared"}, "", "no_run"},
		"one-day":    {m{"ttl": "24h"}, "", "no_run"},
		"pause":      {m{"ttl": "24h", "metadata": m{"lockd_holder": "unattended-day"}}, "", "no_run"},
		"long-lease": {m{"ttl": "2d", "metadata": m{"harmless": "true"}}, "", "no_run"},
		"retirement": {m{"ttl": "1h", "owner": retirer}, "", "no_run"},
	} {
		run("verdict-"+name, func(s *exampleSite) {
			grant := s.post("acquire", tt.holder).Body
			if tt.release != "" {
				s.post("release?lock_delay=1h&"+tt.release, grant)
			}
			for _, shell := range []string{"dash", "bash"} {
				s.startJudged(shell).wantVerdict(tt.verdict)
			}
			s.wantRuns(0)
		})
	}
	for name, tt := range map[string]struct{ shell, route, verdict string }{
		"renews":   {"dash", "keepalive", "busy"},
		"succeeds": {"bash", "release?exit_status=0", "done"}, // the lock is then free
		"fails":    {"dash", "release?exit_status=3&lock_delay=1h", "failed"},
	} {
		run("verdict-pending-"+name, func(s *exampleSite) {
			grant := s.post("acquire", m{"ttl": "1m"}).Body
			r := s.startJudged(tt.shell)
			proc.Eventually(s.t, proc.Patience, "the script asks again", func() bool { return r.rechecks.Load() > 0 })
			s.post(tt.route, grant)
			r.wantVerdict(tt.verdict)
			s.wantRuns(0)
		})
	}
	run("verdict-silent", func(s *exampleSite) {
		s.edit("run-job", "\nsupervise_job\n", "\nkill -KILL $$\n")
		s.start(job.command, "OPTIONS=--ttl 12s").wantExit(-1)
		s.startJudged("dash").wantVerdict("silent")
		s.wantRuns(1)
	})
	run("verdict-outdated", func(s *exampleSite) {
		s.post("release?exit_status=0&lock_delay=1h", s.post("acquire", m{"ttl": "1h"}).Body)
		proc.Eventually(s.t, proc.Patience, "the caller's hold and the margin have passed", func() bool {
			return s.state().NumberField("closed_for_ms") < (time.Hour - 13*time.Second).Milliseconds()
		})
		s.startJudged("dash", "OPTIONS=--hold 1s").wantVerdict("outdated")
		s.wantRuns(0)
	})
	run("verdict-queued", func(s *exampleSite) {
		locks := []m{{"namespace": "jobs", "lock": s.name + "-other"}, {"namespace": "jobs", "lock": s.name}}
		request := lockclient.Request{Method: "POST", Path: "/v1/multilock/acquire"}
		request.Body = m{"ttl": "1h", "locks": locks[:1]}
		s.cluster.ask(s.t, request).RequireStatus(s.t, 200)
		request.Body = m{"wait": "10m", "locks": locks}
		ctx, cancel := context.WithCancel(s.t.Context())
		waited := make(chan proc.Response)
		go func() { waited <- proc.SendAs(ctx, s.cluster.adminToken, s.cluster.leader.URL, request) }()
		defer func() {
			cancel()
			<-waited
		}()
		s.awaitQueue(1)
		s.startJudged("dash").wantVerdict("queued")
		s.wantRuns(0)
	})
	run("verdict-dropped-by-a-proxy", func(s *exampleSite) {
		s.post("acquire", m{"ttl": "1h"})
		proxy := s.newProxy()
		s.startJobAt(s.serve(func(w http.ResponseWriter, r *http.Request) {
			r.Header.Del("Lockd-Job")
			proxy.ServeHTTP(w, r)
		})).wantKeptOut("the header Lockd-Job")
	})
	// Only the verdict decides, whatever the rest of the refusal suggests.
	run("verdict-unknown-or-new", func(s *exampleSite) {
		for members, message := range map[string]string{
			`"reserved":true,"job":{"verdict":"unknown","harmless":false,"detail":"no history"}`: "no history",
			`"reserved":true,"job":{"verdict":"busy"}`:                                           "no reason",
			`"queue_length":1,"job":{"verdict":"of_a_later_node","harmless":true}`:               "",
		} {
			s.startJobAt(s.serveExcept("acquire", 409, `{"code":"lock_held",`+members+"}")).wantKeptOut(message)
		}
	})
}
