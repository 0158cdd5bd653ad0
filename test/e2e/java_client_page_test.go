//go:build curl && slow

package e2e

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"lockd/client/lockdtest"
	"lockd/internal/testing/javaclient"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// javaPageProgram returns a source file with the Java examples of the guide and of the clients' reference. In its
// template, a line with only "// PAGE: heading" stands for the next example under that heading. The guide's whole
// program is left out, because client/java runs it as it is written. So is the bean, which needs Spring.
func javaPageProgram(t *testing.T) string {
	examples := make(map[string][]string) // by heading
	for _, page := range []string{"docs/java.md", "docs/clients.md"} {
		for _, b := range manual.Parse(page, manual.Read(t, page)) {
			if b.Language == "java" && !b.IsUnder("A whole program") && !strings.HasPrefix(b.Text(), "@Bean") {
				heading := b.Headings[1] // the section, below the page's title
				examples[heading] = append(examples[heading], b.Text())
			}
		}
	}
	var source strings.Builder
	for line := range strings.Lines(manual.Read(t, "test/e2e/testdata/ClientsPage.java.template")) {
		if heading, isExample := strings.CutPrefix(strings.TrimSpace(line), "// PAGE: "); isExample {
			if len(examples[heading]) == 0 {
				t.Fatalf("the manual has too few Java examples under %q", heading)
			}
			line, examples[heading] = examples[heading][0], examples[heading][1:]
		}
		source.WriteString(line)
	}
	for heading, left := range examples {
		if len(left) > 0 {
			t.Fatalf("a Java example under %q does not run", heading)
		}
	}
	// A busy machine is no outage.
	patient := replaceOnce(t, source.String(), "Duration.ofMillis(500)", "maxOutage")
	file := filepath.Join(t.TempDir(), "ClientsPage.java")
	if err := os.WriteFile(file, []byte(patient), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// The examples run as one program, because a JVM starts slowly.
func TestJavaClientPage(t *testing.T) {
	t.Parallel()
	command := javaclient.CommandLine(t, javaPageProgram(t))
	node := lockdtest.Start(t)
	node.Take("accounts/taken")

	ctx, cancel := context.WithTimeout(t.Context(), 3*proc.Patience)
	defer cancel()
	java := exec.CommandContext(ctx, command[0], append(command[1:], proc.RefusingAddress(t))...)
	java.Env, java.Stderr = []string{"LOCKD_ADDR=" + node.Addr()}, t.Output()
	stdout, err := java.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := java.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { t.Log("java:", java.Wait()) })
	output := bufio.NewScanner(stdout)
	want := func(lines ...string) {
		t.Helper()
		for _, line := range lines {
			if !output.Scan() || output.Text() != line {
				t.Fatalf("the program prints %q, want %q (%v)", output.Text(), line, output.Err())
			}
		}
	}

	want("saved report", "copying")
	node.Expire("jobs/migration")
	want("stopped, because another client may have the lock")
	want("cleaned up", "cleaned up") // the third try finds the lock held
	want("north has the holder's token", "south has the holder's token")
	want("invoiced") // only in the first of two runs
	want("settled alice", "200", "409", "settled lost", "503", "503")
	want("following 10.0.0.7:9000", "leading")

	if err := java.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if output.Scan() || ctx.Err() != nil {
		t.Fatalf("after SIGTERM, the program prints %q (%v), want it to exit", output.Text(), ctx.Err())
	}
	state := proc.GetJSON("http://"+node.Addr(), lockPath("services", "scheduler")).RequireStatus(t, 200)
	if state.Body["held"] != false {
		t.Errorf("the leader has exited without a release: %v", state.Body)
	}
}
