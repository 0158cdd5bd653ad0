//go:build slow && curl && promtool

package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"lockd/internal/testing/javaclient"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// installLibraries puts the programs of the libraries' hosts, and what they need, into the site's directory.
func installLibraries(t *testing.T, site string) {
	t.Helper()
	programs := filepath.Join(manual.Root(t), "test/e2e/testdata/nights")
	// The go command caches the binaries that it runs, but links those of go build each time.
	command(t, "go", "run", "-exec", "cp", filepath.Join(programs, "host.go"), filepath.Join(site, "go-host"))
	// The launcher reads the rest of its command line from a file.
	javaArgs := javaclient.CommandLine(t, filepath.Join(programs, "Host.java"))[1:]
	writeText(t, filepath.Join(site, "java-host"), `"`+strings.Join(javaArgs, `" "`)+`"`)
	node, nodeErr := exec.LookPath("node")
	java, javaErr := exec.LookPath("java")
	if err := errors.Join(
		nodeErr,
		javaErr,
		os.Symlink(java, filepath.Join(site, "java")),
		os.Symlink(node, filepath.Join(site, "node")),
		os.Symlink(programs, filepath.Join(site, "programs")),
		os.Symlink(filepath.Join(manual.Root(t), "client/python"), filepath.Join(site, "python")),
	); err != nil {
		t.Fatal(err)
	}
}

var libraryCommands = map[scheduler]string{
	goLibrary:      `"$SITE/go-host"`,
	pythonLibrary:  `PYTHONPATH=$SITE/python python3 -B "$SITE/programs/host.py"`,
	asyncioLibrary: `PYTHONPATH=$SITE/python python3 -B "$SITE/programs/host_asyncio.py"`,
	jsLibrary:      `"$SITE/node" "$SITE/programs/host.js"`,
	javaLibrary:    `"$SITE/java" "@$SITE/java-host"`,
}

// jobHost is a home directory as in the manual. Its processes are those of one session.
type jobHost struct {
	t                *testing.T
	name, home, site string
	scheduler        scheduler
	line             string // of its crontab

	cmd    *exec.Cmd
	output bytes.Buffer
	exited chan struct{}
}

// hostExit is what cron learns of a run.
type hostExit struct {
	host      string
	scheduler scheduler
	status    int
	output    string
}

func newJobHost(t *testing.T, name, site string, urls []string, token string) *jobHost {
	h := &jobHost{t: t, name: name, home: t.TempDir(), site: site}
	client := h.clientDir()
	if err := errors.Join(
		os.Mkdir(client, 0o700),
		os.WriteFile(filepath.Join(client, "addresses"), []byte(strings.Join(urls, "\n")+"\n"), 0o600),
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

func (h *jobHost) clientDir() string { return filepath.Join(h.home, "nightly") }

// schedule sets the host's line for a night. It needs a date, because several nights fit into a minute.
func (h *jobHost) schedule(s scheduler, n night, date int) {
	h.t.Helper()
	const grace = 1
	hold, ttl := int(n.hold().Seconds()), int(nightlyTTL.Seconds())
	h.scheduler = s
	switch s {
	case cronLine:
		page := manual.Read(h.t, "docs/jobs.md")
		line := regexp.MustCompile(`(?m)^0 3 \* \* \* (.*)`).FindStringSubmatch(page)[1]
		flags := fmt.Sprintf("--every 1d --hold %ds --max-time %ds --ttl %ds --overdue-after %v --meta lockd_due=%d",
			hold, hold, ttl, nightlyOverdueAfter, date)
		line = replaceOnce(h.t, line, "--every 1d", flags)
		h.line = replaceOnce(h.t, line, "/usr/local/bin/report", "./report")
	case curlScript:
		flags := fmt.Sprintf("--hold %ds --max-time %ds --ttl %ds --grace %ds", hold, hold, ttl, grace)
		line := replaceOnce(h.t, runJobLine(h.t), "--hold 2h --max-time 1h", flags)
		writeText(h.t, filepath.Join(h.home, "run-job"), manual.Read(h.t, "deploy/run-job"))
		h.line = "sh " + replaceOnce(h.t, line, "26h", nightlyOverdueAfter.String())
	default:
		h.line = fmt.Sprintf("%s %d %d %v", libraryCommands[s], hold, ttl, nightlyOverdueAfter)
	}
}

// start runs the line as cron does: with sh, in the home directory, with a bare environment.
func (h *jobHost) start() {
	h.t.Helper()
	h.output.Reset()
	cmd, exited := exec.Command("sh", "-c", h.line), make(chan struct{})
	cmd.Dir, cmd.Stdout, cmd.Stderr = h.home, &h.output, &h.output
	cmd.Env = []string{
		"HOME=" + h.home, "PATH=" + h.home + ":/usr/bin:/bin", "LOCKD_CLIENT_DIR=" + h.clientDir(),
		"HOST=" + h.name, "SITE=" + h.site,
	}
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
	return hostExit{h.name, h.scheduler, h.cmd.ProcessState.ExitCode(), h.output.String()}
}

// loseHost kills all processes of the host. It stops them first, so that none can react to the death of another.
// Children die before their parents, because the kernel wakes a stopped process group that becomes an orphan.
func (h *jobHost) loseHost() {
	h.t.Helper()
	session := strconv.Itoa(h.cmd.Process.Pid)
	command(h.t, "pkill", "-STOP", "--session", session)
	tree, err := exec.Command("ps", "--forest", "--sid", session, "-o", "pid=").Output()
	if err != nil {
		h.t.Fatal(err)
	}
	for _, field := range slices.Backward(strings.Fields(string(tree))) {
		pid, err := strconv.Atoi(field)
		if err == nil {
			err = syscall.Kill(pid, syscall.SIGKILL)
		}
		if err != nil && !errors.Is(err, syscall.ESRCH) {
			h.t.Error(err)
		}
	}
	h.awaitExit()
}
