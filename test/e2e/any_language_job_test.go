//go:build curl && slow

package e2e

import (
	"encoding/json/jsontext"
	"encoding/pem"
	"errors"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"

	lockclient "lockd/client"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// curlJobHost starts the script on a host of its own, whose client's directory lists the nodes of LOCKD_ADDR.
const curlJobHost = `#!/bin/sh
set -e
export CLIENT_DIR="$DONE.client"
mkdir "$CLIENT_DIR"
cp token ca.pem "$CLIENT_DIR"
echo "$LOCKD_ADDR,# a comment" | tr , '\n' >"$CLIENT_DIR/addresses"
exec "$@"
`

// curlJobExample is the page's job in curl, with other paths and another lock. Its work logs a line, and runs $JOB.
func curlJobExample(t *testing.T) example {
	script := manual.Blocks(t, "docs/any-language.md", "A scheduled job")[0].Text()
	script = replaceOnce(t, script, "/home/report/nightly", "$CLIENT_DIR")
	script = replaceOnce(t, script, "/usr/local/bin/report", "./report")
	script = replaceOnce(t, script, "locks/nightly", "locks/$NAME")
	return example{name: "curl", command: "host dash nightly", lock: "jobs/$NAME", files: map[string]string{
		"host": curlJobHost, "nightly": script, "ca.pem": "",
		"report": "#!/bin/sh\necho 1 >>log\neval \"$JOB\"\n",
	}}
}

// skipTime makes the script's clock jump past its limit for retries whenever the shell's condition holds.
func (s *exampleSite) skipTime(condition string) {
	date, err := exec.LookPath("date")
	s.require(err)
	s.write("date", "#!/bin/sh\n"+`if [ "$1" = +%s ] && `+condition+"; then echo 99999999999; else "+date+` "$@"; fi`)
}

// awaitJobRow waits until the site's row in lockd jobs matches a pattern.
func (s *exampleSite) awaitJobRow(pattern string) {
	s.t.Helper()
	row := regexp.MustCompile(`(?m)^` + s.lock + ` .*` + pattern)
	proc.Eventually(s.t, proc.Patience, "lockd jobs shows "+row.String(), func() bool {
		jobs := s.start("lockd jobs")
		return jobs.awaitExit() == 0 && row.MatchString(jobs.output())
	})
}

func TestCurlJob(t *testing.T) {
	t.Parallel()
	c := startExampleCluster(t)
	job := curlJobExample(t)
	run := func(name string, test func(*exampleSite)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(c.newSite(t, job, name))
		})
	}
	testCurlJobRuns(job, run)
	testCurlJobRefusals(job, run)
	testCurlJobRequests(job, run)
}

func testCurlJobRuns(job example, run func(string, func(*exampleSite))) {
	for _, shell := range []string{"dash", "bash"} {
		run("late-"+shell, func(s *exampleSite) {
			command := replaceOnce(s.t, job.command, "dash", shell)
			winner := s.start(command, untilDone)
			s.awaitWork()
			s.start(command).wantSilentExit(75)
			winner.finish()
			winner.wantSilentExit(0)
			s.start(command).wantSilentExit(75)
			s.wantRuns(1)
			s.wantClosed()
			s.awaitJobRow(`succeeded .* 26h `)
		})
	}
	run("failure", func(s *exampleSite) {
		s.start(job.command, "JOB=exit 3").wantSilentExit(3)
		s.start(job.command).wantFailure(1, `"verdict":"failed"`)
		s.wantRuns(1)
		s.awaitJobRow(`failed with status 3`)
	})
	run("retryable", func(s *exampleSite) {
		s.edit("nightly", "exit_status=$result", "exit_status=$result&lock_delay=0s")
		s.start(job.command, "JOB=exit 3").wantSilentExit(3)
		s.start(job.command).wantSilentExit(0)
		s.wantHistory("released 0", "released 3")
	})
	run("death", func(s *exampleSite) {
		host := s.start(job.command, untilDone)
		s.awaitWork()
		host.die()
		s.start(job.command).wantSilentExit(75) // the TTL has not passed
		s.wantRuns(1)
	})
	run("silence", func(s *exampleSite) {
		s.edit("nightly", `"ttl":"75m"`, `"ttl":"1s"`) // the hold keeps the lock, however slow the machine is
		host := s.start(job.command, untilDone)
		s.awaitWork()
		host.die()
		s.start(job.command).wantFailure(1, `"verdict":"silent"`)
		s.wantRuns(1)
		s.awaitJobRow(`probably dead`)
	})
}

// die kills the script before its job, so that it cannot release the lock, as after a loss of power.
func (r *exampleRun) die() {
	r.signalGroup(syscall.SIGKILL)
	r.stop()
}

var pauseInCurl = regexp.MustCompile("`(\\{.*\"unattended\".*\\})`")

func testCurlJobRefusals(job example, run func(string, func(*exampleSite))) {
	// The pause is shorter than the job's TTL, so only its mark tells it from a run.
	run("pause", func(s *exampleSite) {
		pause := pauseInCurl.FindStringSubmatch(manual.Read(s.t, "docs/long-leases.md"))
		if pause == nil {
			s.t.Fatal("the page has no pause with curl")
		}
		s.cluster.ask(s.t, lockclient.Request{
			Method: "POST", Path: s.path() + "/acquire", IdempotencyKey: "pause", Body: jsontext.Value(pause[1]),
		}).RequireStatus(s.t, 200)
		s.start(job.command).wantFailure(1, "does not run the job")
		s.wantRuns(0)
	})
	// The first verdict on a holder with a short TTL is harmless, but not final.
	run("recheck", func(s *exampleSite) {
		s.write("brief", replaceOnce(s.t, s.read("nightly"), `"ttl":"75m"`, `"ttl":"1m"`))
		winner := s.start("host dash brief", untilDone+"; exit 3")
		s.awaitWork()
		late := s.start(job.command)
		proc.Eventually(s.t, proc.Patience, "a recheck", func() bool { return late.gateway.requests.Load() > 1 })
		winner.finish()
		late.wantFailure(1, `"verdict":"failed"`)
		s.wantRuns(1)
	})
	run("no-cluster", func(s *exampleSite) {
		s.skipTime("true")
		s.start("env LOCKD_ADDR=http://"+proc.RefusingAddress(s.t)+" "+job.command).wantFailure(1, "curl: (")
		s.wantRuns(0)
	})
	run("redirect", func(s *exampleSite) {
		proxy := s.serve(http.RedirectHandler("/elsewhere", http.StatusPermanentRedirect).ServeHTTP)
		s.start("env LOCKD_ADDR="+proxy+" "+job.command).wantFailure(1, "the job did not run: 308")
		s.wantRuns(0)
	})
	run("wrong-token", func(s *exampleSite) {
		s.write("token", "wrong\n")
		s.start(job.command).wantFailure(1, "the job did not run: 401")
		s.wantRuns(0)
	})
}

func testCurlJobRequests(job example, run func(string, func(*exampleSite))) {
	run("lost-responses", func(s *exampleSite) {
		s.losesFirstResponses = true
		s.start(job.command).wantSilentExit(0)
		s.wantRuns(1)
		s.wantHistory("released 0")
		s.wantClosed()
	})
	// A grant that its host never sees would make all other hosts skip the job silently.
	run("lost-grant", func(s *exampleSite) {
		s.skipTime("rm granted 2>/dev/null")
		proxy := s.newProxy()
		proxy.ModifyResponse = func(r *http.Response) error {
			if r.StatusCode != http.StatusOK {
				return nil
			}
			return errors.Join(os.WriteFile(filepath.Join(s.dir, "granted"), nil, 0o600), errors.New("a lost grant"))
		}
		proxy.ErrorLog = log.New(s.t.Output(), "", 0)
		s.start("env LOCKD_ADDR="+s.serve(proxy.ServeHTTP)+" "+job.command).wantFailure(1, "the job did not run")
		s.wantRuns(0)
		s.start(job.command).wantSilentExit(0)
		s.wantRuns(1)
	})
	run("taken", func(s *exampleSite) {
		host := s.start(job.command, untilDone)
		s.awaitWork()
		s.cluster.ask(s.t, lockclient.Request{
			Method: "POST", Path: s.path() + "/force-release", IdempotencyKey: "take", Body: m{"reason": "hung"},
		}).RequireStatus(s.t, 200)
		host.finish()
		host.wantFailure(1, "its release failed")
	})
	run("tls", func(s *exampleSite) {
		server := httptest.NewTLSServer(s.newProxy())
		defer server.Close()
		s.write("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
		s.start("env LOCKD_ADDR=" + server.URL + " " + job.command).wantSilentExit(0)
		s.wantHistory("released 0")
	})
}

// The leader is the first node of each host, so the release and all later acquires must turn to another.
func TestCurlJobSurvivesTheLeader(t *testing.T) {
	t.Parallel()
	c := startExampleCluster(t)
	job := curlJobExample(t)
	s := c.newSite(t, job, "leader")
	winner := s.start(job.command, untilDone)
	s.awaitWork()
	c.leader.Kill()
	s.start(job.command).wantSilentExit(75)
	winner.finish()
	winner.wantSilentExit(0)
	s.start(job.command).wantSilentExit(75)
	s.wantRuns(1)
	s.wantHistory("released 0")
	s.wantClosed()
	s.awaitJobRow(`succeeded`)
}

func TestCurlJobWithoutAccessControl(t *testing.T) {
	t.Parallel()
	nodes := proc.StartCluster(t, proc.Options{NodeCount: 1}).NodeURLs()
	script := unsecuredCurlJob(manual.Blocks(t, "docs/any-language.md", "A scheduled job")[0].Text(), nodes)
	for _, want := range []int{0, 75} {
		host := exec.Command("sh", "-c", script)
		if output, err := host.CombinedOutput(); host.ProcessState.ExitCode() != want || len(output) > 0 {
			t.Fatalf("%v, with the output %q; want a silent exit with %d", err, output, want)
		}
	}
}
