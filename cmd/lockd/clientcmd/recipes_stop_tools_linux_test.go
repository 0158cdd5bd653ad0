//go:build tools

package clientcmd_test

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"lockd/client"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// jobPlatform is how a job is started and stopped.
type jobPlatform struct {
	shell      string // runs the job's file; with "", the job is a command line that no shell waits for
	signal     syscall.Signal
	isForGroup bool
}

var (
	// GitHub's runner signals only the step's shell. Its SIGTERM comes 7.5 seconds later, which is too late.
	githubRunner = jobPlatform{"bash -e", syscall.SIGINT, false}
	gitlabRunner = jobPlatform{"bash -e", syscall.SIGTERM, true} // the shell executor
	// systemd with KillMode=mixed, and the kubelet, signal only the main process.
	serviceManager = jobPlatform{"", syscall.SIGTERM, false}
	// cron cannot stop a job, so an operator signals its process group.
	cronOperator = jobPlatform{"sh", syscall.SIGTERM, true}
	ctrlC        = jobPlatform{"bash", syscall.SIGINT, true}
)

// recipeJob is a running job. Its output ends when all its processes have exited.
type recipeJob struct {
	t      *testing.T
	cmd    *exec.Cmd
	output io.Reader
}

func (h *recipeHost) startJob(p jobPlatform, script string, env ...string) *recipeJob {
	h.t.Helper()
	h.writeFile("job", script+"\n")
	words := strings.Fields(p.shell + " job")
	if p.shell == "" {
		words = strings.Fields(script)
	}
	cmd := h.command("env", append([]string{"--default-signal=INT"}, words...)...)
	cmd.Env = append(append(cmd.Env, "GITHUB_SHA=c1", "GITHUB_RUN_NUMBER=1", "GITHUB_ENV=github-env"), env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	output, input, err := os.Pipe()
	if err != nil {
		h.t.Fatal(err)
	}
	defer input.Close()
	cmd.Stdout, cmd.Stderr = input, input
	if err := cmd.Start(); err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // only a failed test leaves processes
		_ = cmd.Wait()
		output.Close()
	})
	if err := output.SetReadDeadline(time.Now().Add(hangTimeout)); err != nil {
		h.t.Fatal(err)
	}
	return &recipeJob{h.t, cmd, output}
}

func (j *recipeJob) stop(p jobPlatform) {
	target := j.cmd.Process.Pid
	if p.isForGroup {
		target = -target
	}
	signalTo(j.t, target, p.signal)
}

// awaitExit returns the rest of the job's output.
func (j *recipeJob) awaitExit() string {
	j.t.Helper()
	text, err := io.ReadAll(j.output)
	if err != nil {
		j.t.Fatalf("the job does not exit: %v\n%s", err, text)
	}
	return string(text)
}

// hold takes a lock, and returns a function that releases it.
func (h *recipeHost) hold(lock string) (release func()) {
	h.t.Helper()
	l, err := patientClient(h.node).TryLock(h.t.Context(), client.Exclusive(lock))
	if err != nil {
		h.t.Fatal(err)
	}
	return func() {
		if err := l.Unlock(); err != nil {
			h.t.Fatal(err)
		}
	}
}

func (h *recipeHost) awaitQueue(lock string, length int) {
	h.t.Helper()
	proc.Eventually(h.t, hangTimeout, fmt.Sprintf("%d waiters for %s", length, lock), func() bool {
		for state, err := range h.node.Client().Watch(h.t.Context(), lock) {
			return err == nil && state.QueueLength == length
		}
		return false
	})
}

// stoppableProgram shows whether it still has its lock while it cleans up, and then dies of the signal.
const stoppableProgram = `#!/bin/sh
stop() { trap '' INT TERM; kill -KILL $!; lockd status "$LOCKD_LOCK"; trap - $1; kill -$1 $$; }
trap 'stop INT' INT
trap 'stop TERM' TERM
sleep 600 &
echo started
wait
`

// TestRecipesStop stops the job of each recipe as its platform does, once in the queue and once while it runs.
func TestRecipesStop(t *testing.T) {
	t.Parallel()
	const jobs, moreJobs, deployments = "docs/jobs.md", "docs/jobs-more.md", "docs/deployments.md"
	const leaders, recipes, logins = "docs/leaders.md", "docs/recipes.md", "docs/ci-logins.md"
	const step, whole = `- run: (.*lockd run .*)`, `(?s)(.*)`
	for _, tt := range []struct {
		page, heading, pattern string
		jobPlatform
		lock string // "" if the job has a --hold, or several locks to choose from
	}{
		{jobs, "A cron job on one of several hosts", `\*  (lockd.*)`, cronOperator, ""},
		{moreJobs, "A systemd timer on one of several hosts", `ExecStart=(.*)\nKillMode=mixed`, serviceManager, ""},
		{deployments, "One deployment at a time", step, githubRunner, "production"},
		{deployments, "Deploy only the newest commit", step, githubRunner, "production"},
		{deployments, "Terraform and OpenTofu with any backend", whole, ctrlC, "terraform/prod"},
		{leaders, "A leader", whole, ctrlC, "leader"},
		{recipes, "Hierarchical locks", `(lockd run .*)`, ctrlC, "db/shop"},
		{recipes, "A free GPU or test device", `(?s)(.*lockd run --any.*)`, ctrlC, ""},
		{recipes, "A rate limit", `(lockd run .*)`, ctrlC, ""},
		{logins, "GitHub Actions", step, githubRunner, "production"},
		{logins, "GitLab CI", `script: (.*)`, gitlabRunner, "production"},
		{leaders, "On Kubernetes", `command: \[(.*)\]`, serviceManager, "leader"},
	} {
		t.Run(tt.heading, func(t *testing.T) {
			h := newRecipeHost(t)
			script := findInBlocks(t, tt.page, tt.heading, tt.pattern)
			script = strings.ReplaceAll(h.withOwnPrograms(script), ", ", " ")
			for name := range strings.FieldsSeq("report deploy terraform server backup test send-sms") {
				h.writeFile(name, stoppableProgram)
			}
			if tt.lock != "" {
				release := h.hold(tt.lock)
				job := h.startJob(tt.jobPlatform, script)
				h.awaitQueue(tt.lock, 1)
				job.stop(tt.jobPlatform)
				job.awaitExit()
				h.awaitQueue(tt.lock, 0)
				release()
			}
			job := h.startJob(tt.jobPlatform, script)
			waitForLine(t, job.output, "started")
			job.stop(tt.jobPlatform)
			if output := job.awaitExit(); !strings.Contains(output, "HOLDER") {
				t.Errorf("the program did not clean up under its lock:\n%s", output)
			}
			if tt.lock != "" {
				h.wantFree(tt.lock)
			}
		})
	}
}

func findInBlocks(t *testing.T, page, heading, pattern string) string {
	t.Helper()
	blocks := manual.Blocks(t, page, heading)
	for _, text := range blockTexts(t, len(blocks), blocks) { // other tests run the rest
		if m := regexp.MustCompile(pattern).FindStringSubmatch(text); m != nil {
			return m[1]
		}
	}
	t.Fatalf("no code under %q matches %s", heading, pattern)
	return ""
}

// The runner's SIGINT does not get past a shell without exec. Its SIGTERM kills the shell.
func TestCancelledStepWithoutExec(t *testing.T) {
	t.Parallel()
	const run = "lockd run production -- touch deployed"
	for name, script := range map[string]string{
		"a command":       run + "; true",
		"any lock":        "lockd run --any production staging -- touch deployed; true",
		"a pipeline":      run + " | cat | cat; true",
		"a nested script": "sh -c '" + run + "; true'; true",
	} {
		t.Run(name, func(t *testing.T) {
			h := newRecipeHost(t)
			h.hold("production")
			h.hold("staging")
			job := h.startJob(githubRunner, script, "CI=true", "GITHUB_ACTIONS=true")
			waitForLine(t, job.output, `write "exec lockd run"`)
			signalTo(t, job.cmd.Process.Pid, syscall.SIGTERM)
			if output := job.awaitExit(); !strings.Contains(output, "shell was killed") {
				t.Error(output)
			}
			h.awaitQueue("production", 0)
		})
	}
}

// Such a run cannot tell that its shell waits for it, so the warning is its only protection.
func TestStepWithOtherChildrenGetsTheWarning(t *testing.T) {
	h := newRecipeHost(t)
	release := h.hold("production")
	job := h.startJob(githubRunner, "sleep 600 & lockd run production -- true; kill $!", "CI=true", "GITHUB_ACTIONS=true")
	waitForLine(t, job.output, `write "exec lockd run"`)
	release()
	job.awaitExit()
}

func TestRunOutlivesItsShell(t *testing.T) {
	t.Parallel()
	const run = "lockd run production -- touch deployed"
	for name, tt := range map[string]struct{ script, ci string }{
		"nohup":                 {"nohup " + run + " & sleep 600", "true"},
		"a subshell in a loop":  {"echo | while read x; do (" + run + ") & sleep 600; done", "true"},
		"a background pipeline": {run + " | cat & sleep 600", "true"},
		"outside CI":            {run + "; true", ""},
	} {
		t.Run(name, func(t *testing.T) {
			h := newRecipeHost(t)
			h.writeFile("sleep", "#!/bin/sh\nuntil [ -e finish ]; do /bin/sleep 0.02; done\n")
			release := h.hold("production")
			job := h.startJob(githubRunner, tt.script, "CI="+tt.ci)
			h.awaitQueue("production", 1)
			h.writeFile("finish", "")
			if tt.ci == "" {
				signalTo(t, job.cmd.Process.Pid, syscall.SIGTERM)
			}
			proc.Eventually(t, hangTimeout, "the shell's exit", func() bool { return !lives(job.cmd.Process.Pid) })
			release()
			output := job.awaitExit()
			if _, err := os.Stat(filepath.Join(h.dir, "deployed")); err != nil {
				t.Errorf("%v\n%s", err, output)
			}
		})
	}
}

// The step that acquires has no exec. If it gets the lock after its shell was killed, nobody knows the lease.
func TestCancelledAcquireStepLeavesNoLock(t *testing.T) {
	h := newRecipeHost(t)
	release := h.hold("production")
	job := h.startJob(githubRunner, findInBlocks(t, "docs/deployments.md", "One deployment at a time", `(lease=.*)`))
	h.awaitQueue("production", 1)
	signalTo(t, job.cmd.Process.Pid, syscall.SIGTERM)
	proc.Eventually(t, hangTimeout, "the shell's exit", func() bool { return !lives(job.cmd.Process.Pid) })
	release()
	job.awaitExit()
	h.wantFree("production")
}
