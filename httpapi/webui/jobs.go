package webui

import (
	"cmp"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

const (
	shownMonitoredJobs = 1000
	otherJobsPerPage   = 100
	jobsAboveLocks     = 10 // on the first page of a search
	// sickJobRows is the number of jobs in the table of the start page. It only names the others, so that the waits
	// stay within reach.
	sickJobRows = 15
)

// jobsContent is the page of jobs.
type jobsContent struct {
	Search      string
	IsFirstPage bool // later pages have only Others
	Monitored   jobList
	Others      jobList
}

func (p *pages) showJobs(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	content := p.callerFor(r).findJobs(strings.TrimSpace(query.Get("search")), query.Get("after"))
	if refused, ok := errors.AsType[*restError](content.Err()); ok && content.count() == 0 {
		p.renderProblem(w, r, refused)
		return
	}
	shown := &page{Title: "Jobs", Path: visitedPath(r), Search: content.Search, Content: content}
	if content.IsFirstPage {
		shown.News = content.Monitored.Headline() + "."
	}
	p.render(w, r, http.StatusOK, "jobs.html", shown)
}

func (c restCaller) findJobs(search, after string) *jobsContent {
	found := &jobsContent{Search: search, IsFirstPage: after == ""}
	if found.IsFirstPage {
		found.Monitored = c.readMonitoredJobs(search)
	}
	if found.Monitored.Err == nil { // or else the same group would be awaited again
		found.Others = c.readOtherJobs(search, after)
	}
	return found
}

func (c *jobsContent) count() int { return len(c.Monitored.Jobs) + len(c.Others.Jobs) }

// Err returns why jobs may be missing.
func (c *jobsContent) Err() error { return cmp.Or(c.Monitored.Err, c.Others.Err) }

// IsEmpty reports whether it is certain that no job matches.
func (c *jobsContent) IsEmpty() bool { return c.Monitored.IsEmpty() && c.Others.IsEmpty() }

// FirstMonitored returns the monitored jobs that the page of jobs shows.
func (c *jobsContent) FirstMonitored() []job {
	return c.Monitored.Jobs[:min(len(c.Monitored.Jobs), shownMonitoredJobs)]
}

// NextPath returns the link to further jobs that are not monitored.
func (c *jobsContent) NextPath() string {
	return "./jobs?" + url.Values{"search": {c.Search}, "after": {c.Others.Next}}.Encode()
}

// FirstMatches returns the jobs that a search shows above the locks.
func (c *jobsContent) FirstMatches() []job {
	return slices.Concat(c.Monitored.Jobs, c.Others.Jobs)[:min(c.count(), jobsAboveLocks)]
}

// HasMoreMatches reports whether FirstMatches may lack jobs that the page of jobs has.
func (c *jobsContent) HasMoreMatches() bool { return c.count() > jobsAboveLocks || c.Others.Next != "" }

// addJobs adds the jobs whose names contain the search text. Most are free, and so in no list of locks.
func (c *locksContent) addJobs(rest restCaller) {
	found := rest.findJobs(c.Search, "")
	// The text may be a part of an owner that no name can contain.
	refused, ok := errors.AsType[*restError](found.Err())
	isNoName := ok && refused.Status == http.StatusBadRequest
	found.Monitored.HasEviction = false // or every search for a lock would get a section of jobs
	if !found.IsEmpty() && !isNoName {
		c.Jobs = found
	}
}

// SickJobRows returns the jobs in the table of the start page.
func (c *nowContent) SickJobRows() []job {
	sick := c.Jobs.InTrouble()
	return sick[:min(len(sick), sickJobRows)]
}

// OtherSickJobs returns the jobs in trouble that the start page only names.
func (c *nowContent) OtherSickJobs() []job { return c.Jobs.InTrouble()[len(c.SickJobRows()):] }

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
