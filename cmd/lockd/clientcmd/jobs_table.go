package clientcmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/internal/jobtext"
	"lockd/internal/longlease"
)

// maxUnmonitoredJobs keeps names such as tasks/4711 from scrolling the monitored jobs off the screen.
const maxUnmonitoredJobs = 20

// compareJobs orders jobs by how much they need attention.
func compareJobs(a, b api.Job) int {
	order := cmp.Compare(jobSection(&a), jobSection(&b))
	if order == 0 && !a.Monitored {
		order = lastActivity(&b).Compare(lastActivity(&a))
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

// lastActivity returns the end of the last run, or the start of a first run that has not ended.
func lastActivity(j *api.Job) time.Time {
	if j.LastRun != nil {
		return j.LastRun.EndedAt.Time
	}
	if len(j.Holders) > 0 {
		return j.Holders[0].AcquiredAt.Time
	}
	return time.Time{}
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
		"a job is monitored once a run with --every or --overdue-after has ended or is in trouble"
}

func evictionText(page *api.JobPage, now time.Time) string {
	return fmt.Sprintf("the history forgot monitored jobs for lack of room, most recently %s ago; "+
		"they are missing until they run again, so compare this list with your schedulers",
		longlease.FormatSpan(now.Sub(page.LastEvictedAt.Time)))
}

func writeJobs(out io.Writer, jobs []api.Job, now time.Time) {
	var rows [][]string
	for _, j := range jobs {
		success := "none recorded"
		if !j.LastSuccessAt.IsZero() {
			success = longlease.FormatSpan(now.Sub(j.LastSuccessAt.Time)) + " ago"
		}
		rows = append(rows, []string{fullName(j.LockName), string(j.State), success, j.OverdueAfter, runsText(&j, now)})
	}
	cli.WriteTable(out, "JOB STATE LAST-SUCCESS OVERDUE-AFTER LAST-RUN", rows)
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
		parts = append(parts, longlease.FormatSpan(now.Sub(j.LastRun.EndedAt.Time))+" ago: "+jobtext.Run(*j.LastRun))
		if reason := jobtext.Reason(*j.LastRun); reason != "" {
			parts = append(parts, reason)
		}
	}
	if j.Detail != "" {
		parts = append(parts, j.Detail)
	}
	if len(j.Holders) > 0 {
		h := &j.Holders[0]
		text := "now held" + jobtext.Place(h.Owner) + " for " + longlease.FormatSpan(now.Sub(h.AcquiredAt.Time))
		if slices.ContainsFunc(j.Holders, api.Holder.HasLongLease) {
			text = "now " + longlease.HeldBy(now, j.Holders)
		} else if h.IsSilent() {
			text += ", but probably dead"
		} else if h.TTLMillis == api.MaxOrdinaryTTL.Milliseconds() && h.ExpiresInMillis > 0 {
			left := time.Duration(h.ExpiresInMillis) * time.Millisecond
			text += ", until " + longlease.FormatEnd(now, left) + " unless it is renewed"
		}
		if h.HoldMillis > 0 {
			text += " (minimum hold " + cli.FormatMillis(h.HoldMillis) + ")"
		}
		if j.HoldersCount > 1 {
			text += fmt.Sprintf(", and by %d more", j.HoldersCount-1)
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, "; ")
}
