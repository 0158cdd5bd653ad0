//go:build tools

package clientcmd_test

import (
	"strings"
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
		"lockd acquire --ttl 30s --any --meta overdue_after=1h b c":  "whichever lock is granted (b, c)",
		"true | lockd hold --meta overdue_after=1h d e >out || true": "all locks (d, e)",
		"lockd run f -- lockd run --meta overdue_after=1h f -- true": "no effect: this run borrows default/f",
	} {
		wantText(t, script, h.run(cli.ExitOK, script), want)
	}
}

func TestRunAcceptsOverdueAfter(t *testing.T) {
	h := newRecipeHost(t)
	h.run(0, "lockd run --overdue-after 26h --meta team=pay jobs/a -- true")
	wantText(t, "jobs", h.run(0, "lockd jobs --output json"), `"overdue_after": "26h"`)
	for flags, want := range map[string]string{
		"--overdue-after 26": "neither a time with a unit",
		"--overdue-after=":   "neither a time with a unit",
		"--overdue_after 1h": "the nearest known is --overdue-after",

		"--overdue-after 1h --meta overdue-after=2h": "give only one",
	} {
		wantText(t, flags, h.run(125, "lockd run "+flags+" jobs/a -- true"), want)
	}
	h.run(0, "lockd run --overdue-after never jobs/a -- true")
	wantText(t, "jobs", h.run(0, "lockd jobs"), "no monitored jobs")
}

func TestEmptyListPointsToTheDefaultNamespace(t *testing.T) {
	h := newRecipeHost(t)
	h.run(0, "for name in nightly both both/a; do lockd run $name -- true && lockd acquire --ttl 1h $name; done")
	for _, command := range []string{"lockd jobs", "lockd locks", "lockd jobs --output json"} {
		wantText(t, command, h.run(0, command+" nightly"), ` default/nightly"`)
		for _, arg := range []string{"both", "night", "nightly/", ""} {
			if out := h.run(0, command+" "+arg); strings.Contains(out, "you may mean") {
				t.Errorf("%s %s: %s", command, arg, out)
			}
		}
	}
}
