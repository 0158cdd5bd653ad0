package clientcmd

import (
	"strings"
	"time"

	"github.com/spf13/pflag"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/cmdline"
	"lockd/internal/longlease"
	"lockd/internal/scheduled"
)

const (
	minPeriod = time.Second
	maxPeriod = 366 * 24 * time.Hour

	// periodMargin is how late a run may be, and how long before the next start a run that hangs is stopped.
	periodMargin = 2 * time.Hour
	// minPeriodLimit keeps a frequent job from being stopped or reported for one slow run, or a short outage.
	minPeriodLimit = 5 * time.Minute
)

// jobTimes are the values that --every gives to other flags.
type jobTimes struct{ hold, overdueAfter, maxTime time.Duration }

// timesForPeriod returns the times of a job that starts once in each period. Each depends on the period alone, so a
// flag that overrides one leaves the others as they are.
//
// From a period of four hours on, a run that hangs is stopped before the next one is due. A more frequent job may skip
// a start instead, because its runs often take a good part of the period.
func timesForPeriod(period time.Duration) jobTimes {
	return jobTimes{
		hold:         min(period/2, scheduled.MaxImpliedHold),
		overdueAfter: max(period+min(period, periodMargin), minPeriodLimit),
		maxTime:      max(period-periodMargin, min(2*period, periodMargin), minPeriodLimit),
	}
}

// applyEvery sets the flags that --every stands for, unless the user has given them. They are then checked like the
// user's own.
func (o *runOptions) applyEvery(flags *pflag.FlagSet) error {
	if !flags.Changed("every") {
		return nil
	}
	if o.every < minPeriod || o.every > maxPeriod {
		return cli.Usagef("--every %s is not from 1s to 366d", longlease.FormatTTL(o.every))
	}
	if o.maxWait.Duration > 0 || o.supersedes() {
		return cli.Usagef("--every excludes --wait, --latest and --rank: a host that waits would repeat the job")
	}
	if o.shared || o.anyOne {
		return cli.Usagef("--every excludes --shared and --any, with which every host would run the job; give the job " +
			"a lock of its own, as in: lockd run --every 1d jobs/nightly -- lockd run --shared db/shop -- COMMAND")
	}
	times := timesForPeriod(o.every)
	implied := map[string]string{"hold": times.hold.String(), "max-time": times.maxTime.String()}
	if _, isSet := overdueAfterOf(o.metadata); !isSet {
		// The nodes store and show this value as it is written, so it is 26h, and not 26h0m0s.
		implied["overdue-after"] = strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(times.overdueAfter.String())
	}
	if !o.isAtTerminal { // a person who tries the line twice has to see why nothing happens
		implied["quiet"] = "true"
	}
	if !flags.Changed("max-time") {
		o.maxTimeSetBy = "--every"
	}
	for name, value := range implied {
		if flags.Changed(name) {
			continue
		}
		if err := flags.Set(name, value); err != nil {
			return err
		}
	}
	return nil
}

// warnOfMissingHold warns of a monitored job whose -q suggests that several hosts start it, although none would skip
// it. The job may well have only one host, so cron must not get the warning.
func (o *runOptions) warnOfMissingHold(line *cli.Call) {
	hasChosenHowToWait := o.noWait || o.maxWait.isSet || o.supersedes()
	if o.isAtTerminal && o.isQuiet && !hasChosenHowToWait && monitoringOf(o.metadata).Monitors() {
		cmdline.Warnf(line.Stderr, "every host that starts this job will run it, one after the other; "+
			"add --every or --hold to run it once")
	}
}
