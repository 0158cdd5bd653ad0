//go:build curl && slow

package e2e

import (
	"strings"
	"testing"
)

func TestExamplePlaybook(t *testing.T) {
	t.Parallel()
	c := startExampleCluster(t)
	const (
		succeeds   = "#!/bin/sh\n"
		fails      = "#!/bin/sh\nexit 1\n"
		showsLock  = "#!/bin/sh\nlockd status hosts/$NAME >\"$SITE/seen\"\n"
		taskFailed = 2 // the status of ansible-playbook
	)
	for _, tt := range []struct {
		name, flags, migrate, handler string
		wantStatus                    int
		wantHistory                   string
		wantHandler                   bool
	}{
		{"handler", "", succeeds, showsLock, 0, "released 0", true},
		{"failing-handler", "", succeeds, showsLock + "exit 1\n", taskFailed, "released 1", true},
		{"failing-task", "", fails, showsLock, taskFailed, "released 1", false},
		{"check", " --check", fails, showsLock, 0, "", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			playbook := playbookExample(t, "10m", "5m")
			s := c.newSite(t, playbook, tt.name)
			const step = "migrate --fence {{ grant.json.token }}\n"
			s.write("play.yml", replaceOnce(t, s.read("play.yml"), step, step+"          notify: Restart\n")+
				"  handlers:\n    - {name: Restart, ansible.builtin.command: restart}\n")
			s.write("migrate", tt.migrate)
			s.write("restart", tt.handler)
			s.write("seen", "")

			s.start(playbook.command + tt.flags).wantExit(tt.wantStatus)
			s.wantFree()
			if seen := s.read("seen"); strings.Contains(seen, "exclusive") != tt.wantHandler {
				t.Errorf("the handler saw %q", seen)
			}
			if tt.wantHistory != "" {
				s.wantHistory(tt.wantHistory)
				return
			}
			// Whether a dry run is in the history at all depends on how long it took.
			r := s.start("lockd history " + s.lock)
			r.wantExit(0)
			if history := r.output(); strings.Contains(history, "succeeded") || strings.Contains(history, "failed") {
				t.Errorf("the dry run has reported a result:\n%s", history)
			}
		})
	}
}
