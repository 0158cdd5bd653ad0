//go:build curl

package e2e

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// guideMachine is a machine of docs/getting-started.md: a shell in a home directory, with its own /usr/local/bin.
type guideMachine struct {
	*manual.Shell
	home, bin string
}

// newGuideMachine returns a machine with a copy of the binary in its home directory. replacements are pairs of text in
// the page and text in the test.
func newGuideMachine(t *testing.T, binary string, replacements ...string) *guideMachine {
	t.Helper()
	m := &guideMachine{home: t.TempDir(), bin: t.TempDir()}
	// This PATH has only the lockd that the page installs.
	m.Shell = manual.NewShell(t, binary, "HOME="+m.home, "PATH="+m.bin+":/usr/bin:/bin")
	m.Rewrite = strings.NewReplacer(append(replacements, "sudo ", "", "/usr/local/bin", m.bin)...).Replace
	m.Script(fmt.Sprintf("cd; cp '%s' .", binary))
	return m
}

// runAsCron runs the command of a crontab line as cron does: with sh, in the home directory, with a bare environment.
func (m *guideMachine) runAsCron(t *testing.T, line string) string {
	t.Helper()
	const scheduleFields = 5
	if strings.Contains(line, "%") {
		t.Fatalf("cron turns %% into a newline: %s", line)
	}
	cmd := exec.Command("/bin/sh", "-c", strings.SplitN(m.Rewrite(line), " ", scheduleFields+1)[scheduleFields])
	cmd.Dir, cmd.Env = m.home, []string{"HOME=" + m.home, "LOGNAME=user", "SHELL=/bin/sh", "PATH=/usr/bin:/bin"}
	output, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("the cron job: %v\n%s", err, output)
	}
	return string(output)
}

// guideCluster is the cluster of docs/getting-started.md, on loopback addresses.
type guideCluster struct {
	n1 *guideMachine
	// newMachine returns another machine on which lockd is installed.
	newMachine func(replacements ...string) *guideMachine
}

// startGuideCluster follows the steps 2 and 3 of the guide. install installs the binary in a machine's home directory.
func startGuideCluster(t *testing.T, binary string, install func(*guideMachine)) guideCluster {
	t.Helper()
	var addresses, listen []string
	for i := 1; i <= 3; i++ {
		onMachine := func() string {
			_, port, _ := strings.Cut(proc.FreeAddress(t), ":")
			return net.JoinHostPort(fmt.Sprint("127.0.0.", i), port)
		}
		rest, peer := onMachine(), onMachine()
		listen = append(listen, rest)
		addresses = append(addresses, fmt.Sprintf("10.0.0.%d:8080", i), rest, fmt.Sprintf("10.0.0.%d:7080", i), peer)
	}
	newMachine := func(replacements ...string) *guideMachine {
		m := newGuideMachine(t, binary, append(replacements, addresses...)...)
		install(m)
		return m
	}

	n1 := newMachine("--listen :8080 --peer-listen 10.0.0.1:7080",
		"--listen "+listen[0]+" --peer-listen "+addresses[3])
	n1.Run(manual.Blocks(t, "docs/getting-started.md", "2. Start the first node")...)
	n1.Script("export LOCKD_ADDR=" + listen[0]) // in place of the default port
	n1.Script("until lockd health --secure --listen " + listen[0] + "; do kill -0 $!; sleep 0.1; done")

	blocks := manual.Blocks(t, "docs/getting-started.md", "3. Add the other nodes")
	invite, joins, status := blocks[0], blocks[1:3], blocks[3]
	invitation := regexp.MustCompile(`lockdj_\S+`).FindString(n1.Run(invite))
	for i, rest := range listen[1:] {
		newMachine("--listen :8080", "--listen "+rest, "lockdj_…", invitation).Run(joins[i])
	}
	proc.Eventually(t, proc.Patience, "the cluster tolerates a failure", func() bool {
		return strings.Contains(n1.Run(status), "tolerates the failure of 1 node")
	})
	return guideCluster{n1, newMachine}
}

// The guide leads from a checkout to three secured nodes, and a job that one of two hosts runs while a node is down.
func TestGettingStarted(t *testing.T) {
	t.Parallel()
	installation := manual.Blocks(t, "docs/getting-started.md", "1. Install lockd")
	binary := filepath.Join(t.TempDir(), "lockd")
	// With -trimpath, the build shares its cache with those of the image and the package. Without a cache it can take
	// longer than a manual.Shell waits.
	script := strings.Replace(installation[0].Text(), "-o lockd", "-trimpath -o "+binary, 1)
	build := exec.Command("bash", "-e", "-c", script)
	build.Dir = manual.Root(t)
	if output, err := build.CombinedOutput(); err != nil {
		t.Fatalf("the build: %v\n%s", err, output)
	}
	c := startGuideCluster(t, binary, func(m *guideMachine) { m.Run(installation[1]) })
	n1 := c.n1
	n1.Run(manual.Blocks(t, "docs/getting-started.md", "4. Create a token for the job")...)

	job := manual.Blocks(t, "docs/getting-started.md", "5. Schedule the job")
	check, crontab := job[0], job[1].Text()
	var hosts []*guideMachine
	for range 2 {
		host := c.newMachine()
		host.Script("cp -r '" + n1.home + "/lockd-client' .")
		host.Run(check)
		if err := os.WriteFile(host.bin+"/report", []byte("#!/bin/sh\necho reported\n"), 0o700); err != nil {
			t.Fatal(err)
		}
		hosts = append(hosts, host)
	}
	refusal, _ := hosts[0].Script("if lockd run jobs/other -- true 2>&1; then false; fi")
	if !strings.Contains(refusal, "lock:jobs/other") {
		t.Errorf("another lock is not refused for its missing rule: %s", refusal)
	}

	n1.Script("kill -KILL $!")
	if output := hosts[0].runAsCron(t, crontab); !strings.Contains(output, "reported") {
		t.Errorf("the first host did not run the job: %q", output)
	}
	if output := hosts[1].runAsCron(t, crontab); output != "" {
		t.Errorf("the second host ran the job, or makes cron send mail: %q", output)
	}
}
