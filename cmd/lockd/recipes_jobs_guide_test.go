//go:build tools

package main

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/manual"
)

func (h *recipeHost) newReadersShell() *manual.Shell {
	return manual.NewShell(h.t, os.Args[0], runMainVariable+"=1", "LOCKD_ADDR="+h.node.Addr())
}

func TestJobsGuideTrial(t *testing.T) {
	newRecipeHost(t).newReadersShell().Run(manual.Blocks(t, "docs/jobs.md", "Try it by hand")...)
}

func TestJobsGuideMonitoring(t *testing.T) {
	h := newRecipeHost(t)
	h.run(cli.ExitOK, "lockd run --owner web-1 --hold 1h --overdue-after 26h jobs/nightly -- true")
	h.run(1, "lockd run --owner db-1 --hold 1h --overdue-after 26h jobs/backup -- false")
	h.newReadersShell().Run(manual.Blocks(t, "docs/jobs.md", "Monitored jobs")...)
}

// The part of a pipeline that is outside the command runs on refused hosts too, and lockd does not see its status.
func TestJobsGuidePipeline(t *testing.T) {
	h := newRecipeHost(t)
	job := blockTexts(t, 1, manual.Blocks(t, "docs/jobs.md", "Keep pipes and redirections inside the command"))[0]
	wantFirstDump := func(when string) {
		t.Helper()
		if backup := h.run(cli.ExitOK, "gzip -dc backup.gz"); backup != "all rows\n" {
			t.Errorf("after %s, the backup has %q", when, backup)
		}
	}
	h.writeFile("pg_dump", "#!/bin/sh\necho all rows\n")
	h.run(cli.ExitOK, job)
	wantFirstDump("the first run")

	h.writeFile("pg_dump", "#!/bin/sh\necho some rows\nexit 3\n")
	if output := h.run(exitHeld, job); output != "" {
		t.Errorf("the refused host prints %q", output)
	}
	wantFirstDump("a refusal")

	h.run(cli.ExitOK, "lockd take jobs/backup --now --reason 'the hour is over'")
	h.run(3, job)
	wantFirstDump("a failed dump")
	if jobs := h.run(cli.ExitOK, "lockd jobs"); !strings.Contains(jobs, "failed with status 3") {
		t.Errorf("a failed dump does not fail the job:\n%s", jobs)
	}
}

// Each row of the table must follow the advice below it, and lockd run must accept its times.
func TestJobsGuideTimes(t *testing.T) {
	h := newRecipeHost(t)
	page := manual.Read(t, "docs/jobs.md")
	for unit, period := range map[string]time.Duration{"minute": time.Minute, "hour": time.Hour, "day": 24 * time.Hour} {
		row := regexp.MustCompile(`\| every ` + unit + strings.Repeat(" \\| `(\\w+)`", 3)).FindStringSubmatch(page)
		if row == nil {
			t.Fatalf("the table has no job that runs every %s", unit)
		}
		var times [3]time.Duration
		for i, text := range row[1:] {
			var err error
			if times[i], err = time.ParseDuration(text); err != nil {
				t.Fatal(err)
			}
		}
		hold, maxTime, overdueAfter := times[0], times[1], times[2]
		if hold > period/2 || maxTime > hold || overdueAfter <= period+maxTime {
			t.Errorf("these times contradict the guide: %s", row[0])
		}
		h.run(cli.ExitOK, fmt.Sprintf("lockd run --hold %s --max-time %s --overdue-after %s jobs/%s -- true",
			row[1], row[2], row[3], unit))
	}
}
