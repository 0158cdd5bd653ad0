package clientcmd

import (
	"fmt"
	"strings"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/cmdline"
	"lockd/lease/lockhistory"
)

// overdueAfterOf returns the value of overdue_after, in either spelling.
func overdueAfterOf(metadata map[string]string) (value string, isSet bool) {
	if value, isSet = metadata[api.MetadataOverdueAfter]; !isSet {
		value, isSet = metadata["overdue-after"]
	}
	return value, isSet
}

// monitoringOf returns what the history will make of a hold with this metadata.
func monitoringOf(metadata map[string]string) lockhistory.Monitoring {
	if value, isSet := overdueAfterOf(metadata); isSet {
		return lockhistory.OverdueAfter(value)
	}
	return lockhistory.Monitoring{}
}

func checkOverdueAfter(value string) error {
	if value == api.OverdueNever {
		return nil
	}
	_, err := api.ParseOverdueAfter(value)
	return err
}

// addOverdueAfter adds the value of --overdue-after to the metadata.
func (o *runOptions) addOverdueAfter() error {
	if checkOverdueAfter(o.overdueAfter) != nil {
		return cli.Usagef(`--overdue-after %q is neither a time with a unit, such as 26h or 8d, nor "never"`,
			o.overdueAfter)
	}
	if other, isSet := overdueAfterOf(o.metadata); isSet && other != o.overdueAfter {
		return cli.Usagef("--overdue-after and --meta overdue_after differ; give only one of them")
	}
	return o.metadata.Set(api.MetadataOverdueAfter + "=" + o.overdueAfter)
}

// warnOfOverdueAfter only warns, because a mistake in a job's monitoring must not keep the job from running.
func (o *lockOptions) warnOfOverdueAfter(line *cli.Call, names []string) {
	for _, warning := range o.overdueWarnings(names) {
		cmdline.Warnf(line.Stderr, "%s", cli.SanitizeText(warning))
	}
}

func (o *lockOptions) overdueWarnings(names []string) (warnings []string) {
	m := monitoringOf(o.metadata)
	if m == (lockhistory.Monitoring{}) {
		return nil
	}
	if _, err := api.ParseOverdueAfter(m.Text()); err != nil && m.Monitors() {
		warnings = append(warnings, err.Error()+", so the job will count as overdue")
	}
	if other, isSet := o.metadata["overdue-after"]; isSet && lockhistory.OverdueAfter(other) != m {
		warnings = append(warnings, "overdue-after has no effect beside overdue_after")
	}
	// Work under such a lease can be a real job, whose crontab must not send mail.
	if o.isAtTerminal && o.allowsLongLease && o.ttl >= api.MaxOrdinaryTTL && m.Monitors() {
		warnings = append(warnings, `overdue_after monitors the lock as a job, which only "lockd release `+
			`--exit-status 0" keeps from being overdue; leave it out of a freeze, or undo it with "lockd jobs retire"`)
	}
	if len(names) > 1 {
		reach := "all locks"
		if o.anyOne {
			reach = "whichever lock is granted"
		}
		warnings = append(warnings, fmt.Sprintf("overdue_after applies to %s (%s), and each counts as a job; "+
			"acquire the job's own lock with a separate command", reach, strings.Join(names, ", ")))
	}
	return warnings
}

// warnOfUnsentOverdueAfter warns if the run has borrowed locks, and so has sent no metadata for them.
func (o *runOptions) warnOfUnsentOverdueAfter(held *heldLocks, report func(string)) {
	if len(held.borrowed) > 0 && monitoringOf(o.metadata) != (lockhistory.Monitoring{}) {
		report(fmt.Sprintf("warning: overdue_after has no effect: this run borrows %s; give it to the outer lockd run",
			strings.Join(held.borrowed, ", ")))
	}
}
