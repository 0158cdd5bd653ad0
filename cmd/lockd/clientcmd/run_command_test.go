package clientcmd_test

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"lockd/client"
	"lockd/client/lockdtest"
)

// patientClient returns a client that keeps its locks however busy the machine is.
func patientClient(node *lockdtest.Node) *client.Client {
	c := node.Client()
	c.TTL = time.Hour
	return c
}

func startWithOutput(t *testing.T, cmd *exec.Cmd) io.Reader {
	t.Helper()
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	return stdout
}

// waitForLine reads up to a line with text in it, and returns that line.
func waitForLine(t *testing.T, from io.Reader, text string) string {
	t.Helper()
	lines := bufio.NewScanner(from)
	for lines.Scan() {
		if strings.Contains(lines.Text(), text) {
			return lines.Text()
		}
	}
	t.Fatalf("no line with %q: %v", text, lines.Err())
	return ""
}

// lockdProcess returns a process of lockd that talks to node.
func lockdProcess(node *lockdtest.Node, args ...string) *exec.Cmd {
	cmd := exec.Command(os.Args[0], args...)
	cmd.Env = append(os.Environ(), runMainVariable+"=1", "LOCKD_ADDR="+node.Addr())
	return cmd
}

func TestRunStatusAndOutput(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	notExecutable := filepath.Join(t.TempDir(), "program")
	if err := os.WriteFile(notExecutable, []byte("#!/bin/sh\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	node.Take("default/held")
	for name, tt := range map[string]struct {
		args           []string
		status         int
		stdout, stderr string // a part of it
	}{
		"the command's output":       {[]string{"free", "--", "echo", "a  b"}, 0, "a  b\n", ""},
		"the command's status":       {[]string{"free", "--", "sh", "-c", "exit 3"}, 3, "", ""},
		"the command's signal":       {[]string{"free", "--", "sh", "-c", "kill -KILL $$"}, 137, "", ""},
		"flags of the command":       {[]string{"free", "--", "echo", "-n", "--ttl"}, 0, "--ttl", ""},
		"variables":                  {[]string{"jobs/a", "b", "--", "sh", "-c", "echo $LOCKD_LOCK $LOCKD_ADDR; expr $LOCKD_FENCING_TOKEN : '[0-9]*,[0-9]*$' '>' 2"}, 0, "jobs/a,default/b " + node.Addr() + "\n1\n", ""},
		"held":                       {[]string{"-n", "held", "--", "echo", "no"}, 75, "", `held by "`},
		"held, with a status":        {[]string{"-n", "-E", "7", "held", "--", "echo", "no"}, 7, "", `held by "`},
		"held until the wait ends":   {[]string{"-w", "50ms", "held", "--", "echo", "no"}, 75, "", `waiting for held: held by "`},
		"one of two is held":         {[]string{"-n", "free", "held", "--", "echo", "no"}, 75, "", `held by "`},
		"shared":                     {[]string{"-s", "--meta", "k=v", "free", "--", "echo", "yes"}, 0, "yes", ""},
		"a permit":                   {[]string{"--limit", "2", "--permits", "2", "permits", "--", "echo", "yes"}, 0, "yes", ""},
		"too many permits":           {[]string{"--limit", "2", "--permits", "3", "permits", "--", "echo", "no"}, 125, "", "--permits 3"},
		"a hold with a wait":         {[]string{"--hold=1h", "-w=1m", "free", "--", "echo", "no"}, 125, "", "exclude each other"},
		"too long a hold":            {[]string{"--hold=25h", "free", "--", "echo", "no"}, 125, "", "--hold 25h"},
		"no such command":            {[]string{"free", "--", "no-such-command"}, 127, "", "no-such-command"},
		"a file that is no command":  {[]string{"free", "--", notExecutable}, 126, "", "permission denied"},
		"no command":                 {[]string{"free"}, 125, "", "usage: lockd run [flags] NAME... -- COMMAND"},
		"no lock":                    {[]string{"--", "echo", "no"}, 125, "", "usage: lockd run [flags] NAME... -- COMMAND"},
		"an invalid name":            {[]string{"a\nb", "--", "echo", "no"}, 125, "", "lock"},
		"a grace longer than a lock": {[]string{"--ttl=5s", "--grace=4s", "free", "--", "echo", "no"}, 125, "", "grace 4s"},
		"a short ttl":                {[]string{"--ttl=9s", "free", "--", "echo", "yes"}, 0, "yes", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var stdout, stderr bytes.Buffer
			cmd := lockdProcess(node, append([]string{"run"}, tt.args...)...)
			cmd.Stdout, cmd.Stderr = &stdout, &stderr
			_ = cmd.Run() // its status is compared
			if status := cmd.ProcessState.ExitCode(); status != tt.status || !strings.Contains(stdout.String(), tt.stdout) || !strings.Contains(stderr.String(), tt.stderr) {
				t.Errorf("status %d, want %d\nstdout: %s\nstderr: %s", status, tt.status, &stdout, &stderr)
			}
			if strings.Contains(stdout.String(), "no\n") {
				t.Error("the command was run without the lock")
			}
		})
	}
}

func TestRunReleasesTheLock(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	if output, err := lockdProcess(node, "run", "nightly", "--", "true").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	if _, err := patientClient(node).TryLock(t.Context(), client.Exclusive("nightly")); err != nil {
		t.Fatal(err)
	}
}

// The first TTL is the hold: others are kept out until it is over, also after a crash.
func TestRunHold(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	finish := func(t *testing.T, name, hold string) {
		if output, err := lockdProcess(node, "run", "--hold", hold, name, "--", "true").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, output)
		}
	}
	crash := func(t *testing.T, name, hold string) {
		cmd := lockdProcess(node, "run", "--hold", hold, name, "--", "sh", "-c", "echo ready; exec sleep 60")
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		waitForLine(t, startWithOutput(t, cmd), "ready")
		if err := cmd.Process.Kill(); err != nil {
			t.Fatal(err)
		}
		_ = cmd.Wait() // returns when the supervisor, too, has closed its stderr
	}
	for name, run := range map[string]func(t *testing.T, name, hold string){"finished": finish, "crashed": crash} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run(t, name+"/long", "1h")
			second := lockdProcess(node, "run", "--hold", "1s", name+"/long", "--", "true")
			if _ = second.Run(); second.ProcessState.ExitCode() != 75 {
				t.Errorf("the second one: %v", second.ProcessState)
			}
			const hold = 2 * time.Second
			start := time.Now()
			run(t, name+"/short", hold.String())
			_, err := patientClient(node).Lock(t.Context(), client.Exclusive(name+"/short"))
			if err != nil || time.Since(start) < hold {
				t.Errorf("granted after %v, %v", time.Since(start), err)
			}
		})
	}
}

// The latest --limit counts, so that it can be changed host by host.
func TestRunChangesTheLimit(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	if _, err := patientClient(node).Lock(t.Context(), client.Permit("pool", 1)); err != nil {
		t.Fatal(err)
	}
	if output, err := lockdProcess(node, "run", "-n", "--limit", "2", "pool", "--", "true").CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, output)
	}
}

func TestRunForwardsSignals(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	// The commands would ignore what this process was started to ignore, as by nohup(1).
	handled := make(chan os.Signal, 1)
	signal.Notify(handled, syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT)
	t.Cleanup(func() { signal.Stop(handled) })
	for _, tt := range []struct {
		signal syscall.Signal
		status int // -1 if the signal kills lockd run, as it does the command
	}{{syscall.SIGTERM, 10}, {syscall.SIGINT, 11}, {syscall.SIGHUP, 12}, {syscall.SIGUSR1, 13}, {syscall.SIGQUIT, -1}} {
		t.Run(tt.signal.String(), func(t *testing.T) {
			t.Parallel()
			cmd := lockdProcess(node, "run", "-s", "signals", "--", "sh", "-c",
				`trap "exit 10" TERM; trap "exit 11" INT; trap "exit 12" HUP; trap "exit 13" USR1; echo ready; while :; do sleep 0.01; done`)
			// A session without a terminal, as under cron.
			cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
			stdout := startWithOutput(t, cmd)
			waitForLine(t, stdout, "ready")
			if err := cmd.Process.Signal(tt.signal); err != nil {
				t.Fatal(err)
			}
			if _ = cmd.Wait(); cmd.ProcessState.ExitCode() != tt.status {
				t.Errorf("%v, want status %d", cmd.ProcessState, tt.status)
			}
		})
	}
}

// A job that starts while the cluster has no majority, as during an upgrade, runs later.
func TestRunWaitsForTheCluster(t *testing.T) {
	t.Parallel()
	var requests atomic.Int64
	cmd := runBehindProxy(t, func() bool { return requests.Add(1) > 3 })
	if output, err := cmd.CombinedOutput(); err != nil || requests.Load() <= 3 {
		t.Errorf("%v after %d requests: %s", err, requests.Load(), output)
	}
}

// runBehindProxy returns a lockd run whose requests are refused as unavailable unless hasMajority returns true.
func runBehindProxy(t *testing.T, hasMajority func() bool) *exec.Cmd {
	node := lockdtest.Start(t)
	toNode := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: node.Addr()})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if hasMajority() {
			toNode.ServeHTTP(w, r)
			return
		}
		w.WriteHeader(http.StatusServiceUnavailable)
		fmt.Fprint(w, `{"code":"unavailable","detail":"no leader answers"}`)
	}))
	t.Cleanup(proxy.Close)
	cmd := lockdProcess(node, "run", "nightly", "--", "true")
	cmd.Env = append(cmd.Env, "LOCKD_ADDR="+proxy.URL)
	return cmd
}

// An operator who takes a lock away leaves the command time to end, and so does lockd run.
func TestRunAfterTake(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	for _, names := range [][]string{{"one"}, {"first", "second"}} {
		t.Run(names[0], func(t *testing.T) {
			t.Parallel()
			args := append([]string{"run", "--ttl=8s", "--grace=4s"}, names...)
			cmd := lockdProcess(node, append(args, "--", "sh", "-c", `trap "echo saved; exit" TERM; echo ready; while :; do sleep 0.01; done`)...)
			stdout := bufio.NewReader(startWithOutput(t, cmd))
			if line, err := stdout.ReadString('\n'); line != "ready\n" {
				t.Fatal(line, err)
			}
			if output, err := lockdProcess(node, "take", names[0], "--reason=test").CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, output)
			}
			if line, err := stdout.ReadString('\n'); line != "saved\n" {
				t.Errorf("the command prints %q, %v", line, err)
			}
			if _ = cmd.Wait(); cmd.ProcessState.ExitCode() != 124 {
				t.Error(cmd.ProcessState)
			}
		})
	}
}

func TestRunStopsWaitingAfterASignal(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	node.Take("held")
	cmd := lockdProcess(node, "run", "held", "--", "echo", "no")
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	waitForLine(t, stderr, "waiting for held")
	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if _ = cmd.Wait(); cmd.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGTERM {
		t.Error(cmd.ProcessState)
	}
}
