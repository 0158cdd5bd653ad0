package webui

import (
	"cmp"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"lockd/api"
)

const (
	monitoredJobsPerPage = 100 // each costs a request for its time line
	otherJobsPerPage     = 100
	jobsAboveLocks       = 10 // on the first page of a search
	// The start page has a table of sickJobRows jobs, and only names further ones up to namedSickJobs in all, so that
	// the waits stay within reach.
	sickJobRows   = 15
	namedSickJobs = 50

	showTrouble = "trouble"
)

// jobsContent is the page of jobs. The pages of monitored jobs come first, and the last of them begins the others.
type jobsContent struct {
	Search string
	Show   string // showTrouble, or "" for all
	// Monitored are all that match the search. It is empty on the later pages of Others.
	Monitored    jobList
	HasMonitored bool  // this is none of those later pages
	Rows         []job // the part of Monitored that is shown
	// Skipped and Listed count the monitored jobs on earlier pages, and on all pages.
	Skipped, Listed int
	Others          jobList
}

func (p *pages) showJobs(w http.ResponseWriter, r *http.Request) {
	query, rest := r.URL.Query(), p.callerFor(r)
	content := &jobsContent{Search: strings.TrimSpace(query.Get("search")), Show: query.Get("show")}
	skip, err := strconv.Atoi(cmp.Or(query.Get("skip"), "0"))
	if err != nil || skip < 0 || content.Show != "" && content.Show != showTrouble {
		const detail = `skip must be a number of jobs, and show must be "trouble" or empty`
		p.renderProblem(w, r, &restError{api.Problem{Status: http.StatusBadRequest, Detail: detail}})
		return
	}
	content.find(rest, skip, query.Get("after"))
	if refused, ok := errors.AsType[*restError](content.Err()); ok && content.count() == 0 {
		p.renderProblem(w, r, refused)
		return
	}
	rest.addTimelines(content.Rows, content.Others.Jobs)
	shown := &page{Title: "Jobs", Path: visitedPath(r), Search: content.Search, Content: content}
	if content.HasMonitored {
		shown.News = content.Monitored.Headline() + "."
	}
	p.render(w, r, http.StatusOK, "jobs.html", shown)
}

// find reads the page that follows skip monitored jobs or, with after, a later page of the others.
func (c *jobsContent) find(rest restCaller, skip int, after string) {
	if c.HasMonitored = after == ""; c.HasMonitored {
		c.Monitored = rest.readMonitoredJobs(c.Search)
	}
	listed := c.Monitored.Jobs
	if c.Show == showTrouble {
		listed = c.Monitored.InTrouble()
	}
	if skip >= len(listed) { // the list has shrunk since the link was made
		skip = 0
	}
	c.Skipped, c.Listed = skip, len(listed)
	c.Rows = listed[skip:min(len(listed), skip+monitoredJobsPerPage)]
	// After an error, the same group would be awaited again.
	if c.Monitored.Err == nil && c.Show == "" && c.LastRow() == c.Listed {
		c.Others = rest.readOtherJobs(c.Search, after)
	}
}

func (c *jobsContent) count() int { return len(c.Monitored.Jobs) + len(c.Others.Jobs) }

// Err returns why jobs may be missing.
func (c *jobsContent) Err() error { return cmp.Or(c.Monitored.Err, c.Others.Err) }

// IsEmpty reports whether it is certain that no job matches.
func (c *jobsContent) IsEmpty() bool { return c.Monitored.IsEmpty() && c.Others.IsEmpty() }

// FirstRow returns the position of the first of Rows, counted from 1.
func (c *jobsContent) FirstRow() int { return c.Skipped + 1 }

// LastRow returns the position of the last of Rows.
func (c *jobsContent) LastRow() int { return c.Skipped + len(c.Rows) }

// NextPath returns the link to the next page, or "" on the last.
func (c *jobsContent) NextPath() string {
	if c.LastRow() < c.Listed {
		return "./jobs?" + url.Values{"search": {c.Search}, "show": {c.Show}, "skip": {strconv.Itoa(c.LastRow())}}.Encode()
	}
	if c.Others.Next != "" {
		return "./jobs?" + url.Values{"search": {c.Search}, "after": {c.Others.Next}}.Encode()
	}
	return ""
}

// Filters returns the links above the list.
func (c *jobsContent) Filters() []link {
	filter := func(name, show string) link {
		return link{name, "./jobs?" + url.Values{"search": {c.Search}, "show": {show}}.Encode(), c.Show == show}
	}
	return []link{filter("All", ""), filter("In trouble", showTrouble)}
}

// HasMoreMatches reports whether the rows of a search may lack jobs that the page of jobs has.
func (c *jobsContent) HasMoreMatches() bool { return c.count() > jobsAboveLocks || c.Others.Next != "" }

// addJobs adds the jobs whose names contain the search text. Most are free, and so in no list of locks.
func (c *locksContent) addJobs(rest restCaller) {
	found := &jobsContent{Search: c.Search}
	found.find(rest, 0, "")
	// The text may be a part of an owner that no name can contain.
	refused, ok := errors.AsType[*restError](found.Err())
	isNoName := ok && refused.Status == http.StatusBadRequest
	found.Monitored.HasEviction = false // or every search for a lock would get a section of jobs
	if !found.IsEmpty() && !isNoName {
		found.Rows = slices.Concat(found.Monitored.Jobs, found.Others.Jobs)[:min(found.count(), jobsAboveLocks)]
		rest.addTimelines(found.Rows)
		c.Jobs = found
	}
}

// sickJobs are the monitored jobs in trouble, as the start page shows them.
type sickJobs struct {
	Rows, Named []job
	Unnamed     int
}

func (c *nowContent) addJobs(rest restCaller) {
	c.Jobs = rest.readMonitoredJobs("")
	sick := c.Jobs.InTrouble()
	rows, named := min(len(sick), sickJobRows), min(len(sick), namedSickJobs)
	c.Sick = sickJobs{Rows: sick[:rows], Named: sick[rows:named], Unnamed: len(sick) - named}
	rest.addTimelines(c.Sick.Rows)
}

// withJobs keeps the start page from being green while monitored jobs are in trouble, or may be. The cluster's own
// trouble keeps its place, because it is often the cause.
func (h health) withJobs(monitored jobList) health {
	isSick := len(monitored.InTrouble()) > 0
	if !isSick && monitored.Err == nil && !monitored.HasEviction {
		return h
	}
	if h.Class != "good" {
		h.Sentence += " " + monitored.Headline() + "."
		return h
	}
	if isSick {
		return health{State: "Jobs in trouble", Class: "bad", Sentence: "The cluster itself is healthy."}
	}
	if monitored.Err == nil {
		return health{State: "Jobs were forgotten", Class: "warning", Sentence: h.Sentence}
	}
	return health{State: "State of jobs unknown", Class: "warning", Sentence: h.Sentence}
}
