package docs

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	// runFlags ends at the command, or at the end of a line or of inline code.
	runFlags   = regexp.MustCompile("lockd run( [^`\n]*?)( -- |`|\n|$)")
	silentFlag = regexp.MustCompile(` ((-[a-z]*E ?|--(held-exit|conflict-exit-code)[ =])0|-[a-z]*q[a-z]*|--quiet)\b`)
	limitFlag  = regexp.MustCompile(` --(max-time|every)\b`)
)

// unboundedSilentRuns returns the calls of lockd run that hide a refusal, but do not limit the time of their command.
func unboundedSilentRuns(text string) (runs []string) {
	for _, m := range runFlags.FindAllStringSubmatch(strings.ReplaceAll(text, "\\\n", " "), -1) {
		if flags := m[1]; silentFlag.MatchString(flags) && !limitFlag.MatchString(flags) {
			runs = append(runs, strings.Join(strings.Fields(flags), " "))
		}
	}
	return runs
}

func TestUnboundedSilentRuns(t *testing.T) {
	const text = "lockd run -E 0 a -- job --max-time 1\n`lockd run -nE0 b` and `--max-time`\n" +
		"lockd run \\\n  --held-exit=0 c -- job\n" +
		"lockd run -E 0 --max-time 1h d -- job\nlockd run -E 1 e -- job -E 0\nlockd run -nq f -- job\n" +
		"lockd run -E 0 --every 1d g -- job\n"
	want := []string{"-E 0 a", "-nE0 b", "--held-exit=0 c", "-nq f"}
	if got := unboundedSilentRuns(text); !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

// With -q or -E 0, one run that hangs makes all later ones exit silently, and nobody is notified.
func TestExamplesThatHideARefusalBoundTheRun(t *testing.T) {
	for name, text := range readRepository(t).files {
		if !strings.HasSuffix(name, ".md") && !isProduct(name) {
			continue
		}
		for _, flags := range unboundedSilentRuns(text) {
			t.Errorf("%s: lockd run %s needs --max-time", name, flags)
		}
	}
}
