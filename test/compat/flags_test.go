//go:build upgrade

package compat

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// option is a flag as the help shows it.
type option struct{ shorthand, kind, defaultValue string }

// The kinds of flags.
const (
	isSwitch   = "a switch"
	takesValue = "takes a value"
)

var (
	commandList  = regexp.MustCompile(`(?m)^(?:\w+ Commands|Commands|Verbs):\n((?:  .*\n)+)`)
	commandName  = regexp.MustCompile(`(?m)^  ([a-z][a-z-]*)`)
	flagLine     = regexp.MustCompile(`(?m)^ {2}(?:(-\w), | {4})(--[\w-]+)( ?\S*).*((?:\n {8,}.*)*)`)
	defaultValue = regexp.MustCompile(`\(default ([^()]*)\)$`)
)

// parseHelp returns the subcommands and the flags that a help text lists.
func parseHelp(text string) (subcommands []string, options map[string]option) {
	for _, list := range commandList.FindAllStringSubmatch(text, -1) {
		for _, m := range commandName.FindAllStringSubmatch(list[1], -1) {
			subcommands = append(subcommands, m[1])
		}
	}
	options = make(map[string]option)
	for _, m := range flagLine.FindAllStringSubmatch(text, -1) {
		o := option{shorthand: m[1], kind: isSwitch}
		if len(m[3]) > 1 && m[3][0] == ' ' {
			o.kind = takesValue
		}
		if d := defaultValue.FindStringSubmatch(strings.Join(strings.Fields(m[0]), " ")); d != nil {
			o.defaultValue = d[1]
		}
		options[m[2]] = o
	}
	return slices.Compact(subcommands), options
}

// readHelp returns the flags of each command that the help of a binary lists. The root command is "".
func readHelp(t *testing.T, binary string) map[string]map[string]option {
	dir, commands := t.TempDir(), make(map[string]map[string]option)
	var visit func(command, parentHelp string)
	visit = func(command, parentHelp string) {
		help := runLockd(t, binary, dir, nil, append(strings.Fields(command), "--help")...).text
		subcommands, options := parseHelp(help)
		commands[command] = options
		if help == parentHelp { // v0.1.0 has one help for all verbs of a command
			return
		}
		for _, sub := range subcommands {
			if sub != "help" { // the scripts run it
				visit(strings.TrimSpace(command+" "+sub), help)
			}
		}
	}
	visit("", "")
	return commands
}

// probeFlag returns the kind of a flag, also of a hidden one, or "" if the command does not know it. The flag is
// followed by two unknown ones, so the command never runs, and its error shows how far the parser got.
func probeFlag(t *testing.T, binary, command, flag string) string {
	args := append(strings.Fields(command), flag, "--first-probe", "--second-probe")
	message := runLockd(t, binary, t.TempDir(), nil, args...).stderr
	switch {
	case strings.Contains(message, "unknown flag --first-probe"):
		return isSwitch
	case strings.Contains(message, "-probe"):
		return takesValue
	}
	return ""
}

func (f facts) addOption(name string, o option) {
	f[name] = o.kind
	if o.defaultValue != "" && o.defaultValue != "[]" { // the help shows an empty list only for some types
		f[name+" default"] = o.defaultValue
	}
}

// testFlags compares the commands, and the kinds, shorthands and defaults of their flags.
func testFlags(t *testing.T, b binaries) {
	t.Parallel()
	currentHelp := readHelp(t, b.current)
	releasedHelp := readHelp(t, b.released)
	if releasedHelp["serve"]["--listen"].defaultValue == "" || releasedHelp["cluster drain"] == nil {
		t.Fatalf("the help of %s was not understood: %v", releaseName, releasedHelp)
	}
	released, current := facts{}, facts{}
	for command, options := range releasedHelp {
		name := strings.TrimSpace("lockd " + command)
		released[name] = "a command"
		if currentHelp[command] != nil || hasHiddenCommand(t, b.current, command) {
			current[name] = "a command"
		}
		for flag, old := range options {
			now, listed := currentHelp[command][flag]
			if !listed {
				// The default of a hidden flag cannot be seen.
				old.defaultValue = ""
				now.kind = probeFlag(t, b.current, command, flag)
			}
			released.addOption(name+" "+flag, old)
			if now.kind != "" {
				current.addOption(name+" "+flag, now)
			}
			if old.shorthand == "" {
				continue
			}
			released[name+" "+old.shorthand] = flag
			if now.shorthand == old.shorthand || !listed && probeFlag(t, b.current, command, old.shorthand) != "" {
				current[name+" "+old.shorthand] = flag
			}
		}
	}
	report(t, "flags", differences(released, current))
}

// hasHiddenCommand reports whether a command has a help of its own. An unknown one gets its parent's.
func hasHiddenCommand(t *testing.T, binary, command string) bool {
	help := runLockd(t, binary, t.TempDir(), nil, append(strings.Fields(command), "--help")...).text
	return strings.Contains(help, "Usage:\n  lockd "+command)
}
