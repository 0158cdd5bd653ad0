package httpapi

import (
	"net/http"
	"slices"
	"strings"
	"time"

	"lockd/api"
	"lockd/internal/access"
	"lockd/internal/longlease"
	"lockd/internal/overdue"
	"lockd/lease"
	"lockd/lease/leasepb"
)

func (s *Server) getJobs(x *requestContext, r *http.Request) error {
	o, err := parseJobList(r)
	if err != nil {
		return err
	}
	if err := x.authorizeJobList(o); err != nil {
		return err
	}
	x.namespace = o.Namespace
	o.Patterns = x.readablePatterns()
	var lastEvictedMs int64
	read := func(after string, limit int) ([]*leasepb.JobView, string, error) {
		o.After, o.Limit = after, limit
		page, err := s.service.ListJobs(r.Context(), o)
		lastEvictedMs = max(lastEvictedMs, page.LastEvictedMs)
		return page.Jobs, page.Next, err
	}
	now := time.Now()
	jobs, next, err := x.readVisiblePage(o.After, o.Limit, read, func(v *leasepb.JobView) (string, bool) {
		isWanted := !o.MonitoredOnly || countsAsMonitored(v, now)
		return v.Lock.Namespace + "/" + v.Lock.Lock, isWanted && x.caller.MayRead(v.Lock.Namespace, v.Lock.Lock)
	})
	if err != nil {
		return err
	}
	a := x.response.beginDocument()
	a.writeObjects("jobs", jobs, func(v *leasepb.JobView) {
		a.writeJob(v, now, x.seesForcers(v.Lock.Namespace, v.Lock.Lock))
	})
	if lastEvictedMs != 0 {
		a.writeTimestamp("last_evicted_at", lastEvictedMs)
	}
	return x.replyPage(next)
}

func parseJobList(r *http.Request) (lease.JobListOptions, error) {
	q := queryOf(r)
	o := lease.JobListOptions{
		Namespace: q.Get("namespace"), Lock: q.Get("lock"), MonitoredOnly: q.isTrue("monitored"),
		Contains: q.text("contains"), After: q.Get("after"), Limit: q.pageLimit(),
	}
	if q.Has("namespace") {
		q.note(checkNamespace("namespace", o.Namespace))
	}
	if q.Has("lock") {
		q.note(checkLockName("lock", o.Lock))
	}
	if q.Has("lock") && !q.Has("namespace") {
		q.note(invalidField("lock", "needs namespace"))
	}
	q.note(checkText("after", o.After, lease.MaxNamespaceBytes+len("/")+lease.MaxLockNameBytes))
	if o.After != "" && !strings.Contains(o.After, "/") {
		q.note(invalidField("after", "is not NAMESPACE/LOCK, as next of an earlier page"))
	}
	return o, q.err
}

// authorizeJobList refuses a caller that names what it may not read. An empty list would say that all is well there.
func (x *requestContext) authorizeJobList(o lease.JobListOptions) error {
	if o.Lock != "" {
		return x.caller.Authorize(access.Read, o.Namespace, o.Lock)
	}
	return x.caller.AuthorizeSome(access.Read, o.Namespace)
}

var runOutcomeNames = map[leasepb.RunOutcome]string{
	leasepb.RunOutcome_RUN_FAILED:    string(api.JobFailed),
	leasepb.RunOutcome_RUN_SUCCEEDED: string(api.JobSucceeded),
	leasepb.RunOutcome_RUN_EXPIRED:   api.HoldExpired,
	leasepb.RunOutcome_RUN_FORCED:    api.HoldForced,
}

// writeJob writes the members of an api.Job.
func (a *jsonWriter) writeJob(v *leasepb.JobView, now time.Time, seesForcers bool) {
	a.writeLockName(v.Lock.Namespace, v.Lock.Lock)
	a.writeString("state", string(jobState(v, now)))
	if detail := jobDetail(v, now); detail != "" {
		a.writeString("detail", detail)
	}
	a.writeBool("monitored", countsAsMonitored(v, now))
	if v.OverdueAfter != "" {
		a.writeString("overdue_after", v.OverdueAfter)
	}
	if v.LastRun != nil {
		a.beginObject("last_run")
		a.writeHold(v.LastRun, seesForcers)
		a.endObject()
	}
	if v.LastSuccessUnixMs != 0 {
		a.writeTimestamp("last_success_at", v.LastSuccessUnixMs)
	}
	a.beginArray("recent_runs")
	for _, outcome := range v.RecentRuns {
		a.writeStringElement(runOutcomeNames[outcome])
	}
	a.endArray()
	a.writeHolders(v.Lock)
}

// countsAsMonitored includes a job in its first run only once that is overdue or silent, because callers take every
// monitored job that has not succeeded for one in trouble.
func countsAsMonitored(v *leasepb.JobView, now time.Time) bool {
	return v.IsMonitored || isFirstRunOverdue(v, now) || isFirstRunSilent(v)
}

func isFirstRunSilent(v *leasepb.JobView) bool {
	return v.FirstRunSinceUnixMs != nil && slices.ContainsFunc(v.Lock.GetHolders(), func(h *leasepb.Holder) bool {
		return h.Mode == leasepb.Mode_MODE_EXCLUSIVE && api.Holder{TTLMillis: h.TtlMs, HeardMillis: h.HeardMs}.IsSilent()
	})
}

func isFirstRunOverdue(v *leasepb.JobView, now time.Time) bool {
	return v.FirstRunSinceUnixMs != nil && overdue.Since(time.UnixMilli(*v.FirstRunSinceUnixMs), v.OverdueAfter, now)
}

func jobState(v *leasepb.JobView, now time.Time) api.JobState {
	switch {
	case isFirstRunOverdue(v, now):
		return api.JobOverdue
	case v.FirstRunSinceUnixMs != nil && !v.HasReportedStatus:
		return api.JobRunning
	case v.LastRunFailed:
		return api.JobFailed
	case !v.IsMonitored:
		return api.JobSucceeded
	case v.LastSuccessUnixMs == 0 || overdue.Since(time.UnixMilli(v.LastSuccessUnixMs), v.OverdueAfter, now):
		return api.JobOverdue
	}
	return api.JobSucceeded
}

// jobDetail names what the state and the last run do not explain, such as the mistakes that keep a job overdue however
// often it runs.
func jobDetail(v *leasepb.JobView, now time.Time) string {
	var details []string
	if v.Lock.GetInLockDelay() {
		details = append(details, describeForcedDelay(v.Lock, now))
	}
	isFirstRun := v.FirstRunSinceUnixMs != nil
	if _, err := api.ParseOverdueAfter(v.OverdueAfter); (v.IsMonitored || isFirstRun) && err != nil {
		details = append(details, err.Error())
	}
	if isFirstRun {
		details = append(details, "its first run with overdue_after has not ended")
	} else if !v.HasReportedStatus {
		details = append(details, "it has never reported an exit status")
	}
	if overdue.IsInFuture(time.UnixMilli(max(v.LastSuccessUnixMs, v.GetFirstRunSinceUnixMs())), now) {
		details = append(details, "a run is dated in the future, so check the nodes' clocks")
	}
	return strings.Join(details, "; ")
}

// describeForcedDelay explains the lock-delay of a job, which its view has only if its last hold was forced.
func describeForcedDelay(v *leasepb.LockView, now time.Time) string {
	if v.LockDelayLeftMs <= 0 {
		return "closed for an unknown time, because its lock was taken away"
	}
	left := time.Duration(v.LockDelayLeftMs) * time.Millisecond
	return "closed until " + longlease.FormatEnd(now.UTC(), left) + ", because its lock was taken away"
}
