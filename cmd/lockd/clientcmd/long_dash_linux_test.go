package clientcmd_test

import (
	"strings"
	"testing"

	"lockd/client/lockdtest"
)

func TestLongDashIsRefused(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	for _, tt := range []struct {
		line, meant string
		status      int
	}{
		{"run \u2014hold 1h -q a -- true", "--hold", 125},
		{"run \u2013nq a -- true", "-nq", 125},
		{"run \u2212\u2212owner=secret a -- true", "--owner", 125},
		{"run a \u2014 true", "--", 125},
		{"run default/\u2013a -- true", "", 0},
		{"run a\u2014b -- true \u2014all", "", 0},
		{"acquire --ttl 30s \u2013-shared b", "--shared", 2},
		{"acquire --ttl 30s \u2014\u00e9", "--\u00e9", 2},
		{"acquire --ttl 30s -- \u2014c", "", 0},
		{"acquire --ttl 30s --owner \u2014 d", "", 0},
		{"hold \u2014min-hold 1h a", "--min-hold", 125},
		{"status \u2010h", "-h", 2},
		{"take a --reason test \u2014now", "--now", 2},
		{"release \u2014exit-status 1", "--exit-status", 2},
	} {
		cmd := lockdProcess(node, strings.Fields(tt.line)...)
		var stderr strings.Builder
		cmd.Stderr = &stderr
		err := cmd.Run()
		text, mentions := stderr.String(), min(len(tt.meant), 1)
		if cmd.ProcessState.ExitCode() != tt.status || strings.Count(text, "long dash") != mentions ||
			strings.Count(text, "did you mean "+tt.meant+"?") != mentions || strings.Contains(text, "secret") {
			t.Errorf("lockd %s: %v, want the status %d and the advice %q:\n%s", tt.line, err, tt.status, tt.meant, text)
		}
	}
}
