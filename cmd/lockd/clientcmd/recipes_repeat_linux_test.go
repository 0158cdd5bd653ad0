//go:build tools

package clientcmd_test

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/manual"
)

func TestCatchUpRecipe(t *testing.T) {
	script := blockTexts(t, 1, manual.Blocks(t, "docs/jobs-more.md", "Catch up on a missed night"))[0]
	h := newRecipeHost(t)
	date, err := exec.LookPath("date")
	if err != nil {
		t.Fatal(err)
	}
	// The real date computes the recipe's relative time, but from NOW.
	h.writeFile("date", "#!/bin/sh\nexec "+date+` "$1" "$2" "$NOW UTC $3" "$4"`+"\n")
	h.writeFile("nightly", h.withOwnPrograms(script))
	h.run(127, "NOW='2027-03-01 03:00' ./nightly") // a host without the job must not use up the night
	h.writeFile("report", "#!/bin/sh\necho ran\nexit $STATUS\n")
	for _, start := range []struct {
		name, now       string
		jobStatus, want int
		shouldRun       bool
	}{
		{"on time", "2027-03-01 03:00", 0, 0, true},
		{"a boot at noon", "2027-03-01 12:00", 0, 75, false},
		{"a boot after midnight", "2027-03-02 02:59", 0, 75, false},
		{"a late catch-up", "2027-03-03 02:00", 0, 0, true},
		{"the night after a catch-up", "2027-03-03 03:00", 0, 0, true},
		{"a failure", "2027-03-04 03:00", 3, 3, true},
		{"a boot after a failure", "2027-03-04 12:00", 0, 1, false},
	} {
		output := h.run(start.want, fmt.Sprintf("TZ=JST-9 NOW=%q STATUS=%d ./nightly", start.now, start.jobStatus))
		if hasRun := output == "ran\n"; hasRun != start.shouldRun {
			t.Errorf("%s prints %q", start.name, output)
		}
	}
	monitored := h.run(cli.ExitOK, `lockd jobs | awk '/ 26h / { print $1, $2 }'`)
	if monitored != "jobs/nightly failed\n" {
		t.Errorf("the monitored jobs are %q", monitored)
	}
	h.wantFree("jobs/nightly")

	// After a repeat, a late host neither runs the job nor reports the old failure.
	if output := h.run(cli.ExitOK, "NOW='2027-03-04 13:00' STATUS=0 ./nightly --again"); output != "ran\n" {
		t.Errorf("the repeat prints %q", output)
	}
	h.run(75, "NOW='2027-03-04 14:00' STATUS=0 ./nightly")
}

func TestRunbookRepeatKeepsAColleagueOut(t *testing.T) {
	console := blockTexts(t, 1, manual.Blocks(t, "docs/runbook.md", "LockdJobRunFailed"))[0]
	h := newRecipeHost(t)
	h.writeFile("repeat-job", "#!/bin/sh\n"+manual.ConsoleSteps(console)[0].Command)
	// The colleague starts while the job runs. Without the lease, that is a stranger rather than a nested run.
	h.writeFile("report", `#!/bin/sh
[ -n "$IS_COLLEAGUE" ] && exit
unset LOCKD_LEASE
IS_COLLEAGUE=1 ./repeat-job
echo "colleague: $?"
`)
	for _, before := range []string{
		"! lockd run --every 1d jobs/nightly -- false",
		"lockd take jobs/nightly --now --reason 'the hold is over' && ! lockd run -n jobs/nightly -- false",
	} {
		h.run(cli.ExitOK, before)
		if output := h.run(cli.ExitOK, "./repeat-job"); !strings.Contains(output, "colleague: 1\n") {
			t.Errorf("after %s:\n%s", before, output)
		}
	}
}
