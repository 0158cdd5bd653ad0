//go:build tools

package clientcmd_test

import (
	"os"
	"strings"
	"testing"

	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/manual"
)

func (h *recipeHost) newReadersShell() *manual.Shell {
	return manual.NewShell(h.t, os.Args[0], runMainVariable+"=1", "LOCKD_ADDR="+h.node.Addr())
}

func TestJobsGuideMonitoring(t *testing.T) {
	h := newRecipeHost(t)
	h.run(cli.ExitOK, "lockd run --owner web-1 --every 1d jobs/nightly -- true")
	h.run(1, "lockd run --owner db-1 --every 1d jobs/backup -- false")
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

	h.run(cli.ExitOK, "lockd take jobs/backup --now --reason 'the hold is over'")
	h.run(3, onNextNight(job))
	wantFirstDump("a failed dump")
	if jobs := h.run(cli.ExitOK, "lockd jobs"); !strings.Contains(jobs, "failed with status 3") {
		t.Errorf("a failed dump does not fail the job:\n%s", jobs)
	}
}

func TestJobsGuideRepeat(t *testing.T) {
	h := newRecipeHost(t)
	repeat := h.withOwnPrograms(blockTexts(t, 1, manual.Blocks(t, "docs/jobs.md", "Repeat a failed job"))[0])
	h.writeFile("backup", "#!/bin/sh\nexit $STATUS\n")
	h.run(3, "STATUS=3 "+strings.Replace(repeat, "--again ", "", 1))
	h.run(cli.ExitOK, "STATUS=0 "+repeat)
	wantText(t, "the refusal of a colleague", h.run(1, "STATUS=0 "+repeat), "its last run has succeeded")
}

func TestJobsGuideCheck(t *testing.T) {
	h := newRecipeHost(t)
	crontab := blockTexts(t, 1, manual.Blocks(t, "docs/jobs.md", "Get notified without Prometheus"))[0]
	_, check, _ := strings.Cut(crontab, "* * *  ")
	check = "unset LOCKD_ADDR; " + strings.Replace(check, "/home/report/job-check", h.dir, 1)
	h.writeFile("addresses", h.node.Addr())
	h.run(cli.ExitOK, "lockd run --every 1d jobs/nightly -- true")
	if mail := h.run(cli.ExitOK, check); mail != "" {
		t.Errorf("cron sends mail although all is well: %s", mail)
	}
	wantText(t, "the provoked mail", h.run(cli.ExitFailed, "lockd jobs --check nothing"), "no monitored jobs")
	h.run(1, "lockd run --every 1d jobs/backup -- false")
	wantText(t, "the mail", h.run(cli.ExitFailed, check), "jobs/backup")
}
