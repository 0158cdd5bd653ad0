//go:build slow

package clientcmd_test

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"lockd/client/lockdtest"
	"lockd/internal/testing/clitest"
)

// stderrAtTerminal returns what a command writes to standard error if that is a terminal.
func stderrAtTerminal(t *testing.T, node *lockdtest.Node, line string) string {
	t.Helper()
	keyboard, terminal := clitest.OpenTerminal(t)
	defer terminal.Close()
	cmd := lockdProcess(node, strings.Fields(line)...)
	cmd.Stderr = terminal
	runErr := cmd.Run()
	_, err := io.WriteString(terminal, "END")
	if err := errors.Join(runErr, err, keyboard.SetDeadline(time.Now().Add(hangTimeout))); err != nil {
		t.Fatalf("lockd %s: %v", line, err)
	}
	var shown bytes.Buffer
	for !bytes.HasSuffix(shown.Bytes(), []byte("END")) {
		if _, err := io.CopyN(&shown, keyboard, 1); err != nil {
			t.Fatal(err)
		}
	}
	return strings.TrimSuffix(shown.String(), "END")
}

func TestLinesThatWorkWarnOnlyAtATerminal(t *testing.T) {
	t.Parallel()
	terminalNode, cronNode := lockdtest.Start(t), lockdtest.Start(t)
	// The lines run in any order, and acquire keeps its locks, so no other line may name them.
	for line, want := range map[string]string{
		"run --hold 1h --max-time 2h a -- true":                   "",
		"run --meta job=https://ci/?a=1,team=pay e -- true":       "the link in job ends at a comma",
		`run --meta "job=https://ci/?a=1",team=pay e -- true`:     "",
		"run --meta team=pay,job=https://ci/?a=1,2&b=3 e -- true": "",
		"run --meta team=pay day=monday -- true":                  "day=... is the name of a lock",
		"run --meta team=pay jobs/day=monday f -- true":           "is the name of a lock",
		"run orders 42 -- true":                                   "write orders/42 for one lock",
		"acquire --ttl 30s offers 43":                             "write offers/43 for one lock",
		"run default/i 42 -- true":                                "",
		"run i j k -- true":                                       "",
		"run --any i j -- true":                                   "",
		"acquire --ttl 30s g jobs/h":                              "the lease holds default/g, jobs/h, and ends at",
	} {
		if got := stderrAtTerminal(t, terminalNode, line); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("lockd %s at a terminal: got %q, want %q", line, got, want)
		}
		var mail bytes.Buffer
		cmd := lockdProcess(cronNode, strings.Fields(line)...)
		cmd.Stderr = &mail
		if err := cmd.Run(); err != nil || mail.Len() > 0 {
			t.Errorf("lockd %s without a terminal: %v, %q", line, err, &mail)
		}
	}
}
