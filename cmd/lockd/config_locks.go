package main

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"lockd/api"
	"lockd/client"
	"lockd/lease"
)

// maxMetricsLocks bounds --metrics-locks, and with it the size of a scrape.
const maxMetricsLocks = 100

// lockList is a list of lock names. In its text form, commas and line breaks separate them, and a backslash escapes a
// comma or a backslash. The CSV quotes of pflag's lists would not do: the quotes around a variable's value are removed.
type lockList []string

var (
	lockEscaper   = strings.NewReplacer(`\`, `\\`, ",", `\,`)
	lockSeparator = strings.NewReplacer(`\\`, `\`, `\,`, ",", ",", "\n")
)

// String implements pflag.Value.
func (l *lockList) String() string {
	var escaped []string
	for _, name := range *l {
		escaped = append(escaped, lockEscaper.Replace(name))
	}
	return strings.Join(escaped, ",")
}

// Set implements pflag.Value. A repeated flag extends the list.
func (l *lockList) Set(text string) error {
	for name := range strings.SplitSeq(lockSeparator.Replace(text), "\n") {
		if name = strings.TrimSpace(name); name != "" {
			*l = append(*l, name)
		}
	}
	return nil
}

// Type implements pflag.Value.
func (l *lockList) Type() string { return "locks" }

// parse returns the distinct valid names, and an error for each problem.
func (l *lockList) parse() (names []api.LockName, problems []error) {
	isListed := make(map[api.LockName]bool)
	for _, text := range *l {
		name, err := parseLockName(text)
		if err != nil {
			problems = append(problems, err)
		} else if !isListed[name] {
			isListed[name] = true
			names = append(names, name)
		}
	}
	if len(names) > maxMetricsLocks {
		problems = append(problems, fmt.Errorf("%d locks are too many: list at most %d, and use metrics-namespaces "+
			"for the rest", len(names), maxMetricsLocks))
	}
	return names, problems
}

// parseLockName refuses the names that no request can acquire, whose metrics would be 0 for ever.
func parseLockName(text string) (api.LockName, error) {
	name, err := client.ParseName(text)
	switch {
	case err != nil:
		return name, fmt.Errorf("%q does not name a lock: write namespace/lock", text)
	case !api.IsName(name.Namespace, lease.MaxNamespaceBytes):
		return name, fmt.Errorf("%q: a namespace is 1 to 128 of A-Z a-z 0-9 . _ -, beginning with a letter or digit",
			text)
	case len(name.Lock) > lease.MaxLockNameBytes || !utf8.ValidString(name.Lock) ||
		strings.ContainsFunc(name.Lock, unicode.IsControl):
		return name, fmt.Errorf("%q: a lock's name is at most %d bytes of UTF-8 without control characters",
			text, lease.MaxLockNameBytes)
	}
	return name, nil
}

// patternWarnings has a warning for each name that looks like a pattern. It is no error: a lock can have such a name.
func (l *lockList) patternWarnings() (warnings []string) {
	for _, name := range *l {
		if strings.Contains(name, "*") {
			warnings = append(warnings, fmt.Sprintf("metrics-locks: %q is taken as the name of one lock, not as a "+
				"pattern; jobs that run with --overdue-after TIME have metrics without this setting", name))
		}
	}
	return warnings
}
