//go:build slow || browser

package e2e

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	"lockd/internal/testing/proc"
)

// runningJob is a lockd run whose command prints a line, and holds the lock until its input is closed.
type runningJob struct {
	t      *testing.T
	cmd    *exec.Cmd
	stdin  io.Closer
	stdout *bufio.Reader
	stderr bytes.Buffer
}

// startJob starts a job. The shell expands its line.
func startJob(t *testing.T, c *proc.Cluster, flags, line string, env ...string) *runningJob {
	t.Helper()
	args := append(strings.Fields("run --ttl 10m "+flags), "--", "sh", "-c", "echo "+line+"; cat")
	j := &runningJob{t: t, cmd: exec.CommandContext(t.Context(), proc.BuildBinary(t), args...)}
	j.cmd.Env = append(os.Environ(), "LOCKD_ADDR="+strings.Join(c.NodeURLs(), ","))
	j.cmd.Env = append(j.cmd.Env, env...)
	j.cmd.Stderr = &j.stderr
	stdout, err := j.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	j.stdout = bufio.NewReader(stdout)
	if j.stdin, err = j.cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	if err := j.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	return j
}

// wantLine waits for the command's line. With "", it waits for lockd run to exit without one.
func (j *runningJob) wantLine(want string) *runningJob {
	j.t.Helper()
	if line, err := j.stdout.ReadString('\n'); strings.TrimSpace(line) != want {
		j.t.Fatalf("%v printed %q, want %q: %v", j.cmd.Args[1:], line, want, err)
	}
	return j
}

// finish lets the command exit, and returns the messages of lockd run.
func (j *runningJob) finish(status int) string {
	j.t.Helper()
	if err := j.stdin.Close(); err != nil {
		j.t.Fatal(err)
	}
	if err := j.cmd.Wait(); j.cmd.ProcessState.ExitCode() != status {
		j.t.Fatalf("%v: %v, want status %d\n%s", j.cmd.Args[1:], err, status, &j.stderr)
	}
	return j.stderr.String()
}

func awaitQueue(t *testing.T, n *proc.Node, lock string, length int64) {
	t.Helper()
	proc.Eventually(t, proc.Patience, "the run is queued", func() bool { return queueLength(n.URL, "jobs", lock) == length })
}

func TestRunKeepsSlotsApartWhenTheLeaderDies(t *testing.T) {
	parallelUnlessTimed(t)
	const gpus, phones = "--limit 4 jobs/gpus", "--pool pixel-7,pixel-8,iphone-15 jobs/phones"
	c := proc.StartCluster(t, proc.Options{})
	var trainings, tests []*runningJob
	for slot := range 4 {
		trainings = append(trainings, startJob(t, c, gpus, "$LOCKD_SLOT").wantLine(fmt.Sprint(slot)))
	}
	for _, phone := range []string{"pixel-7", "pixel-8", "iphone-15"} {
		tests = append(tests, startJob(t, c, phones, "$LOCKD_RESOURCE").wantLine(phone))
	}
	nextTraining, nextTest := startJob(t, c, gpus, "$LOCKD_SLOT"), startJob(t, c, phones, "$LOCKD_RESOURCE")
	leader := c.AwaitLeader(c.Nodes[0].URL, "jobs")
	awaitQueue(t, leader, "gpus", 1)
	awaitQueue(t, leader, "phones", 1)

	leader.Kill()
	awaitQueue(t, c.OtherNodes(leader)[0], "gpus", 1)
	trainings[2].finish(0)
	trainings[2] = nextTraining.wantLine("2")
	tests[1].finish(0)
	tests[1] = nextTest.wantLine("pixel-8")
	for _, j := range append(trainings, tests...) {
		j.finish(0)
	}
}

func TestRunDeploysOnlyTheLatestWhenTheLeaderDies(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{})
	deploy := func(commit int) *runningJob {
		return startJob(t, c, fmt.Sprintf("--latest --owner commit-%d jobs/production", commit), fmt.Sprint(commit))
	}
	running := deploy(1).wantLine("1")
	leader := c.AwaitLeader(c.Nodes[0].URL, "jobs")
	waiting := deploy(2)
	awaitQueue(t, leader, "production", 1)
	for commit := 3; commit <= 5; commit++ {
		if commit == 4 {
			leader.Kill()
		}
		next := deploy(commit)
		want := fmt.Sprintf(`superseded by "commit-%d"`, commit)
		if messages := waiting.wantLine("").finish(75); !strings.Contains(messages, want) {
			t.Errorf("got %q, want %s", messages, want)
		}
		waiting = next
	}
	running.finish(0)
	waiting.wantLine("5").finish(0)
}
