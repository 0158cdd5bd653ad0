package clustercmd_test

import (
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"lockd/internal/testing/clitest"
	"lockd/internal/testing/proc"
)

// resetInTerminal runs a reset with typed as its input, and returns the screen.
func resetInTerminal(t *testing.T, command, typed string) string {
	t.Helper()
	keyboard, terminal := clitest.OpenTerminal(t)
	cmd := exec.CommandContext(t.Context(), os.Args[0], strings.Fields(command)...)
	cmd.Env, cmd.Stdin, cmd.Stderr = append(os.Environ(), runMainVariable+"=1"), terminal, terminal
	if _, err := io.WriteString(keyboard, typed); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Run(); cmd.ProcessState == nil {
		t.Fatal(err)
	}
	terminal.Close()
	screen, _ := io.ReadAll(keyboard) // a closed terminal ends with EIO
	return string(screen)
}

func TestResetAnnouncesItsClosure(t *testing.T) {
	t.Parallel()
	node := start(t, io.Discard, "--data-dir", t.TempDir())
	defer node.Stop()
	if status, grant := node.Acquire(t, `{"ttl":"61m"}`); status != http.StatusOK {
		t.Fatalf("status %d: %v", status, grant)
	}
	reset := "cluster groups reset 1 --lost n2 --accept-data-loss --addr " + node.URL
	const sent = "has a majority" // the node's refusal
	var stderr string
	// The status shows the adopted topology, which can lag behind the grant.
	proc.Eventually(t, 10*time.Second, "the status has the raised bound", func() bool {
		_, _, stderr = lockd(t, strings.Fields(reset)...)
		return !strings.Contains(stderr, "will be closed for 1m0s")
	})
	requireTexts(t, stderr, "will be closed for 2h0m0s", "loses the long leases", sent)
	for _, c := range []struct {
		flags, typed    string
		prompts, isSent bool
	}{
		{"", "no\n", true, false},
		{"", "yes\n", true, true},
		{" --closed-for 11m", "\n", true, false},
		{" --closed-for 10m", "no\n", false, true},
	} {
		screen := resetInTerminal(t, reset+c.flags, c.typed)
		if strings.Contains(screen, "Type yes") != c.prompts || strings.Contains(screen, sent) != c.isSent {
			t.Errorf("%+v: %s", c, screen)
		}
	}
}
