package clientcmd

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/pflag"

	"lockd/lease/lockhistory"
)

func TestOnlyADailyJobOrOneWithALongHoldGetsADueTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // its clock stands still
		now := time.Now().Format("2006-01-02 15:04")
		for flags, want := range map[string]string{
			"--every 24h":                      now,
			"--every 168h":                     now,
			"--every 24h --hold 1m":            now,
			"--every 24h --hold 0":             now,
			"--every 24h --again":              now,
			"--every 12h":                      now,
			"--every 4h":                       now,
			"--hold 2h":                        now,
			"--hold 2h -n":                     now,
			"--hold 24h -w 0":                  now,
			"--every 3h59m":                    "",
			"--every 23h59m --hold 1h":         "",
			"--hold 1h59m59s":                  "",
			"--hold 2h --shared":               "",
			"--hold 2h --limit 2":              "",
			"--hold 2h --meta lockd_due=mon":   "mon",
			"--every 24h --limit 2":            "",
			"--every 24h --meta lockd_due=mon": "mon",
			"--every 1h --meta lockd_due=mon":  "mon",
			"-n --meta lockd_due=mon":          "mon",
		} {
			o, _, err := checkRunFlags(t, flags, false)
			if err != nil {
				t.Errorf("%s: %v", flags, err)
			} else if got := o.metadata[lockhistory.DueKey]; got != want {
				t.Errorf("%s: the run is due at %q, want %q", flags, got, want)
			}
		}
	})
}

func TestDueTimeIsTheLocalDateAndMinute(t *testing.T) {
	for _, start := range []time.Time{
		time.Date(2027, 1, 5, 3, 0, 0, 0, time.FixedZone("Tokyo", 9*3600)),
		time.Date(2027, 1, 5, 3, 0, 59, 0, time.FixedZone("New York", -5*3600)),
	} {
		var o runOptions
		o.bindFlags(pflag.NewFlagSet("run", pflag.ContinueOnError))
		o.every = 24 * time.Hour
		if err := o.addDueTime([]string{"a"}, start); err != nil || o.metadata[lockhistory.DueKey] != "2027-01-05 03:00" {
			t.Errorf("%v: got %v and %v", start, o.metadata, err)
		}
	}
}

func TestJobLinesThatCannotWorkAreRefused(t *testing.T) {
	for flags, want := range map[string]string{
		"--every 24h --meta lockd_due=":                           "1 to 32 bytes",
		"--every 24h --meta lockd_due=" + strings.Repeat("x", 33): "1 to 32 bytes",
		"--meta lockd_due=mon":                                    "without a wait",
		"-n --shared --meta lockd_due=mon":                        "one exclusive lock",
		"--again":                                                 "--again needs",
		"--again -n":                                              "--again needs",
		"--again --every 24h --limit 2":                           "--again needs",
		"--again --hold 1h -w 1m":                                 "--wait",
		"--again --hold 1h --latest":                              "--latest",
		"--again --hold 1h --rank 7":                              "--rank",
		"--every 1h --shared":                                     "every host would run the job",
		"--every 1h --any":                                        "every host would run the job",
	} {
		if _, _, err := checkRunFlags(t, flags, false); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", flags, err, want)
		}
	}
}
