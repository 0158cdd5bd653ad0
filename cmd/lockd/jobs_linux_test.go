package main

import (
	"testing"

	"lockd/cmd/lockd/cli"
)

func TestJobsAreListedAndRetired(t *testing.T) {
	h := newRecipeHost(t)
	addr := h.node.Addr()
	wantOutput(t, addr, "jobs --output json", cli.ExitOK, `"jobs": \[\]`)
	h.run(0, "lockd run --hold 1h --meta overdue_after=8d jobs/a -- true")
	h.run(0, "lockd run --meta overdue-after=soon jobs/b -- true")
	h.run(1, "lockd run --meta overdue_after=26h jobs/c -- false")
	h.run(1, "lockd run tasks/1 -- false")
	for _, step := range []struct {
		command string
		status  int
		pattern string
	}{
		{"jobs", 0, `^JOB.*\njobs/c +failed .*\njobs/b +overdue .*"soon".*\njobs/a +succeeded .* 8d .*\n` +
			`\nnot monitored:\nJOB.*\ntasks/1 +failed .*\n$`},
		{"jobs jobs/b", 0, `^JOB.*\njobs/b .*\n$`},
		{"jobs jobs/c", 0, `failed with status 1 [^;]*$`},
		{"jobs other", 0, `^no monitored jobs in the namespace "other".*\n$`},
		{"jobs --output json", 0, `(?s)"lock": "c".*"lock": "b".*"lock": "a".*"lock": "1"`},
		{"jobs retire c", 1, `^lockd.*no job "default/c"`},
		{"history c", 0, "no recorded history"},
		{"jobs retire jobs/a", 75, `is not retired: closed .*try again after \d`},
		{"jobs retire jobs/c", 0, `^jobs/c is retired.*\n$`},
		{"jobs retire jobs/c", 0, "nothing has changed"},
		{"jobs jobs/c", 0, `not monitored:\n.*\njobs/c +failed +none recorded`},
	} {
		wantOutput(t, addr, step.command, step.status, step.pattern)
	}
}

func TestCommandsWarnOfOverdueAfter(t *testing.T) {
	h := newRecipeHost(t)
	for script, want := range map[string]string{
		"lockd run -q --meta overdue_after=26 a -- true":             "will count as overdue",
		"lockd acquire --any --meta overdue_after=1h b c":            "whichever lock is granted (b, c)",
		"true | lockd hold --meta overdue_after=1h d e >out || true": "all locks (d, e)",
		"lockd run f -- lockd run --meta overdue_after=1h f -- true": "no effect: this run borrows default/f",
	} {
		wantText(t, script, h.run(cli.ExitOK, script), want)
	}
}
