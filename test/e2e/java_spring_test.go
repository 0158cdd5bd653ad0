//go:build curl && slow

package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"lockd/client/lockdtest"
	"lockd/internal/testing/javaclient"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// springJars are Debian's.
var springJars = []string{
	"spring3-core", "spring3-beans", "spring3-context", "spring3-expression", "spring3-aop", "spring3-transaction",
	"aopalliance", "commons-logging",
}

// springJobCommand returns the command that runs the manual's scheduled job under Spring, within a second.
func springJobCommand(t *testing.T) []string {
	blocks := manual.Blocks(t, "docs/java.md", "A scheduled job")
	if len(blocks) != 2 {
		t.Fatalf("the section has %d blocks, want the job and its scheduler", len(blocks))
	}
	web := manual.Blocks(t, "docs/java.md", "Web servers")[0].Text()
	source := manual.Read(t, "test/e2e/testdata/SpringJob.java.template")
	for place, example := range map[string]string{
		"A scheduled job":         replaceOnce(t, blocks[0].Text(), "0 0 3 * * *", "* * * * * *"),
		"the scheduler's threads": blocks[1].Text(),
		// A busy machine is no outage.
		"Web servers": replaceOnce(t, web, "Duration.ofMillis(500)", "Duration.ofMinutes(1)"),
	} {
		source = replaceOnce(t, source, "// PAGE: "+place, example)
	}
	file := filepath.Join(t.TempDir(), "SpringJob.java")
	if err := os.WriteFile(file, []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	return javaclient.CommandLineWithJars(t, file, springJars)
}

// The transaction is inside the lock, so a failed commit is a failed job. The job starts although another one is still
// running.
func TestJavaJobUnderSpring(t *testing.T) {
	t.Parallel()
	command := springJobCommand(t)
	run := func(t *testing.T, node *lockdtest.Node, argument, want string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 3*proc.Patience)
		defer cancel()
		java := exec.CommandContext(ctx, command[0], slices.Concat(command[1:], []string{argument})...)
		java.Env, java.Stderr = []string{"LOCKD_ADDR=" + node.Addr()}, t.Output()
		if output, err := java.Output(); err != nil || string(output) != want {
			t.Fatalf("the program prints %q (%v), want %q", output, err, want)
		}
	}
	t.Run("a web request commits under its lock too", func(t *testing.T) {
		run(t, lockdtest.Start(t), "web", "begin\nsettle\ncommit\n200\n")
	})
	for _, c := range []struct {
		commit, wantSeen string
		wantStatus       float64
	}{
		{"succeeds", "a success", 0},
		{"fails", "TransactionSystemException", 1},
	} {
		t.Run(c.commit, func(t *testing.T) {
			node := lockdtest.Start(t)
			run(t, node, c.commit, "begin\nsend\ncommit\nthe scheduler sees "+c.wantSeen+"\n")
			history := proc.GetJSON("http://"+node.Addr(), lockPath("cron", "billing")+"/history").RequireStatus(t, 200)
			holds := history.Body["holds"].([]any)
			if len(holds) != 1 || holds[0].(map[string]any)["exit_status"] != c.wantStatus {
				t.Errorf("the history has %v, want one run with the status %v", holds, c.wantStatus)
			}
		})
	}
}
