package clientcmd_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"lockd/client/lockdtest"
)

func TestRunRefusesSudoUnlessItIsRoot(t *testing.T) {
	t.Parallel()
	sudo := filepath.Join(t.TempDir(), "sudo")
	if err := os.Symlink("/bin/sh", sudo); err != nil {
		t.Fatal(err)
	}
	node := lockdtest.Start(t)
	status, advice, history := 125, "sudo --preserve-env=LOCKD_CLIENT_DIR lockd run --ttl=1h a -- COMMAND", ""
	if os.Geteuid() == 0 {
		status, advice, history = 0, "", "0"
	}
	cmd := lockdProcess(node, "run", "--ttl=1h", "a", "--", sudo, "-c", "true")
	output, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != status || !strings.Contains(string(output), advice) {
		t.Errorf("%v, want the status %d and the advice %q:\n%s", err, status, advice, output)
	}
	if got := describeHistory(t, node, "a"); got != history {
		t.Errorf("the history is %q, want %q", got, history)
	}
}
