package clientcmd

import (
	"regexp"
	"slices"
	"strings"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/cmdline"
)

// The command lines of lockd run and lockd acquire can be valid, and still mean something else than they seem to: each
// flag applies to all locks, and each word before -- is a lock.

// checkLimits refuses a line that seems to give its locks different limits, modes or times. One value would apply to
// all, and could admit too many holders. Flags that all stand before the names, or all after them, override each other
// as usual.
func checkLimits(line *cli.Call, names []string) error {
	uses := cmdline.Uses(line.Flags, "limit")
	if len(names) == 1 || !uses.Differ() || uses[len(uses)-1].ArgsBefore == 0 || uses[0].ArgsBefore == len(names) {
		return checkFlagsBetween(line, names)
	}
	return cli.Usagef("one --limit applies to all locks; for different limits, acquire each lock with its own " +
		"command, as in: lockd run --limit 1 a -- lockd run --limit 4 b -- COMMAND")
}

// checkFlagsBetween refuses a flag between two locks that seems to be meant only for the later one. --exclusive is not
// among them, because it changes nothing for the earlier one.
func checkFlagsBetween(line *cli.Call, names []string) error {
	const advice = "put it before them, or acquire each lock with its own command, as in: " +
		"lockd run a -- lockd run --shared b -- COMMAND"
	locks := strings.Join(names, ", ")
	isBetween := func(u cmdline.FlagUse) bool { return u.ArgsBefore > 0 && u.ArgsBefore < len(names) }
	for _, flag := range []string{"any", "shared", "limit", "permits", "pool"} {
		if slices.ContainsFunc(cmdline.Uses(line.Flags, flag), isBetween) {
			return cli.Usagef("--%s applies to all locks (%s); %s", flag, locks, advice)
		}
	}
	for _, flag := range []string{"ttl", "hold", "wait", "owner"} {
		if uses := cmdline.Uses(line.Flags, flag); uses.Differ() && slices.ContainsFunc(uses, isBetween) {
			return cli.Usagef("one --%s applies to all locks (%s); %s", flag, locks, advice)
		}
	}
	return nil
}

// warnOfSlips warns of the parts of a line that were probably meant otherwise.
func (o *lockOptions) warnOfSlips(line *cli.Call, names []string) {
	cmdline.WarnEmpty(line.Stderr, line.Flags)
	cmdline.WarnRepeated(line.Stderr, line.Flags, "command")
	cmdline.WarnRepeated(line.Stderr, line.Flags, "rank")
	if hasWarned := warnOfCommandWords(line, names); !hasWarned {
		o.warnOfSplitName(line, names)
	}
	warnOfQuotedList(line, names)
	o.warnOfOverdueAfter(line, names)
	o.warnOfMetadataSlips(line, names)
}

// warnOfCommandWords warns if a lock after the first follows the -- of lockd acquire, or has the name of a program.
func warnOfCommandWords(line *cli.Call, names []string) (hasWarned bool) {
	const warning = "this acquires the locks %s; %s, write: lockd run %s"
	locks, words := strings.Join(names, ", "), line.Words[1:]
	if dash := line.Flags.ArgsLenAtDash(); dash > 0 && dash < len(names) {
		cmdline.Warnf(line.Stderr, warning, locks, "to run a command", shownLine(words, len(names)-dash))
		return true
	}
	command := line.Args[len(names):]
	for i, name := range names {
		if i == 0 || len(command) > 0 && name == command[0] { // a lock is often named after its job
			continue
		}
		if _, err := findCommand(name); err == nil {
			at := indexOfOperand(line, words, i)
			meant := slices.Concat(words[:at], []string{"--"}, words[at:])
			cmdline.Warnf(line.Stderr, warning, locks, "if "+name+" is the command", shownLine(meant, len(command)))
			return true
		}
	}
	return false
}

// warnOfSplitName warns of two names that may be a namespace and its lock, which would then stay free. Two locks of
// the default namespace are valid too, so cron must not get the warning.
func (o *lockOptions) warnOfSplitName(line *cli.Call, names []string) {
	if !o.isAtTerminal || o.anyOne || len(names) != 2 || strings.Contains(names[0]+names[1], "/") {
		return
	}
	cmdline.Warnf(line.Stderr, `this acquires two locks, default/%[1]s and default/%[2]s; `+
		`write %[1]s/%[2]s for one lock, or put "default/" before each name`, names[0], names[1])
}

// indexOfOperand returns where line.Args[n] stands in words. A flag's value may have the same text.
func indexOfOperand(line *cli.Call, words []string, n int) int {
	for i := range words {
		if operands, err := cmdline.Operands(words[:i+1], line.Flags); err == nil && len(operands) > n {
			return i
		}
	}
	return len(words)
}

var (
	pathLikeWord    = regexp.MustCompile(`^[\w./][\w./-]*$`)
	urlWithPassword = regexp.MustCompile(`:.*@`)
)

// shownLine quotes words for a shell. The last commandLength of them are the user's command. Warnings end up in logs,
// so it is cut at its first option, assignment or script, which may have a password.
func shownLine(words []string, commandLength int) string {
	var shown []string
	for i, word := range words {
		switch {
		case i >= len(words)-commandLength && !pathLikeWord.MatchString(word):
			return strings.Join(append(shown, "..."), " ")
		case urlWithPassword.MatchString(word):
			word = "..."
		}
		shown = append(shown, cli.QuoteWord(word))
	}
	return strings.Join(shown, " ")
}
