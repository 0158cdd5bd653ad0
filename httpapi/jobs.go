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

func (s *Server) getJobs(rc *requestContext, r *http.Request) error {
	o, err := parseJobList(r)
	if err != nil {
		return err
	}
	if err := rc.authorizeJobList(o); err != nil {
		return err
	}
	rc.namespace = o.Namespace
	o.Patterns = rc.readablePatterns()
	var lastEvictedMs int64
	read := func(after string, limit int) ([]*leasepb.JobView, string, error) {
		o.After, o.Limit = after, limit
		page, err := s.service.ListJobs(r.Context(), o)
		lastEvictedMs = max(lastEvictedMs, page.LastEvictedMs)
		return page.Jobs, page.Next, err
	}
	now := time.Now()
	jobs, next, err := rc.readVisiblePage(o.After, o.Limit, read, func(v *leasepb.JobView) (string, bool) {
		isWanted := !o.MonitoredOnly || countsAsMonitored(v, now)
		return v.Lock.Namespace + "/" + v.Lock.Lock, isWanted && rc.caller.MayRead(v.Lock.Namespace, v.Lock.Lock)
	})
	if err != nil {
		return err
	}
	jw := rc.response.beginDocument()
	jw.writeObjects("jobs", jobs, func(v *leasepb.JobView) {
		jw.writeJob(v, now, rc.seesForcers(v.Lock.Namespace, v.Lock.Lock))
	})
	if lastEvictedMs != 0 {
		jw.writeTimestamp("last_evicted_at", lastEvictedMs)
	}
	return rc.replyPage(next)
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
func (rc *requestContext) authorizeJobList(o lease.JobListOptions) error {
	if o.Lock != "" {
		return rc.caller.Authorize(access.Read, o.Namespace, o.Lock)
	}
	return rc.caller.AuthorizeSome(access.Read, o.Namespace)
}

var runOutcomeNames = map[leasepb.RunOutcome]string{
	leasepb.RunOutcome_RUN_FAILED:    string(api.JobFailed),
	leasepb.RunOutcome_RUN_SUCCEEDED: string(api.JobSucceeded),
	leasepb.RunOutcome_RUN_EXPIRED:   api.HoldExpired,
	leasepb.RunOutcome_RUN_FORCED:    api.HoldForced,
}

// writeJob writes the members of an api.Job.
func (jw *jsonWriter) writeJob(v *leasepb.JobView, now time.Time, seesForcers bool) {
	jw.writeLockName(v.Lock.Namespace, v.Lock.Lock)
	jw.writeString("state", string(jobState(v, now)))
	if detail := jobDetail(v, now); detail != "" {
		jw.writeString("detail", detail)
	}
	jw.writeBool("monitored", countsAsMonitored(v, now))
	if v.OverdueAfter != "" {
		jw.writeString("overdue_after", v.OverdueAfter)
	}
	if v.LastRun != nil {
		jw.beginObject("last_run")
		jw.writeHold(v.LastRun, seesForcers)
		jw.endObject()
	}
	if v.LastSuccessUnixMs != 0 {
		jw.writeTimestamp("last_success_at", v.LastSuccessUnixMs)
	}
	jw.beginArray("recent_runs")
	for _, outcome := range v.RecentRuns {
		jw.writeStringElement(runOutcomeNames[outcome])
	}
	jw.endArray()
	jw.writeHolders(v.Lock)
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
