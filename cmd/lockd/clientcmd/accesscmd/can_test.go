package accesscmd_test

import (
	"strings"
	"testing"

	"lockd/cmd/lockd/cli"
)

func TestCanSaysThatOneWordIsANamespace(t *testing.T) {
	startLocalSecuredNode(t)
	mustRunAccess(t, "token", "deploy", "lock:default/production")
	mustRunAccess(t, "token", "team", "lock:production")
	for _, tt := range []struct {
		args      string
		status    int
		hasNotice bool
	}{
		{"deploy lock production", cli.ExitFailed, true},
		{"deploy lock:production", cli.ExitFailed, true},
		{"team lock production", cli.ExitOK, true},
		{"deploy lock default/production", cli.ExitOK, false},
		{"deploy lock default", cli.ExitFailed, false},
		{"deploy lock", cli.ExitFailed, false},
	} {
		status, stdout, stderr := lockd(t, strings.Fields("access can "+tt.args)...)
		hasNotice := strings.Contains(stderr, "the lock of that name is default/production")
		if status != tt.status || hasNotice != tt.hasNotice || !hasNotice && strings.Contains(stderr, "namespace") {
			t.Errorf("%s: exit status %d, want %d: %s%s", tt.args, status, tt.status, stdout, stderr)
		}
	}
}
