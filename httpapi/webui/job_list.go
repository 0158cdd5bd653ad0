package webui

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"lockd/api"
)

const (
	// maxJobReadTime keeps a group without a leader from holding up a page that has more to show than jobs.
	maxJobReadTime = 4 * time.Second
	// maxMonitoredJobs bounds the memory for one page, which has to read all monitored jobs to find those in trouble.
	maxMonitoredJobs = 20_000
)

// jobList is what could be read of a list of jobs, with those in trouble first.
type jobList struct {
	Jobs []job
	Next string // the cursor of the jobs that were not read, "" if there are none
	Err  error  // why the list may lack jobs
	// HasEviction says that the history has recently forgotten a monitored job.
	HasEviction bool
}

// readJobs passes each page of jobs to wantsMore, until that returns false or the list ends.
func (c restCaller) readJobs(query url.Values, wantsMore func(*api.JobPage) bool) error {
	ctx, cancel := context.WithTimeout(c.visit.Context(), maxJobReadTime)
	defer cancel()
	c.visit = c.visit.WithContext(ctx)
	for ctx.Err() == nil {
		var found api.JobPage
		err := c.get("/v1/jobs", query, &found)
		if err != nil && ctx.Err() != nil {
			break
		}
		if err != nil || !wantsMore(&found) || found.Next == "" {
			return err
		}
		query.Set("after", found.Next)
	}
	return &restError{api.Problem{Status: http.StatusGatewayTimeout, Detail: "not all groups have responded in time"}}
}

// jobQuery selects the jobs whose names contain search.
func jobQuery(search string, limit int) url.Values {
	query := url.Values{"limit": {strconv.Itoa(limit)}}
	if search != "" {
		query.Set("contains", search)
	}
	return query
}

// readMonitoredJobs has its own requests, so that names which were used once can neither bury nor delay these jobs.
func (c restCaller) readMonitoredJobs(search string) (list jobList) {
	query := jobQuery(search, api.MaxPageItems)
	query.Set("monitored", "true")
	list.Err = c.readJobs(query, func(found *api.JobPage) bool {
		list.add(found.Jobs, found.Next)
		list.HasEviction = list.HasEviction || found.HasRecentEviction(time.Now())
		return len(list.Jobs) < maxMonitoredJobs
	})
	if list.Err == nil && list.Next != "" {
		list.Err = fmt.Errorf("only the first %s were read; lockd jobs lists all", groupDigits(int64(len(list.Jobs))))
	}
	slices.SortFunc(list.Jobs, compareJobs)
	return list
}

// readOtherJobs returns about otherJobsPerPage of the jobs that are not monitored, or what it finds in maxSearchTime.
func (c restCaller) readOtherJobs(search, after string) (list jobList) {
	query := jobQuery(search, otherJobsPerPage)
	if after != "" {
		query.Set("after", after)
	}
	deadline := time.Now().Add(maxSearchTime)
	list.Err = c.readJobs(query, func(found *api.JobPage) bool {
		list.add(slices.DeleteFunc(found.Jobs, func(j api.Job) bool { return j.Monitored }), found.Next)
		return len(list.Jobs) < otherJobsPerPage && time.Now().Before(deadline)
	})
	slices.SortFunc(list.Jobs, compareJobs)
	return list
}

// readJob returns nil if the lock is no job.
func (c restCaller) readJob(name api.LockName) (j *job, err error) {
	err = c.readJobs(url.Values{"namespace": {name.Namespace}, "lock": {name.Lock}}, func(found *api.JobPage) bool {
		if len(found.Jobs) > 0 {
			j = &job{Job: &found.Jobs[0]}
		}
		return j == nil
	})
	return j, err
}

func (l *jobList) add(jobs []api.Job, next string) {
	for i := range jobs {
		l.Jobs = append(l.Jobs, job{Job: &jobs[i]})
	}
	l.Next = next
}

func compareJobs(a, b job) int {
	return cmp.Or(b.severity()-a.severity(), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Lock, b.Lock))
}

// InTrouble returns the monitored jobs that need attention.
func (l jobList) InTrouble() []job {
	return slices.DeleteFunc(slices.Clone(l.Jobs), func(j job) bool { return !j.InTrouble() })
}

// IsEmpty reports whether it is certain that there is no job.
func (l jobList) IsEmpty() bool {
	return len(l.Jobs) == 0 && l.Next == "" && l.Err == nil && !l.HasEviction
}

// Headline sums up a list of monitored jobs.
func (l jobList) Headline() string {
	sick := len(l.InTrouble())
	all := countedNoun(len(l.Jobs), "monitored job", "monitored jobs")
	switch {
	case l.Err != nil && sick > 0:
		return "At least " + countedNoun(sick, "monitored job", "monitored jobs") + " in trouble"
	case l.Err != nil:
		return "The state of the monitored jobs is unknown"
	case sick > 0:
		return groupDigits(int64(sick)) + " of " + all + " in trouble"
	case l.HasEviction:
		return "Monitored jobs may be missing"
	case len(l.Jobs) == 0:
		return "No monitored job found"
	}
	return all + ", none in trouble"
}
