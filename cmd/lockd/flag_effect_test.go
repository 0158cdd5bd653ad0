//go:build slow

package main

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

// walkValues are the values of the flags for which the one that walkValue derives from the type does not do. After a
// space come the flags that the command needs, with and without the tested one, to show the effect.
var walkValues = map[string]string{
	"output": "json", "meta": "a=b", "permits": "2 --limit=3", "held-exit": "7 --no-wait", "addr": "ftp://127.0.0.1",
	"exclusive": "true --shared", "accept-data-loss": "false", "access enable --yes": "false",
	"overdue-after": "26h",
}

// testedElsewhere has the commands and flags whose effect does not show in one short exchange with a node.
var testedElsewhere = []string{
	"init", "join", "serve", "restore", "bench", "health", "ignore-leader-hints", "run --grace", "run --max-time",
	"run --close", "jobs retire --wait", "ui --port",
}

// TestEveryFlagHasItsEffect runs each command with and without each flag that it accepts. The requests, the output or
// the exit status must differ, if only by a warning or a refusal.
func TestEveryFlagHasItsEffect(t *testing.T) {
	w := newFlagWalk(t)
	for _, cmd := range withSubcommands(program())[1:] {
		command := strings.TrimPrefix(cmd.CommandPath(), "lockd ")
		flags := pflag.NewFlagSet(command, pflag.ContinueOnError)
		flags.AddFlagSet(cmd.LocalFlags())
		flags.AddFlagSet(cmd.InheritedFlags())
		without := map[string]string{}
		flags.VisitAll(func(f *pflag.Flag) {
			isListed := func(item string) bool { return item == command || item == f.Name || item == command+" --"+f.Name }
			if slices.ContainsFunc(testedElsewhere, isListed) {
				return
			}
			value, needed, _ := strings.Cut(cmp.Or(walkValues[command+" --"+f.Name], walkValues[f.Name], walkValue(f)), " ")
			if without[needed] == "" {
				without[needed] = w.observe(cmd, needed)
				if again := w.observe(cmd, needed); again != without[needed] {
					t.Errorf("lockd %s differs from run to run, which would hide an ignored flag:\n%s\n%s",
						command, without[needed], again)
				}
				if strings.Contains(without[needed], "usage: ") {
					t.Errorf("lockd %s needs other walkOperands:\n%s", command, without[needed])
				}
			}
			if w.observe(cmd, needed+" --"+f.Name+"="+value) == without[needed] {
				t.Errorf("lockd %s ignores --%s; see Call.WarnUnused and Call.RefuseUnused\n%s", command, f.Name, without[needed])
			}
		})
	}
}

func walkValue(f *pflag.Flag) string {
	switch f.Value.Type() {
	case "bool":
		return strconv.FormatBool(f.DefValue != "true")
	case "duration":
		return "17s"
	case "int", "uint64":
		return "7"
	}
	return "other"
}
