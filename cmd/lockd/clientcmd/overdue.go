package clientcmd

import (
	"fmt"
	"strings"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/internal/cmdline"
	"lockd/internal/lockhistory"
)

// monitoringOf returns what the history will make of a hold with this metadata.
func monitoringOf(metadata map[string]string) lockhistory.Monitoring {
	for _, key := range []string{api.MetadataOverdueAfter, "overdue-after"} {
		if value, isSet := metadata[key]; isSet {
			return lockhistory.OverdueAfter(value)
		}
	}
	return lockhistory.Monitoring{}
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
