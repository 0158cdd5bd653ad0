package clientcmd

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"lockd/cmd/lockd/cli"
	"lockd/internal/literal"
	"lockd/internal/testing/manual"
)

// checkRunFlags returns the options that lockd run has after these flags, and the warnings about its times.
func checkRunFlags(t *testing.T, flags string, isAtTerminal bool) (o *runOptions, warnings string, err error) {
	t.Helper()
	o = new(runOptions)
	f := pflag.NewFlagSet("run", pflag.ContinueOnError)
	o.bindFlags(f)
	if err := f.Parse(strings.Fields(flags)); err != nil {
		t.Fatal(err)
	}
	o.isAtTerminal = isAtTerminal
	if err := o.check([]string{"a"}, f); err != nil {
		return nil, "", err
	}
	var stderr strings.Builder
	line := &cli.Call{Flags: f, Stderr: &stderr}
	o.warnOfMissingHold(line)
	return o, stderr.String(), nil
}

func TestEverySetsTheFlagsThatAreLeftOut(t *testing.T) {
	exactly := func(d time.Duration) string { return strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(d.String()) }
	for flags, want := range map[string]string{ // the hold, overdue_after, the time limit, and what has set that
		"--every 1s":                           "500ms 5m 5m --every",
		"--every 1m":                           "30s 5m 5m --every",
		"--every 200s":                         "1m40s 6m40s 6m40s --every",
		"--every 1h":                           "30m 2h 2h --every",
		"--every 3h":                           "1h30m 5h 2h --every",
		"--every 24h":                          "2h 26h 22h --every",
		"--every 168h":                         "2h 170h 166h --every",
		"--every 672h --overdue-after 746h":    "2h 746h 670h --every",
		"--every 24h --overdue-after never":    "2h never 22h --every",
		"--every 24h --meta overdue_after=74h": "2h 74h 22h --every",
		"--every 24h --meta overdue-after=74h": "2h 74h 22h --every",
		"--min-hold 10m --every 24h":           "10m 26h 22h --every",
		"--every 24h --max-time 1h":            "2h 26h 1h ",
		"--every 24h -n -E 0 --retryable":      "2h 26h 22h --every",
		"--every 24h -w 0":                     "2h 26h 22h --every",
	} {
		o, _, err := checkRunFlags(t, flags, false)
		if err != nil {
			t.Errorf("%s: %v", flags, err)
			continue
		}
		limit, _ := overdueAfterOf(o.metadata)
		got := fmt.Sprintf("%s %s %s %s", exactly(o.hold), limit, exactly(o.maxTime.Duration), o.maxTimeSetBy)
		if got != want || !o.noWait || !o.isJob || o.ttl != 30*time.Second {
			t.Errorf("%s: got %q, want %q, in %+v", flags, got, want, o)
		}
	}
}

func TestTablesOfEveryAreTrue(t *testing.T) {
	row := regexp.MustCompile(`(?m)^ +(\d+[mhd])` + strings.Repeat(` +(\d+[smh])`, 3) + ` *$`)
	page := strings.NewReplacer("|", " ", "`", "").Replace(manual.Read(t, "docs/jobs.md"))
	for name, text := range map[string]string{"the help": runHelp(), "the manual": page} {
		rows := row.FindAllStringSubmatch(text, -1)
		if len(rows) < 3 {
			t.Errorf("%s has only the rows %q", name, rows)
		}
		for _, cells := range rows {
			var shown []time.Duration
			for _, cell := range cells[1:] {
				d, err := literal.ParseDuration(cell)
				if err != nil {
					t.Fatal(err)
				}
				shown = append(shown, d)
			}
			times := timesForPeriod(shown[0])
			if want := []time.Duration{times.hold, times.overdueAfter, times.maxTime}; !slices.Equal(shown[1:], want) {
				t.Errorf("%s has %q, want %v", name, cells[1:], want)
			}
		}
	}
}

func TestEveryIsQuietExceptAtATerminal(t *testing.T) {
	for _, tt := range []struct {
		flags              string
		isAtTerminal, want bool
	}{
		{"--every 1h", false, true},
		{"--every 1h", true, false},
		{"--every 1h -q", true, true},
		{"--every 1h --quiet=false", false, false},
		{"--hold 1h", false, false},
	} {
		if o, _, err := checkRunFlags(t, tt.flags, tt.isAtTerminal); err != nil || o.isQuiet != tt.want {
			t.Errorf("%+v: got %+v, %v", tt, o, err)
		}
	}
}

func TestEveryIsRefusedInItsOwnName(t *testing.T) {
	for _, flags := range []string{"0", "-1h", "999ms", "8785h", "1h -w 1m", "1h --latest", "1h --rank 7"} {
		_, _, err := checkRunFlags(t, "--every "+flags, false)
		if err == nil || !strings.HasPrefix(err.Error(), "--every ") {
			t.Errorf("--every %s: got %v", flags, err)
		}
	}
}

func TestOnlyATerminalIsWarnedOfAJobsTimes(t *testing.T) {
	const missingHold = "add --every or --hold"
	for flags, want := range map[string]string{
		"-q --overdue-after 26h":           missingHold,
		"-q --meta overdue_after=26h":      missingHold,
		"--overdue-after 26h":              "",
		"-q":                               "",
		"-q --overdue-after never":         "",
		"-q --overdue-after 26h --hold 1h": "",
		"-q --overdue-after 26h -n":        "",
		"-q --overdue-after 26h -w 1h":     "",
		"-q --overdue-after 26h --latest":  "",
		"-q --every 24h":                   "",
		"--every 24h --hold 10m":           "",
		"--every 24h --max-time 3h":        "",
	} {
		_, got, err := checkRunFlags(t, flags, true)
		if err != nil || !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: got %q and %v, want %q", flags, got, err, want)
		}
		if _, got, err := checkRunFlags(t, flags, false); err != nil || got != "" {
			t.Errorf("%s: cron gets %q and %v", flags, got, err)
		}
	}
}
