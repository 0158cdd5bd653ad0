//go:build slow

package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// overridableFlags are settings whose last value counts silently, so that a caller can override those of a wrapper.
// The same goes for all switches and times.
var overridableFlags = []string{
	"limit", "permits", "held-exit", "reason", "uses", "run --owner", "acquire --owner", "hold --owner",
	"ui --port",
}

// TestNoArgumentIsDropped runs each client command with pairs of lines that differ in one word. The requests, the
// output or the exit status must differ too, if only by a warning or a refusal.
func TestNoArgumentIsDropped(t *testing.T) {
	w := newFlagWalk(t)
	for _, cmd := range withSubcommands(program())[1:] {
		if cmd.Flag("addr") == nil || cmd.Name() == "bench" {
			continue
		}
		seen := map[string]string{}
		observe := func(words []string) string {
			key := strings.Join(append([]string{"lockd"}, words...), " ")
			if seen[key] == "" {
				seen[key] = w.observeWords(cmd, words)
			}
			return seen[key]
		}
		for _, pair := range differingLines(cmd) {
			if got := observe(pair[0]); got == observe(pair[1]) && !strings.Contains(got, "usage: ") {
				t.Errorf("%s does the same for %q and %q:\n%s", cmd.CommandPath(), pair[0], pair[1], got)
			}
		}
	}
}

// differingLines varies each operand, adds one, leaves each text empty as an unset variable would, and repeats flags.
func differingLines(cmd *cobra.Command) (pairs [][2][]string) {
	words := requiredWords(cmd)
	with := func(more ...string) []string { return slices.Concat(words, more) }
	add := func(a, b []string) { pairs = append(pairs, [2][]string{a, b}) }
	add(words, with("2"))
	add(words, with(""))
	for i, word := range words {
		if !strings.HasPrefix(word, "-") {
			add(words, slices.Replace(with(), i, i+1, word[:len(word)-1]+"2"))
		}
	}
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		flag, kind := "--"+f.Name, f.Value.Type()
		others := slices.DeleteFunc(with(), func(word string) bool { return strings.HasPrefix(word, flag+"=") })
		with := func(more ...string) []string { return slices.Concat(others, more) }
		if strings.HasPrefix(kind, "string") {
			add(others, with(flag+"="))
		}
		isOverridable := kind == "bool" || kind == "duration" ||
			slices.Contains(overridableFlags, f.Name) || slices.Contains(overridableFlags, cmd.Name()+" "+flag)
		if !isOverridable && !isConnectionFlag(cmd, f.Name) {
			add(with(flag+"=2"), with(flag+"=1", flag+"=2"))
		}
	})
	return pairs
}

// isConnectionFlag reports whether a flag says how to reach the cluster. lockd release has no others.
func isConnectionFlag(cmd *cobra.Command, name string) bool {
	hasFlag := func(c *cobra.Command) bool { return c.Name() == "release" && c.Flag(name) != nil }
	return name == "data-dir" || slices.ContainsFunc(cmd.Root().Commands(), hasFlag)
}
