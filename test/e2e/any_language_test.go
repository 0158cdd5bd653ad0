//go:build curl && slow

package e2e

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	lockclient "lockd/client"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// An example is a program of docs/any-language.md, with the work that the page leaves to its reader.
//
// The work appends its fencing token to the file "log" before and after each step, until the file $DONE exists. A step
// takes $STEP_MS. So two holders have worked at the same time if a token in the log is less than an earlier one.
type example struct {
	name    string
	command string // for sh
	lock    string // $NAME stands for the name of the site
	files   map[string]string
	// hasOneAddress means that the example needs a load balancer.
	hasOneAddress bool
}

// shellWork does its steps in a child that ignores SIGTERM, so that only SIGKILL stops it.
const shellWork = `#!/bin/sh
token=${LOCKD_FENCING_TOKEN:-$2}
(
  trap '' TERM
  while echo "$token" >>"$SITE/log" && [ ! -e "$DONE" ]; do sleep 0.5; done
) &
wait
`

// politeWork logs its token when it starts, and again at SIGTERM. It then exits with 0.
const politeWork = `#!/bin/sh
trap 'echo "$LOCKD_FENCING_TOKEN" >>log; exit 0' TERM
echo "$LOCKD_FENCING_TOKEN" >>log
sleep 600 & wait
`

const phpWork = `
class Report {
    static bool $hasWorked = false;
    static function hasMore(): bool { return !self::$hasWorked || !file_exists(getenv('DONE')); }
    static function writeNext(int $token): void {
        self::$hasWorked = true;
        file_put_contents('log', "$token\n", FILE_APPEND);
        usleep(1000 * getenv('STEP_MS'));
        file_put_contents('log', "$token\n", FILE_APPEND);
    }
}
`

const rubyWork = `
module Report
  def self.more? = !@has_worked || !File.exist?(ENV["DONE"])
  def self.write_next(token)
    @has_worked = true
    File.write("log", "#{token}\n", mode: "a")
    sleep ENV["STEP_MS"].to_i / 1000.0
    File.write("log", "#{token}\n", mode: "a")
  end
end
`

// scriptExample has the shortest TTL that with-lock allows.
func scriptExample(t *testing.T) example {
	script := replaceOnce(t, manual.Read(t, "deploy/with-lock"), "ttl=30", "ttl=12")
	return example{name: "script", command: "dash with-lock jobs/$NAME migrate", lock: "jobs/$NAME",
		files: map[string]string{"with-lock": script, "migrate": shellWork}}
}

// playbookExample has the given TTL and limit for its step.
//
// Ansible starts Python for each request. On a busy machine, a play would outlast a short TTL, and even proc.Patience,
// so it gets a higher priority. Without root, nice only warns.
func playbookExample(t *testing.T, ttl, limit string) example {
	playbook := manual.Read(t, "docs/examples/playbook.yml")
	playbook = replaceOnce(t, replaceOnce(t, playbook, "ttl: 10m", "ttl: "+ttl), "KILL 5m", "KILL "+limit)
	return example{name: "ansible", lock: "hosts/$NAME", hasOneAddress: true,
		command: `env ANSIBLE_REMOTE_TEMP="$SITE" ANSIBLE_PIPELINING=1 LC_ALL=C.UTF-8 ` +
			`nice -n -10 ansible-playbook -c local -i "$NAME," -e "api_url=$LOCKD_ADDR" ` +
			`-e ansible_python_interpreter=/usr/bin/python3 play.yml`,
		files: map[string]string{"play.yml": playbook, "migrate": shellWork}}
}

func holdExamples(t *testing.T) []example {
	source := func(file string) string {
		return replaceOnce(t, replaceOnce(t, manual.Read(t, file), "30s", "12s"), "jobs/report", "jobs/@NAME@")
	}
	return []example{
		{name: "php", command: "php nightly.php", lock: "jobs/$NAME",
			files: map[string]string{"nightly.php": source("docs/examples/hold.php") + phpWork}},
		{name: "ruby", command: "ruby nightly.rb", lock: "jobs/$NAME",
			files: map[string]string{"nightly.rb": rubyWork + source("docs/examples/hold.rb")}},
	}
}

func TestThreeRequests(t *testing.T) {
	t.Parallel()
	runAgainstNewNode(t, manual.Blocks(t, "docs/any-language.md", "Three requests"))
}

// All examples run side by side on one cluster, because each has to outlast a TTL. Together they keep two cores busy,
// and their TTLs are short, so no other test runs beside this one.
func TestAnyLanguageExamples(t *testing.T) {
	c := startExampleCluster(t)
	script := scriptExample(t)
	common := append(holdExamples(t), script)

	// These holders keep their locks through the death of a leader, while a second copy of each waits.
	var holders, rivals []*exampleRun
	for _, e := range append(common, playbookExample(t, "10m", "5m")) {
		holders = append(holders, c.newSite(t, e, "failover").start(e.command, "STEP_MS=200"))
	}

	// These holders will be unable to renew, and must stop before their locks go to successors.
	var doomed, successors []*exampleRun
	doom := func(e example, scenario string) *exampleRun {
		// A step under lockd hold is so long that the third would overlap the successor's unless the time is checked.
		holder := c.newSite(t, e, scenario).start(e.command, "STEP_MS=4500")
		// The successor queues when the holder works, and works long enough to meet one that has not stopped.
		holder.site.write("successor", `until [ -s log ]; do sleep 1; done
			exec lockd run "$1" -- sh -c 'echo $LOCKD_FENCING_TOKEN; sleep 1; echo $LOCKD_FENCING_TOKEN' >>log`)
		doomed = append(doomed, holder)
		successors = append(successors, holder.site.start("sh successor "+holder.site.lock))
		return holder
	}
	for _, e := range append(common, playbookExample(t, "20s", "3s")) {
		doom(e, "cut").gateway.isCut.Store(true)
	}
	killed, suspended, stuck := doom(script, "killed"), doom(script, "suspended"), doom(script, "curl-hangs")
	for _, holder := range []*exampleRun{killed, suspended, stuck} {
		// The timer starts just after the work, and before the next keepalive.
		proc.Eventually(t, proc.Patience, "a renewal", func() bool { return holder.gateway.keepalives.Load() > 1 })
	}
	killed.signalGroup(syscall.SIGKILL)
	suspended.signalGroup(syscall.SIGSTOP)
	stuck.site.write("curl", "#!/bin/sh\nexec sleep 600\n")

	for _, holder := range holders {
		holder.site.awaitWork()
		rivals = append(rivals, holder.site.start(holder.command, "STEP_MS=200"))
	}
	for _, rival := range rivals {
		rival.site.awaitQueue(1)
	}
	c.leader.Kill()
	c.awaitExpiry(t, "12s")

	for i, holder := range holders {
		holder.site.wantHolders(1)
		holder.finish()
		rivals[i].finish()
	}
	for i, holder := range doomed {
		successors[i].wantExit(0)
		holder.gateway.isCut.Store(false)
	}
	for i, rival := range rivals {
		holders[i].wantExit(0)
		rival.wantExit(0)
		rival.site.wantHolders(2)
		rival.site.wantFree()
		rival.site.wantHistory("released 0", "released 0")
	}
	for _, holder := range doomed {
		if strings.HasSuffix(holder.site.name, "-cut") && holder.awaitExit() == 0 {
			t.Errorf("%s reports success", holder.site.name)
		}
		holder.site.wantHolders(2)
	}
}

func TestExamplesBehindARedirect(t *testing.T) {
	t.Parallel()
	c := startExampleCluster(t)
	proxy := httptest.NewServer(http.RedirectHandler("/elsewhere", http.StatusPermanentRedirect))
	defer proxy.Close()
	const taskFailed = 2 // the status of ansible-playbook
	for status, e := range map[int]example{125: scriptExample(t), taskFailed: playbookExample(t, "10m", "5m")} {
		s := c.newSite(t, e, "redirected")
		r := s.start("env LOCKD_ADDR=" + proxy.URL + " sh -c '" + e.command + "'")
		r.wantExit(status)
		if output := r.output(); !strings.Contains(output, " 308") {
			t.Errorf("%s does not say why it failed: %s", e.name, output)
		}
		s.wantHolders(0)
	}
}

// A forked worker has a copy of the pipe to lockd hold, and of the code that releases the lock.
func TestHoldExamplesBesideChildren(t *testing.T) {
	t.Parallel()
	c := startExampleCluster(t)
	examples := holdExamples(t)
	php, ruby := examples[0], examples[1]
	for _, tt := range []struct {
		example
		file, step string // step is the first statement of the work
		// Each scenario adds one of these to the step.
		forkWorker, forkAndFail, runChild string
	}{
		{php, "nightly.php", "self::$hasWorked = true;",
			`if (pcntl_fork() == 0) { sleep(600); exit; }`,
			`if (pcntl_fork() == 0) { register_shutdown_function('touch', 'failed'); throw new Exception(); }
			while (!file_exists('failed')) { usleep(10_000); }`,
			`exec("sh child $token");`},
		{ruby, "nightly.rb", "@has_worked = true",
			`fork { sleep 600 }`,
			`Process.wait(fork || raise)`,
			`system("sh child #{token}")`},
	} {
		run := func(scenario, step string, test func(*exampleSite, *exampleRun)) {
			t.Run(tt.name+"-"+scenario, func(t *testing.T) {
				t.Parallel()
				s := c.newSite(t, tt.example, scenario)
				s.write(tt.file, replaceOnce(t, s.read(tt.file), tt.step, tt.step+"\n"+step))
				s.write("child", `echo "$1" >>log; sleep 3; echo "$1" >>log`)
				test(s, s.start(tt.command, "STEP_MS=200"))
			})
		}
		run("worker", tt.forkWorker, func(s *exampleSite, r *exampleRun) {
			r.finish()
			r.wantExit(0)
			s.wantFree()
		})
		run("failing-worker", tt.forkAndFail, func(s *exampleSite, r *exampleRun) {
			proc.Eventually(s.t, proc.Patience, "a second step", func() bool { return len(s.tokens()) > 2 })
			r.finish()
			r.wantExit(0)
		})
		run("terminated", tt.runChild, func(s *exampleSite, r *exampleRun) {
			s.awaitWork()
			s.require(r.cmd.Process.Signal(syscall.SIGTERM))
			s.start(`lockd run jobs/$NAME -- sh -c 'echo $LOCKD_FENCING_TOKEN >>log'`).wantExit(0)
			s.wantNoWork()
			s.wantHolders(2)
		})
	}
}

func TestHoldExamplesReportAFailure(t *testing.T) {
	t.Parallel()
	c := startExampleCluster(t)
	examples := holdExamples(t)
	for _, tt := range []struct {
		example
		file, step, failure string
	}{
		{examples[0], "nightly.php", "self::$hasWorked = true;", "throw new Exception();"},
		{examples[1], "nightly.rb", "@has_worked = true", "raise"},
	} {
		s := c.newSite(t, tt.example, "fails")
		s.edit(tt.file, tt.step, tt.failure)
		if s.start(tt.command, "STEP_MS=0").awaitExit() == 0 {
			t.Errorf("%s reports success", s.name)
		}
		s.wantHistory("released 1")
	}
}

// variesByRun matches the variables that the test, the shell or with-lock sets for each run.
var variesByRun = regexp.MustCompile(`^(DONE|LOCKD_ADDR|LOCKD_FENCING_TOKEN|SHLVL|_)=`)

func TestShellScriptExample(t *testing.T) {
	t.Parallel()
	c := startExampleCluster(t)
	script := scriptExample(t)
	run := func(name string, test func(*testing.T, *exampleSite)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			site := c.newSite(t, script, name)
			test(t, site)
			site.wantFree()
		})
	}
	const withLock = "dash with-lock jobs/$NAME "

	run("input-and-status", func(t *testing.T, s *exampleSite) {
		s.write("input", "7\n")
		for _, shell := range []string{"dash", "bash"} {
			r := s.start(shell + ` with-lock jobs/$NAME sh -c 'read -r status; exit "$status"' <input`)
			r.wantExit(7)
			if output := r.output(); output != "" {
				t.Errorf("%s prints %q", shell, output)
			}
		}
		s.start(withLock + "no-such-command").wantExit(127)
		s.start(withLock + "true").wantSilentExit(0)
		s.wantHistory("released 0", "released 127", "released 7", "released 7")
	})
	// Each word of the script is exported, so each of its variables is.
	run("environment", func(t *testing.T, s *exampleSite) {
		var exported []string
		for _, word := range regexp.MustCompile(`\b[a-z][a-z_]*\b`).FindAllString(script.files["with-lock"], -1) {
			exported = append(exported, word+"=the caller's \"$"+word+"\"\n")
		}
		for _, shell := range []string{"dash", "bash", "bash --posix", "env SHELLOPTS=hashall UID=1 bash --posix"} {
			environment := func(command string) []string {
				r := s.start(shell+" "+command, exported...)
				r.wantExit(0)
				return slices.DeleteFunc(strings.Split(r.output(), "\x00"), variesByRun.MatchString)
			}
			want, got := environment("-c 'env -0'"), environment("with-lock jobs/$NAME env -0")
			for _, variable := range got {
				if !slices.Contains(want, variable) {
					t.Errorf("under %s, the command has %q", shell, variable)
				}
			}
			if len(got) != len(want) {
				t.Errorf("under %s, the command has %d variables, want %d", shell, len(got), len(want))
			}
		}
	})
	run("another-user", func(t *testing.T, s *exampleSite) {
		for _, name := range []string{"su", "sudo", "doas", "runuser", "pkexec", "run0"} {
			s.write(name, "#!/bin/sh\necho 1 >>log\n")
			for _, command := range []string{name, "$SITE/" + name, "env A=b nice " + name} {
				s.start(withLock+command+" true").wantFailure(125,
					"put "+name+" in front of with-lock, as in: sudo --preserve-env=LOCKD_CLIENT_DIR ")
			}
		}
		s.wantHolders(0)
		s.wantHistory()
		s.start(withLock + "test sudo").wantSilentExit(0)
	})
	run("options", func(t *testing.T, s *exampleSite) {
		for _, options := range []string{"--ttl 11", "--ttl 30s", "--ttl 030", "--wait -1", "--wait ''", "--hold 1"} {
			s.start("dash with-lock "+options+" jobs/$NAME migrate").wantFailure(125, strings.Fields(options)[0])
		}
		holder := s.start("dash with-lock --ttl 600 jobs/$NAME migrate")
		s.awaitWork()
		if left := s.state().Body["holders"].([]any)[0].(map[string]any)["expires_in_ms"].(float64); left < 300_000 {
			t.Errorf("the lock expires in %v ms", left)
		}
		holder.finish()
		holder.wantExit(0)
	})
	// A job that is refused must not run when the holder finishes a moment later, and an outage is no refusal.
	run("short-wait", func(t *testing.T, s *exampleSite) {
		holder := s.start(withLock + "migrate")
		s.awaitWork()
		s.start("dash with-lock --wait 0 jobs/$NAME migrate").wantFailure(75, "lock_held")
		holder.finish()
		holder.wantExit(0)
		s.wantHolders(1)
		s.start("env LOCKD_ADDR=http://"+proc.RefusingAddress(t)+" dash with-lock --wait 0 jobs/$NAME true").
			wantFailure(125, "no node")
		s.start("dash with-lock --help").wantExit(0)
	})
	// GitLab and Jenkins cancel a job's processes one by one, children first.
	run("cancelled-while-waiting", func(t *testing.T, s *exampleSite) {
		s.cancelAt("curl")
		s.start(`env PATH="$SITE:$PATH" ` + withLock + `sh -c 'echo 1 >>log'`).wantExit(143)
		s.wantHolders(0)
	})
	run("cancelled-in-a-pause", func(t *testing.T, s *exampleSite) {
		s.cancelAt("sleep")
		s.start("env LOCKD_ADDR=http://" + proc.RefusingAddress(t) + ",$LOCKD_ADDR " + withLock +
			`sh -c 'echo 1 >>log'`).wantExit(143)
		s.wantHolders(0)
	})
	run("cancelled-in-a-probe", func(t *testing.T, s *exampleSite) {
		// The first acquire times out, as it does in a queue.
		s.edit("curl", "exec", `case $* in */readyz) kill -TERM $$ ;; esac
			if mkdir timed-out 2>/dev/null; then echo 'curl: (28) timeout'; exit 28; fi
			exec`)
		s.start(withLock + `sh -c 'echo 1 >>log'`).wantExit(143)
		s.wantHolders(0)
	})
	run("local-mistakes", func(_ *testing.T, s *exampleSite) {
		s.checkLocalMistakes(withLock + `sh -c 'echo 1 >>log'`)
	})
	run("stopped-command-exits-with-0", func(t *testing.T, s *exampleSite) {
		s.write("polite", politeWork)
		holder := s.start(withLock + "polite")
		s.awaitWork()
		holder.signalGroup(syscall.SIGTERM)
		holder.wantExit(143)
		s.wantHistory("released 143")
	})
	// The script wakes up after the timer has stopped the command, and before the lease expires.
	run("timer-stops-command", func(t *testing.T, s *exampleSite) {
		s.write("polite", politeWork)
		holder := s.start(withLock + "polite")
		proc.Eventually(t, proc.Patience, "a renewal", func() bool { return holder.gateway.keepalives.Load() > 1 })
		holder.signalGroup(syscall.SIGSTOP)
		proc.Eventually(t, proc.Patience, "the command stops", func() bool { return len(s.tokens()) == 2 })
		holder.signalGroup(syscall.SIGCONT)
		holder.wantExit(124)
		history := c.ask(t, lockclient.Request{Method: "GET", Path: s.path() + "/history"}).RequireStatus(t, 200)
		if success, exists := history.Body["last_success_at"]; exists {
			t.Errorf("the history has a success at %v", success)
		}
	})
	// No keepalive notices the loss, because the command exits first.
	run("lost-at-the-end", func(t *testing.T, s *exampleSite) {
		holder := s.start("dash with-lock --ttl 600 jobs/$NAME migrate")
		s.awaitWork()
		force := lockclient.Request{Method: "POST", Path: s.path() + "/force-release", Body: m{"reason": "test"}}
		c.ask(t, force).RequireStatus(t, 200)
		holder.finish()
		holder.wantFailure(124, "lost the lock")
		s.wantHistory("forced")
	})
	run("child-finishes-soon", func(t *testing.T, s *exampleSite) {
		s.start(`dash with-lock --ttl 600 jobs/$NAME sh -c '{ sleep 1; echo 1 >>log; } &'`).wantSilentExit(0)
		s.wantHolders(1)
		s.wantHistory("released 0")
	})
	run("refused", func(t *testing.T, s *exampleSite) {
		s.start("dash with-lock forbidden/$NAME migrate").wantExit(125)
		// To lockd run, a name without a namespace is in "default". The script must not lock another one.
		s.start("dash with-lock jobs migrate").wantExit(125)
		s.wantHolders(0)
	})
	run("odd-names", func(t *testing.T, s *exampleSite) {
		for _, suffix := range []string{" a+b", "/../x", "#1?a=%"} {
			s.lock = "jobs/" + s.name + suffix
			holder := s.start(`dash with-lock "$LOCK" migrate`, "LOCK="+s.lock)
			proc.Eventually(t, proc.Patience, s.lock+" is held", func() bool { return s.state().Body["held"] == true })
			holder.finish()
			holder.wantExit(0)
		}
	})
	// GNU timeout makes a process group of its own.
	run("child-in-another-group", func(t *testing.T, s *exampleSite) {
		holder := s.start(withLock + `sh -c 'timeout 10m migrate; exit'`)
		s.awaitWork()
		holder.signalGroup(syscall.SIGTERM)
		holder.wantExit(128 + int(syscall.SIGTERM))
		s.wantNoWork()
	})
	run("refused-keepalive", func(t *testing.T, s *exampleSite) {
		holder := s.start(script.command)
		s.awaitWork()
		s.write("token", "")
		proc.Eventually(t, proc.Patience, "a 401", func() bool { return strings.Contains(holder.output(), "401") })
		s.write("token", c.token)
		refused := holder.gateway.keepalives.Load()
		proc.Eventually(t, proc.Patience, "a retry", func() bool { return holder.gateway.keepalives.Load() > refused })
		holder.finish()
		holder.wantExit(0)
	})
	run("child-left-behind", func(t *testing.T, s *exampleSite) {
		s.start(withLock+`sh -c 'migrate & until [ -s log ]; do sleep 0.1; done'`).wantFailure(143, "--close")
		s.wantNoWork()
		s.wantHistory("released 143")
	})
	for name, signal := range map[string]syscall.Signal{"interrupt": syscall.SIGINT, "terminate": syscall.SIGTERM} {
		run(name, func(t *testing.T, s *exampleSite) {
			holder := s.start(script.command)
			s.awaitWork()
			waiter := s.start(script.command)
			s.awaitQueue(1)
			for _, r := range []*exampleRun{waiter, holder} {
				r.signalGroup(signal)
				r.wantExit(128 + int(signal))
			}
			s.wantHolders(1)
			s.wantNoWork()
			s.wantHistory(fmt.Sprint("released ", 128+int(signal)))
		})
	}
	run("forced-release", func(t *testing.T, s *exampleSite) {
		holder := s.start(script.command)
		s.awaitWork()
		force := lockclient.Request{Method: "POST", Path: s.path() + "/force-release", Body: m{"reason": "test"}}
		c.ask(t, force).RequireStatus(t, 200)
		holder.wantExit(124)
		if output := holder.output(); !strings.Contains(output, "lost the lock") {
			t.Errorf("the script has not taken the refusal for a loss: %s", output)
		}
		s.wantNoWork()
	})
	run("new-lease-key", func(t *testing.T, s *exampleSite) {
		holder := s.start(script.command)
		s.awaitWork()
		old := holder.gateway.renewedSecret.Load()
		rotate := lockclient.Request{Method: "POST", Path: "/v1/access/rotate-lease-key", Body: m{"grace": "1h"}}
		c.ask(t, rotate).RequireStatus(t, 200)
		proc.Eventually(t, proc.Patience, "a renewal with the new secret", func() bool {
			return holder.gateway.renewedSecret.Load() != old
		})
		holder.finish()
		holder.wantExit(0)
	})
	// With a new key, the retry would wait behind the first grant, and then get another token.
	run("responses-lost", func(t *testing.T, s *exampleSite) {
		s.losesFirstResponses = true
		r := s.start(script.command)
		r.finish()
		r.wantExit(0)
		s.wantHistory("released 0")
		lost, _ := r.gateway.lostResponses.Load("acquire")
		if want := fmt.Sprintf(`"token":%d,`, s.tokens()[0]); !strings.Contains(fmt.Sprint(lost), want) {
			t.Errorf("the work has %s, but the first grant was %s", want, lost)
		}
	})
	// The first node accepts connections, and never responds.
	run("node-hangs", func(t *testing.T, s *exampleSite) {
		hung, err := net.Listen("tcp", "127.0.0.1:0")
		s.require(err)
		defer hung.Close()
		r := s.start(`env LOCKD_ADDR="http://` + hung.Addr().String() + `,$LOCKD_ADDR" ` + script.command)
		r.finish()
		r.wantExit(0)
		s.wantHolders(1)
	})
}

// awaitExpiry returns when a new lease with the TTL has expired. So has each older one that was not renewed.
func (c *exampleCluster) awaitExpiry(t *testing.T, ttl string) {
	path := lockPath("jobs", "clock")
	acquire := lockclient.Request{Method: "POST", Path: path + "/acquire", Body: m{"ttl": ttl}, IdempotencyKey: "clock"}
	c.ask(t, acquire).RequireStatus(t, 200)
	proc.Eventually(t, proc.Patience, "a lease expires", func() bool {
		return c.ask(t, lockclient.Request{Method: "GET", Path: path}).Body["held"] == false
	})
}
