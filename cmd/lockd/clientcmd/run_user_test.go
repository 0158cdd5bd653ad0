package clientcmd

import (
	"slices"
	"strings"
	"testing"

	"lockd/cmd/lockd/cli"
)

func TestOnlyRootMayChangeTheUser(t *testing.T) {
	const root, user, onWindows = 0, 1000, -1
	const advice = "as in: sudo --preserve-env=LOCKD_CLIENT_DIR lockd run --ttl 1m deploy -- COMMAND"
	for _, tt := range []struct {
		command   string
		uid       int
		isRefused bool
	}{
		{"sudo job", user, true},
		{"/usr/bin/sudo -u app job --password=secret", user, true},
		{"su -c job", user, true},
		{"doas job", user, true},
		{"nice -n 10 sudo job", user, true},
		{"env -i TZ=UTC timeout --kill-after 5s 1h /usr/bin/sudo job", user, true},
		{"nice grep sudo auth.log", user, false},
		{"timeout 60 ssh host sudo job", user, false},
		{"env TZ=UTC", user, false},
		{"sudo job", root, false},
		{"sudo job", onWindows, false},
		{"sudoku", user, false},
		{"/opt/sudo/job su", user, false},
	} {
		command := strings.Fields(tt.command)
		line := &cli.Call{Words: slices.Concat(strings.Fields("run --ttl 1m deploy --"), command)}
		err := checkSameUser(line, command, tt.uid)
		if (err != nil) != tt.isRefused || err != nil && !strings.HasSuffix(err.Error(), advice) {
			t.Errorf("%q as user %d: got %v, want a refusal: %v", tt.command, tt.uid, err, tt.isRefused)
		}
	}
}
