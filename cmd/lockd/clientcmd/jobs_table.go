package clientcmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"lockd/api"
	"lockd/internal/hostleases"
	"lockd/internal/longlease"
)

// maxUnmonitoredJobs keeps names such as tasks/4711 from scrolling the monitored jobs off the screen.
const maxUnmonitoredJobs = 20

// plainFailureReason is what lockd run reports if it knows no more than the exit status.
const plainFailureReason = "the command failed"

// compareJobs orders jobs by how much they need attention.
func compareJobs(a, b api.Job) int {
	order := cmp.Compare(jobSection(&a), jobSection(&b))
	if order == 0 && !a.Monitored {
		order = lastRunEnd(&b).Compare(lastRunEnd(&a))
	}
	return cmp.Or(order, strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Lock, b.Lock))
}

func jobSection(j *api.Job) int {
	switch {
	case j.Monitored && j.State == api.JobFailed:
		return 0
	case j.InTrouble():
		return 1
	case j.Monitored:
		return 2
	case j.State == api.JobFailed:
		return 3
	}
	return 4
}

func lastRunEnd(j *api.Job) time.Time {
	if j.LastRun == nil {
		return time.Time{}
	}
	return j.LastRun.EndedAt.Time
}

// noMonitoredJobsText says what was searched, because other commands take a single word for a lock.
func noMonitoredJobsText(namespace, prefix string) string {
	text := "no monitored jobs"
	if namespace != "" {
		text += fmt.Sprintf(" in the namespace %q", namespace)
	}
	if prefix != "" {
		text += fmt.Sprintf(" begin with %q", prefix)
	}
	return text + ", among those that you may read; " +
		"a job is monitored once a run with --meta overdue_after=TIME has ended"
}

func writeJobs(out io.Writer, jobs []api.Job, now time.Time) {
	var rows [][]string
	for _, j := range jobs {
		success := "none recorded"
		if !j.LastSuccessAt.IsZero() {
			success = formatRoughly(now.Sub(j.LastSuccessAt.Time)) + " ago"
		}
		rows = append(rows, []string{fullName(j.LockName), string(j.State), success, j.OverdueAfter, runsText(&j, now)})
	}
	writeTable(out, "JOB STATE LAST-SUCCESS OVERDUE-AFTER LAST-RUN", rows)
}

func writeUnmonitoredJobs(out io.Writer, jobs []api.Job, now time.Time) {
	if len(jobs) == 0 {
		return
	}
	shown := min(len(jobs), maxUnmonitoredJobs)
	fmt.Fprintln(out, "\nnot monitored:")
	writeJobs(out, jobs[:shown], now)
	if more := len(jobs) - shown; more > 0 {
		fmt.Fprintf(out, "and %d more; name a NAMESPACE/PREFIX, or list all with --output json\n", more)
	}
}

// runsText describes a job's last run, what is wrong with its reports, and its current holders.
func runsText(j *api.Job, now time.Time) string {
	var parts []string
	if j.LastRun != nil {
		run := *j.LastRun
		run.Reason, run.ForcedBy = "", "" // so that the host and the length come first
		parts = append(parts, run.DescribeEnd()+placeOf(run.Owner)+", after "+formatRoughly(run.Duration()))
		if !run.Succeeded() && j.LastRun.Reason != "" && j.LastRun.Reason != plainFailureReason {
			parts = append(parts, shortReason(j.LastRun.Reason))
		}
	}
	if j.Detail != "" {
		parts = append(parts, j.Detail)
	}
	if len(j.Holders) > 0 {
		h := &j.Holders[0]
		text := "now held" + placeOf(h.Owner) + " for " + formatRoughly(now.Sub(h.AcquiredAt.Time))
		if slices.ContainsFunc(j.Holders, api.Holder.HasLongLease) {
			text = "now " + longlease.HeldBy(now, j.Holders)
		} else if h.IsSilent() {
			text += ", but probably dead"
		}
		if j.HoldersCount > 1 {
			text += fmt.Sprintf(", and by %d more", j.HoldersCount-1)
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, "; ")
}

// shortReason cuts a reason that is too long for a list. lockd history has all of it.
func shortReason(reason string) string {
	const maxRunes = 60
	if runes := []rune(reason); len(runes) > maxRunes {
		return string(runes[:maxRunes]) + "..."
	}
	return reason
}

// placeOf returns " on HOST", or else as much as an owner's text says.
func placeOf(owner string) string {
	if owner == "" {
		return ""
	}
	if host := hostleases.HostOf(owner); host != "" {
		return " on " + host
	}
	return " (" + owner + ")"
}

// formatRoughly returns a time in one unit, rounded down. It counts hours for three days, so that the age of a daily
// job can be compared with a limit such as 26h.
func formatRoughly(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < 2*time.Minute:
		return fmt.Sprintf("%ds", max(d, 0)/time.Second) // a node's clock may be ahead
	case d < 2*time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d < 3*day:
		return fmt.Sprintf("%dh", d/time.Hour)
	}
	return fmt.Sprintf("%dd", d/day)
}
