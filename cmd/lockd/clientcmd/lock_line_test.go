//go:build slow

package clientcmd_test

import (
	"bytes"
	"errors"
	"os/exec"
	"strings"
	"testing"

	"lockd/client/lockdtest"
)

func TestLinesThatSeemToMeanSomethingElse(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	const refusal = "one --limit applies to all locks"
	for _, tt := range []struct{ line, message string }{
		{"run --limit 1 a --limit 4 b -- true", refusal},
		{"acquire a --limit 1 b --limit 4", refusal},
		{"acquire a --limit 1 --limit 4 b", refusal},
		{"run --limit 1 --limit 4 --permits 3 a b -- true", ""},
		{"run --limit 1 a --limit 4 --permits 3 -- true", ""},
		{"run a b --limit 1 --limit 4 -- true", ""},
		{"run --limit 2 a --limit 2.0 b -- true", "--limit applies to all locks (a, b)"},
		{"run a -ns b -- true", "--shared applies to all locks (a, b)"},
		{"run a --pool p,q b -- true", "--pool applies to all locks"},
		{"acquire --ttl 30s a --any b", "--any applies to all locks"},
		{"hold a -s b", "--shared applies to all locks"},
		{"run --hold 2h a --hold 1m b -- true", "one --hold applies to all locks"},
		{"run a -x --ttl 1h b -- true", ""},
		{"run a b -s -- true", ""},
		{"run --ttl 1h a --ttl 2h b -- true", "one --ttl applies to all locks"},
		{"run a -c false -c true", "only the last one counts"},
		{"run --owner env a env -n web -- true cache", "the locks a, env, web; if env is the command, " +
			"write: lockd run --owner env a -- env -n web -- true cache\n"},
		{"run --nb --meta k=$v --meta url=//u:secret@h a env -- true -psecret",
			"lockd run --nb --meta 'k=$v' --meta ... a -- env -- true ...\n"},
		{"run env default/sh true -- true", ""},
		{"acquire --ttl 30s c -- job 1",
			"the locks c, job, 1; to run a command, write: lockd run --ttl 30s c -- job 1\n"},
		{"acquire --ttl 30s d true", "write: lockd run --ttl 30s d -- true\n"},
		{"acquire --ttl 30s -- e f", ""},
		{"run --meta a=1 b=2 g -- true", "b=... is the name of a lock"},
		{"run g --meta=a=1 b=2 -- true", "b=... is the name of a lock"},
		{"run --meta a=1 -q b=2 g -- true", ""},
		{"run --meta overdueAfter=26h g -- true", `"overdueAfter" does not monitor the job`},
		{"run --meta overdue_afer=never g -- true", "does not monitor the job"},
		{"run --meta overdue=8d g -- true", "does not monitor the job"},
		{"run --meta overdue=yes,after=5m g -- true", ""},
		{"run --meta overdue=8d --overdue-after 8d g -- true", ""},
	} {
		var stderr bytes.Buffer
		cmd := lockdProcess(node, strings.Fields(tt.line)...)
		cmd.Stderr = &stderr
		isRefused := errors.As(cmd.Run(), new(*exec.ExitError))
		// Only the empty text contains "" exactly once.
		if cmd.ProcessState == nil || isRefused != strings.Contains(tt.message, "applies to all locks") ||
			strings.Count(stderr.String(), tt.message) != 1 {
			t.Errorf("lockd %s: %v, want %q once in\n%s", tt.line, cmd.ProcessState, tt.message, &stderr)
		}
	}
}
