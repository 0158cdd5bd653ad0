package main

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/rs/zerolog"
	"github.com/spf13/pflag"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd"
	"lockd/cmd/lockd/datadir"
)

// serviceLinkVariable matches the variables that Kubernetes and Docker links set for a service whose name begins with
// lockd. Some are close to a setting by chance, as LOCKD_PEER_PORT is.
var serviceLinkVariable = regexp.MustCompile(
	`^LOCKD_([A-Z0-9_]+_)?(SERVICE_HOST|SERVICE_PORT(_[A-Z0-9_]+)?|PORT(_\d+_(TCP|UDP|SCTP)(_[A-Z]+)?)?)$`)

// readEnvironment returns the settings in environ, and the sorted names of the LOCKD_ variables that mean nothing to
// lockd. A variable that looks like a misspelt setting is an error. An empty variable counts as unset, because compose
// files write unset variables so.
func readEnvironment(flags *pflag.FlagSet, environ []string) (found configSettings, ignored []string, err error) {
	byVariable := map[string]string{}
	flags.VisitAll(func(f *pflag.Flag) { byVariable[cli.EnvVariable(f.Name)] = f.Name })
	settings := slices.Collect(maps.Keys(byVariable))
	found = configSettings{}
	var problems []error
	for _, entry := range environ {
		key, value, _ := strings.Cut(entry, "=")
		if !strings.HasPrefix(key, cli.EnvPrefix) || clientcmd.IsVariable(key) || isSupervisorVariable(key) {
			continue
		}
		if name, known := byVariable[key]; known {
			// A node may have its data in a directory whose name is two quotes, so that must not select the default.
			if datadir.Unquote(value) != "" || name == "data-dir" && value != "" {
				found[name] = configSetting{value: value, source: key}
			}
			continue
		}
		meant := slices.DeleteFunc(slices.Clone(settings), func(s string) bool { return !isMisspelling(key, s) })
		if len(meant) == 0 || serviceLinkVariable.MatchString(key) {
			ignored = append(ignored, key)
			continue
		}
		problems = append(problems, fmt.Errorf("unknown environment variable %s%s", key, cli.DidYouMean(key, "", meant)))
	}
	slices.Sort(ignored)
	return found, ignored, errors.Join(problems...)
}

// isSupervisorVariable reports whether a variable is one with which the image or the systemd unit describes itself.
func isSupervisorVariable(name string) bool {
	return name == containerVariable || name == configExitVariable
}

// minLettersForTwoTypos is the length from which a name is still recognized with two typos. In shorter names, two typos
// make other words: HOME is no misspelling of NAME.
const minLettersForTwoTypos = 10

// isMisspelling reports whether a variable differs from the variable of a setting only in case, separators, the order
// of its words, or typos.
func isMisspelling(variable, setting string) bool {
	words := func(name string) []string {
		name = strings.ToUpper(strings.TrimPrefix(name, cli.EnvPrefix))
		return strings.FieldsFunc(name, func(r rune) bool { return r == '_' || r == '-' })
	}
	got, want := words(variable), words(setting)
	letters, typos := strings.Join(want, ""), 1
	if len(letters) >= minLettersForTwoTypos {
		typos = 2
	}
	if isWithinTypos(strings.Join(got, ""), letters, typos) {
		return true
	}
	slices.Sort(got)
	slices.Sort(want)
	return slices.Equal(got, want)
}

// isWithinTypos reports whether at most n typos turn a into b. A typo adds, drops or replaces a letter, or swaps two
// neighbours.
func isWithinTypos(a, b string, n int) bool {
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	if a == "" || b == "" {
		return len(a)+len(b) <= n
	}
	if n == 0 {
		return false
	}
	isSwap := len(a) > 1 && len(b) > 1 && a[0] == b[1] && a[1] == b[0]
	return isSwap && isWithinTypos(a[2:], b[2:], n-1) ||
		isWithinTypos(a[1:], b, n-1) || isWithinTypos(a, b[1:], n-1) || isWithinTypos(a[1:], b[1:], n-1)
}

// logIgnoredVariables writes one line for all of them, because Kubernetes sets many. It leaves out their values, which
// may be secrets. It also logs the other warnings of load.
func (c Config) logIgnoredVariables(logger zerolog.Logger) {
	for _, warning := range slices.Concat(c.warnings, c.MetricsLocks.patternWarnings()) {
		logger.Warn().Msg(warning)
	}
	if len(c.ignoredVariables) > 0 {
		logger.Warn().Strs("variables", c.ignoredVariables).
			Msg("these environment variables are not settings and have no effect; lockd serve --help lists the settings")
	}
}
