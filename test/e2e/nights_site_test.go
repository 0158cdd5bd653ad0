//go:build slow && curl && promtool

package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"lockd/api"
	lockclient "lockd/client"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// nightlyJob writes the record of a night, in the directory $SITE. It waits, so that faults can strike while it runs.
const nightlyJob = `#!/bin/sh
echo "start $HOST" >>"$SITE/record"
until [ -e "$SITE/continue" ]; do sleep 0.1; done
case $(cat "$SITE/fate") in
  fails) exit 3 ;;
  hangs) trap 'exit 0' TERM; sleep 600 & wait ;;
  *) echo "completion $HOST" >>"$SITE/record" ;;
esac
`

// jobSite is three secured nodes, three hosts with the same job, and a Prometheus with the manual's alerts.
type jobSite struct {
	*securedCluster
	random     *rand.Rand
	dir        string
	hosts      []*jobHost
	prometheus *prometheusServer
}

func startJobSite(t *testing.T, random *rand.Rand) *jobSite {
	nodeArgs := []string{"--groups", "1", "--metrics-locks", "jobs/nightly"}
	s := &jobSite{securedCluster: startSecuredCluster(t, proc.Options{NodeArgs: nodeArgs}), random: random, dir: t.TempDir()}
	token, _ := s.newToken("nightly", "lock:jobs/nightly")
	for i := range 3 {
		urls := s.NodeURLs()
		s.hosts = append(s.hosts, newJobHost(t, fmt.Sprint("host", i+1), s.dir, slices.Concat(urls[i:], urls[:i]), token))
	}
	s.startPrometheus()
	return s
}

// startPrometheus loads the example alerts without their delays, and with a day of 30 seconds.
func (s *jobSite) startPrometheus() {
	dir := s.t.TempDir()
	rules := replaceOnce(s.t, manual.Read(s.t, "deploy/lockd.locks.rules.yml"), "> 25 * 3600", "> 30")
	writeText(s.t, filepath.Join(dir, "jobs.yml"), regexp.MustCompile(`for: \d+m`).ReplaceAllString(rules, "for: 1s"))
	token, _ := s.newToken("prometheus", "metrics")
	writeText(s.t, filepath.Join(dir, "prometheus.yml"), fmt.Sprintf(`{
global: {scrape_interval: 1s, evaluation_interval: 1s}, rule_files: [%q, jobs.yml],
scrape_configs: [{job_name: lockd, authorization: {credentials: %q}, file_sd_configs: [{files: [targets.yml]}]}]}`,
		filepath.Join(manual.Root(s.t), "deploy/lockd.rules.yml"), token))
	writeTargets(s.t, dir, s.Nodes...)
	s.prometheus = runPrometheus(s.t, dir)
}

// read decodes a response about the job's lock. All nodes must be running.
func (s *jobSite) read(path string, to any) {
	s.t.Helper()
	request := lockclient.Request{Method: "GET", Path: lockPath("jobs", "nightly") + path}
	text, err := json.Marshal(s.askAsAdmin(s.Nodes[0], request).RequireStatus(s.t, 200).Body)
	if err == nil {
		err = json.Unmarshal(text, to)
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *jobSite) history() (history api.LockHistory) {
	s.read("/history", &history)
	return history
}

func (s *jobSite) lockState() (state api.LockState) {
	s.read("", &state)
	return state
}

func (s *jobSite) killMajority() {
	for _, i := range s.random.Perm(len(s.Nodes))[:2] {
		s.Nodes[i].Kill()
	}
}

func (s *jobSite) restartNodes() {
	for _, n := range s.Nodes {
		if !n.IsRunning() {
			n.Start()
		}
	}
	for _, n := range s.Nodes {
		n.AwaitReady(proc.Patience)
	}
}

// prepareHosts gives all hosts the night's command, and starts a new record.
func (s *jobSite) prepareHosts(n night) {
	s.t.Helper()
	writeText(s.t, filepath.Join(s.dir, "record"), "")
	writeText(s.t, filepath.Join(s.dir, "fate"), string(n.fate))
	if err := os.RemoveAll(filepath.Join(s.dir, "continue")); err != nil {
		s.t.Fatal(err)
	}
	const limit, grace = 8, 1
	hold := int(n.hold().Seconds())
	script := manual.Blocks(s.t, "docs/any-language.md", "A scheduled job")[0].Text()
	script = replaceOnce(s.t, script, regexp.MustCompile(`ttl=\d+( \w+=\d+)+`).FindString(script),
		fmt.Sprintf("ttl=%d retry=%d limit=%d grace=%d delay=%d", limit+hold+3*grace, hold/2, limit, grace, hold))
	line := regexp.MustCompile(`(?m)^0 3 \* \* \* (.*)`).FindStringSubmatch(manual.Read(s.t, "docs/getting-started.md"))[1]
	line = replaceOnce(s.t, line, "--hold 1h --max-time 2h", fmt.Sprintf("--hold %ds --max-time %d --ttl 15s", hold, limit))
	line = replaceOnce(s.t, line, "/usr/local/bin/report", "./report")
	if n.scheduler == curlScript {
		line = ". $HOME/lockd-client/env && sh nightly"
	}
	for _, h := range s.hosts {
		writeText(s.t, filepath.Join(h.home, "nightly"), script)
		h.line = line
	}
}

func (s *jobSite) letJobContinue() { writeText(s.t, filepath.Join(s.dir, "continue"), "") }

// readRecord returns the hosts on which the job has recorded an event tonight.
func (s *jobSite) readRecord(event string) (hosts []string) {
	s.t.Helper()
	record, err := os.ReadFile(filepath.Join(s.dir, "record"))
	if err != nil {
		s.t.Fatal(err)
	}
	for _, match := range regexp.MustCompile(event+` (\w+)\n`).FindAllStringSubmatch(string(record), -1) {
		hosts = append(hosts, match[1])
	}
	return hosts
}

// awaitWinner returns the host on which the job has started, or nil if all have exited without it.
func (s *jobSite) awaitWinner(hosts []*jobHost) (winner *jobHost) {
	s.t.Helper()
	proc.Eventually(s.t, proc.Patience, "a host runs the job, or all have given up", func() bool {
		isAnyRunning := slices.ContainsFunc(hosts, (*jobHost).isRunning)
		starts := s.readRecord("start")
		if i := slices.IndexFunc(hosts, func(h *jobHost) bool { return slices.Contains(starts, h.name) }); i >= 0 {
			winner = hosts[i]
		}
		return winner != nil || !isAnyRunning
	})
	return winner
}

// jobHost is a home directory as in the manual. Its processes are those of one session.
type jobHost struct {
	t                *testing.T
	name, home, site string
	line             string // of its crontab

	cmd    *exec.Cmd
	output bytes.Buffer
	exited chan struct{}
}

// hostExit is what cron learns of a run.
type hostExit struct {
	status int
	output string
}

func newJobHost(t *testing.T, name, site string, urls []string, token string) *jobHost {
	h := &jobHost{t: t, name: name, home: t.TempDir(), site: site}
	client := filepath.Join(h.home, "lockd-client")
	env := fmt.Sprintf("export LOCKD_ADDR=%s LOCKD_TOKEN_FILE=$HOME/lockd-client/token\n", strings.Join(urls, ","))
	if err := errors.Join(
		os.Mkdir(client, 0o700),
		os.WriteFile(filepath.Join(client, "env"), []byte(env), 0o600),
		os.WriteFile(filepath.Join(client, "token"), []byte(token+"\n"), 0o600),
		os.WriteFile(filepath.Join(h.home, "report"), []byte(nightlyJob), 0o700),
		os.Symlink(proc.BuildBinary(t), filepath.Join(h.home, "lockd")),
	); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if h.cmd != nil && h.isRunning() {
			h.loseHost()
		}
	})
	return h
}

// start runs the line as cron does: with sh, in the home directory, with a bare environment.
func (h *jobHost) start() {
	h.t.Helper()
	h.output.Reset()
	cmd, exited := exec.Command("sh", "-c", h.line), make(chan struct{})
	cmd.Dir, cmd.Stdout, cmd.Stderr = h.home, &h.output, &h.output
	cmd.Env = []string{"HOME=" + h.home, "PATH=" + h.home + ":/usr/bin:/bin", "HOST=" + h.name, "SITE=" + h.site}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		h.t.Fatal(err)
	}
	h.cmd, h.exited = cmd, exited
	go func() {
		defer close(exited)
		if err := cmd.Wait(); cmd.ProcessState == nil {
			h.t.Error(err)
		}
	}()
}

func (h *jobHost) isRunning() bool {
	select {
	case <-h.exited:
		return false
	default:
		return true
	}
}

func (h *jobHost) awaitExit() hostExit {
	h.t.Helper()
	proc.Eventually(h.t, proc.Patience, h.name+" exits", func() bool { return !h.isRunning() })
	return hostExit{h.cmd.ProcessState.ExitCode(), h.output.String()}
}

// loseHost kills all processes of the host. It stops them first, so that none can react to the death of another.
func (h *jobHost) loseHost() {
	h.t.Helper()
	for _, signal := range []string{"-STOP", "-KILL"} {
		command(h.t, "pkill", signal, "--session", strconv.Itoa(h.cmd.Process.Pid))
	}
	h.awaitExit()
}
