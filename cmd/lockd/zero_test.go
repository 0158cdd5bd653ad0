package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"lockd/internal/testing/proc"
)

// zeroMeanings has the flags that accept 0 although their help does not say "0:" and what it means.
var zeroMeanings = map[string]string{
	"run --grace": "no grace", "run --hold": "no hold, and no wait",
	"run --held-exit": "status 0", "acquire --held-exit": "status 0",
	"access --grace": "the old secret expires immediately", "restore --grace": "the shortest grace",
	"bench --warmup": "no warm-up",
	"status --limit": "sent as it is, and refused by the node",
}

// zeroOperands complete the command lines of the commands that have numeric flags.
var zeroOperands = map[string]string{
	"run": "a -- true", "acquire": "a", "take": "a --reason=test", "access": "invite n2",
	"cluster groups reset": "1", "restore": "--from-data-dir=missing",
}

// TestZeroNeverMeansNotGiven walks the numeric flags of all commands. Each has a meaning for 0, or refuses it.
func TestZeroNeverMeansNotGiven(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("LOCKD_ADDR", proc.RefusingAddress(t))
	t.Setenv("LOCKD_LISTEN", proc.RefusingAddress(t))
	t.Setenv("LOCKD_PEER_LISTEN", proc.RefusingAddress(t))
	notNumeric := []string{"bool", "string", "stringSlice", "stringToString", "intSlice", "nodes", "func"}
	unused := len(zeroMeanings)
	for _, cmd := range withSubcommands(completeProgram()) {
		command := strings.TrimPrefix(cmd.CommandPath(), "lockd ")
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if zeroMeanings[command+" --"+f.Name] != "" {
				unused--
				return
			}
			if slices.Contains(notNumeric, f.Value.Type()) || strings.Contains(f.Usage, "; 0: ") {
				return
			}
			args := strings.Fields(command + " --" + f.Name + "=0 " + zeroOperands[command])
			_, _, stderr := lockd(t, args...)
			message, _, isUsageError := strings.Cut(stderr, "usage: ")
			if !isUsageError || !strings.Contains(message, f.Name) {
				t.Errorf("%s: 0 is neither refused nor explained; see cli.RefuseZero\n%s", args, stderr)
			}
		})
	}
	if unused != 0 {
		t.Errorf("%d entries of zeroMeanings name no flag", unused)
	}
}
