package httpapi

import (
	"net/http"
	"strings"
	"time"

	"lockd/api"
	"lockd/internal/access"
	"lockd/lease"
	"lockd/lease/leasepb"
)

func (s *Server) getJobs(x *requestContext, r *http.Request) error {
	service, ok := s.service.(JobService)
	if !ok {
		return errNoRoute
	}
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
		page, err := service.ListJobs(r.Context(), o)
		lastEvictedMs = max(lastEvictedMs, page.LastEvictedMs)
		return page.Jobs, page.Next, err
	}
	jobs, next, err := readVisiblePage(x, o.After, o.Limit, read, func(v *leasepb.JobView) (string, bool) {
		return v.Lock.Namespace + "/" + v.Lock.Lock, x.caller.MayRead(v.Lock.Namespace, v.Lock.Lock)
	})
	if err != nil {
		return err
	}
	a, now := x.response.beginDocument(), time.Now()
	writeObjects(a, "jobs", jobs, func(v *leasepb.JobView) {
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
		return x.caller.MustMay(access.Read, o.Namespace, o.Lock)
	}
	return x.caller.MustMaySome(access.Read, o.Namespace)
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
	if detail := jobDetail(v); detail != "" {
		a.writeString("detail", detail)
	}
	a.writeBool("monitored", v.IsMonitored)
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

func jobState(v *leasepb.JobView, now time.Time) api.JobState {
	if v.LastRunFailed {
		return api.JobFailed
	}
	if !v.IsMonitored {
		return api.JobSucceeded
	}
	limit, err := api.ParseOverdueAfter(v.OverdueAfter)
	if err != nil || v.LastSuccessUnixMs == 0 || now.Sub(time.UnixMilli(v.LastSuccessUnixMs)) > limit {
		return api.JobOverdue
	}
	return api.JobSucceeded
}

// jobDetail names the mistakes in a job's setup that keep it overdue, however often it runs.
func jobDetail(v *leasepb.JobView) string {
	var mistakes []string
	if _, err := api.ParseOverdueAfter(v.OverdueAfter); v.IsMonitored && err != nil {
		mistakes = append(mistakes, err.Error())
	}
	if !v.HasReportedStatus {
		mistakes = append(mistakes, "it has never reported an exit status")
	}
	return strings.Join(mistakes, "; ")
}
