//go:build browser

package e2e

import (
	"fmt"
	"testing"

	"lockd/internal/testing/proc"
	"lockd/test/internal/browser"
)

func TestLockPageShowsRealRuns(t *testing.T) {
	c := proc.StartCluster(t, proc.Options{})
	run := func(host int, flags, line string) *runningJob {
		flags = fmt.Sprintf("--owner web-%d %s jobs/nightly", host, flags)
		return startJob(t, c, flags, line).wantLine("working")
	}
	succeed := func(host int) { run(host, "", "working").finish(0) }
	succeed(1)
	succeed(2)
	run(3, "", "working; exit 3").finish(3)
	succeed(1)
	taken := run(2, "--ttl 3s", "working")
	lockd(t, "take", "--addr", c.Nodes[0].URL, "--reason", "the export hangs", "jobs/nightly")
	taken.wantLine("").finish(124)
	succeed(3)

	tab := browser.OpenTab(t)
	tab.SetScreen(1080, 600, "light")
	tab.Open(c.Nodes[0].URL + "/ui/locks/jobs/nightly")
	owners := tab.Eval("String([...document.querySelectorAll('.holds .owner')].map(e => e.textContent))")
	if want := "web-3,web-2,web-1,web-3,web-2,web-1"; owners != want {
		t.Errorf("the rows are %s, want %s", owners, want)
	}
	for _, text := range []string{"4 succeeded", "failed with status 3", "the export hangs"} {
		tab.AwaitText(text)
	}
}
