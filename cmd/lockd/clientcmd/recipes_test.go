//go:build tools || slow

package clientcmd_test

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"lockd/client"
	"lockd/client/lockdtest"
	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/manual"
)

// The tests below run the recipes of the manual. Small scripts stand for the programs
// that the recipes start.

// blockTexts returns the texts of a recipe's blocks. The caller expects count of them, and runs each.
func blockTexts(t *testing.T, count int, blocks []*manual.Block) []string {
	t.Helper()
	if len(blocks) != count {
		t.Fatalf("the section has %d code blocks, want %d", len(blocks), count)
	}
	var texts []string
	for _, b := range blocks {
		texts = append(texts, b.Text())
	}
	return texts
}

// recipeHost is a directory with programs, and a node that lockd talks to.
type recipeHost struct {
	t    *testing.T
	node *lockdtest.Node
	dir  string
}

// newRecipeHost lets the test run beside those of the other recipes.
func newRecipeHost(t *testing.T) *recipeHost {
	t.Parallel()
	h := &recipeHost{t, lockdtest.Start(t), t.TempDir()}
	if err := os.Symlink(os.Args[0], filepath.Join(h.dir, "lockd")); err != nil {
		t.Fatal(err)
	}
	return h
}

// writeFile writes a file that can be executed.
func (h *recipeHost) writeFile(name, text string) {
	h.t.Helper()
	// A process that another test forks now would inherit the open file, which then cannot be executed.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	if err := os.WriteFile(filepath.Join(h.dir, name), []byte(text), 0o700); err != nil {
		h.t.Fatal(err)
	}
}

func (h *recipeHost) readFile(name string) string {
	h.t.Helper()
	text, err := os.ReadFile(filepath.Join(h.dir, name))
	if err != nil {
		h.t.Fatal(err)
	}
	return string(text)
}

// command returns a command that finds the programs of the host.
func (h *recipeHost) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(name, args...)
	cmd.Dir = h.dir
	cmd.Env = append(lockdProcess(h.node).Env, "PATH="+h.dir+":"+os.Getenv("PATH"))
	cmd.Env = append(cmd.Env, "API=http://"+h.node.Addr()+"/v1")
	return cmd
}

// run runs a script and compares its exit status.
func (h *recipeHost) run(status int, script string) (output string) {
	h.t.Helper()
	cmd := h.command("sh", "-c", script)
	text, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != status {
		h.t.Errorf("%v, want status %d: %s\n%s", err, status, script, text)
	}
	return string(text)
}

// wantFree checks that a recipe has released its lock.
func (h *recipeHost) wantFree(lock string) {
	h.t.Helper()
	l, err := patientClient(h.node).TryLock(h.t.Context(), client.Exclusive(lock))
	if err != nil {
		h.t.Fatal(err)
	}
	if err := l.Unlock(); err != nil {
		h.t.Fatal(err)
	}
}

// onNextNight gives a daily job another due time than the current minute.
func onNextNight(job string) string {
	return strings.Replace(job, "--every 1d", "--every 1d --meta lockd_due=tomorrow", 1)
}

// runOnTwoHosts runs a job on a host, and then on another one whose clock is late. The second one has to exit in
// silence, because cron would send its output by mail. On the next night the job fails, and a restart has to say so.
func (h *recipeHost) runOnTwoHosts(job string) {
	h.t.Helper()
	h.writeFile("report", "#!/bin/sh\necho written >> reports\n")
	for _, status := range []int{cli.ExitOK, 75} {
		if output := h.run(status, job); output != "" {
			h.t.Errorf("the host prints %q", output)
		}
	}
	if reports := h.readFile("reports"); reports != "written\n" {
		h.t.Errorf("reports: %q", reports)
	}
	const open = "lockd take jobs/nightly --reason 'the hold is over' --now"
	h.run(cli.ExitOK, open)
	job = onNextNight(job)
	h.writeFile("report", "#!/bin/sh\nexit 3\n")
	h.run(3, job)
	if output := h.run(1, job); !strings.Contains(output, "failed with status 3") {
		h.t.Errorf("the restart prints %q", output)
	}
	h.run(cli.ExitOK, open)
	h.run(3, job)
}

func TestCronRecipe(t *testing.T) {
	job := regexp.MustCompile(`(?m)^[0-9*]+( [0-9*]+){4}  (.+)$`)
	crontab := blockTexts(t, 1, manual.Blocks(t, "docs/jobs.md", "A cron job on one of several hosts"))[0]
	m := job.FindStringSubmatch(crontab)
	if m == nil {
		t.Fatal("the crontab has no job")
	}
	h := newRecipeHost(t)
	h.runOnTwoHosts(h.withOwnPrograms(m[2]))
}

func TestSecondLockRecipe(t *testing.T) {
	job := blockTexts(t, 1, manual.Blocks(t, "docs/jobs-more.md", "A scheduled job that needs a second lock"))[0]
	h := newRecipeHost(t)
	h.runOnTwoHosts(job)
	h.wantFree("db/shop")

	h.run(cli.ExitOK, "lockd take jobs/nightly --reason 'the hold is over' --now")
	h.node.Take("db/shop")
	job = onNextNight(job)
	if output := h.run(1, strings.Replace(job, "-w 30m", "-w 100ms", 1)); !strings.Contains(output, "db/shop") {
		t.Errorf("the host that waited in vain prints %q", output)
	}
	if output := h.run(1, job); !strings.Contains(output, "failed with status 1") {
		t.Errorf("a late host prints %q", output)
	}
}

func TestSystemdRecipe(t *testing.T) {
	units := blockTexts(t, 2, manual.Blocks(t, "docs/jobs-more.md", "A systemd timer on one of several hosts"))
	h := newRecipeHost(t)
	_, job, _ := strings.Cut(units[0], "\nExecStart=")
	job, _, _ = strings.Cut(job, "\n")
	h.runOnTwoHosts(h.withOwnPrograms(job))
	if !strings.Contains(units[0], "\nSuccessExitStatus=75\n") {
		t.Error("the unit fails on every host that is kept out")
	}
}

// withOwnPrograms replaces the directories of the programs in a unit with that of the host.
func (h *recipeHost) withOwnPrograms(unit string) string {
	return strings.NewReplacer("/usr/local/bin", h.dir, "/usr/bin", h.dir).Replace(unit)
}

func TestTerraformRecipe(t *testing.T) {
	h := newRecipeHost(t)
	h.writeFile("terraform", "#!/bin/sh\necho \"$LOCKD_LOCK: $*\"\n")
	recipe := blockTexts(t, 1, manual.Blocks(t, "docs/deployments.md", "Terraform and OpenTofu with any backend"))[0]
	if output := h.run(0, recipe); output != "terraform/prod: apply\n" {
		t.Error(output)
	}
}

func TestLeaderRecipe(t *testing.T) {
	h := newRecipeHost(t)
	h.writeFile("server", "#!/bin/sh\nmkdir leads || echo 0\necho $LOCKD_FENCING_TOKEN\nrmdir leads\n")
	h.writeFile("sleep", "#!/bin/sh\n")
	recipe := blockTexts(t, 1, manual.Blocks(t, "docs/leaders.md", "A leader"))[0]
	output, loops := io.Pipe()
	for range 2 {
		loop := h.command("sh", "-c", recipe)
		loop.Stdout = loops
		loop.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		if err := loop.Start(); err != nil {
			t.Fatal(err)
		}
		defer func() {
			_ = syscall.Kill(-loop.Process.Pid, syscall.SIGTERM) // the loop has no end
			_ = loop.Wait()
		}()
	}
	defer output.Close()
	lines := bufio.NewScanner(output)
	for last, leaders := 0, 0; leaders < 6; leaders++ {
		token := 0
		if !lines.Scan() {
			t.Fatal(lines.Err())
		}
		if _, err := fmt.Sscan(lines.Text(), &token); err != nil || token <= last {
			t.Fatalf("a leader with token %q after one with token %d", lines.Text(), last)
		}
		last = token
	}
}
