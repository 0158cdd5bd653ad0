package webui

import (
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"lockd/api"
	"lockd/internal/hostleases"
)

const (
	// leasesPerForm keeps the ids in a form within the limit for the body of a request.
	leasesPerForm = 1000
	// shownFailures bounds the list of leases that a form could not end.
	shownFailures = 20
	// maxHostSearchTime bounds the search for the leases of a host, which must be complete to be of use.
	maxHostSearchTime = 10 * time.Second
)

// hostContent is the leases of a host, with the form that ends them.
type hostContent struct {
	Host      string
	Selection *hostleases.Selection // nil if it cannot be read
	Listed    []*foundLease         // those that the form ends
	Summary   hostleases.Summary    // of Listed
	Long      longLeaseList         // those that the form spares
	Report    *hostleases.Report    // the result of the form, nil if it has ended nothing
	Problems  []string
	Reason    string // stays in the form, for the remaining leases
}

// LeaseIDs returns the value of the form's field "leases".
func (c *hostContent) LeaseIDs() string {
	ids := make([]string, len(c.Listed))
	for i, l := range c.Listed {
		ids[i] = l.LeaseID
	}
	return strings.Join(ids, " ")
}

// Ended returns the number of leases that the form has ended.
func (c *hostContent) Ended() int { return c.Report.Counts[hostleases.Ended] }

// Gone returns the number of leases that had ended before the form arrived.
func (c *hostContent) Gone() int { return c.Report.Counts[hostleases.Gone] }

// Failures returns the leases whose requests have failed.
func (c *hostContent) Failures() (failures []hostleases.Result) {
	for _, result := range c.Report.Results {
		if result.Err != nil {
			failures = append(failures, result)
		}
	}
	return failures
}

// FirstFailures returns the failures that the page shows.
func (c *hostContent) FirstFailures() []hostleases.Result {
	failures := c.Failures()
	return failures[:min(len(failures), shownFailures)]
}

func visitedHost(r *http.Request) string { return strings.TrimSpace(r.URL.Query().Get("host")) }

func (p *pages) showHost(w http.ResponseWriter, r *http.Request) {
	p.renderHost(w, r, http.StatusOK, &hostContent{})
}

// renderHost reads the leases into content, and shows them.
func (p *pages) renderHost(w http.ResponseWriter, r *http.Request, status int, content *hostContent) {
	content.Host = visitedHost(r)
	if err := content.addLeases(p.callerFor(r)); err != nil {
		if content.Report == nil && content.Problems == nil {
			p.renderProblem(w, r, err)
			return
		}
		// The visitor must still learn what the form has done.
		content.Problems = append(content.Problems, "The remaining leases cannot be listed: "+err.Error())
	}
	// A refresh could add a lease to a list that the visitor has already checked.
	shown := &page{Title: visibleText(content.Host), Path: hostPath(content.Host), IsStill: true, Content: content}
	p.render(w, r, status, "host.html", shown)
}

func (c *hostContent) addLeases(rest restCaller) error {
	if err := hostleases.CheckHost(c.Host); err != nil {
		return &restError{api.Problem{Status: http.StatusBadRequest, Detail: err.Error()}}
	}
	selection, err := hostleases.Select(newLeaseRoutes(rest), c.Host)
	if err != nil {
		return err
	}
	listed := selection.Leases[:min(len(selection.Leases), leasesPerForm)]
	if c.Summary, err = hostleases.Summarize(listed); err != nil {
		return err
	}
	c.Selection = selection
	for _, l := range selection.Long[:min(len(selection.Long), leasesPerPage)] {
		c.Long.Leases = append(c.Long.Leases, &foundLease{l})
	}
	for _, l := range listed {
		c.Listed = append(c.Listed, &foundLease{l})
	}
	return nil
}

// endHostLeases ends the leases that the page has shown, and no later ones.
func (p *pages) endHostLeases(w http.ResponseWriter, r *http.Request) {
	content := new(hostContent)
	refuse := func(status int, cause string) {
		content.Problems = []string{"Nothing was ended: " + cause}
		p.renderHost(w, r, status, content)
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		refuse(http.StatusRequestEntityTooLarge, err.Error())
		return
	}
	request, err := parseHostForm(visitedHost(r), string(body))
	if err != nil {
		refuse(http.StatusBadRequest, err.Error())
		return
	}
	content.Reason = request.Reason
	content.Report, err = hostleases.End(newLeaseRoutes(p.callerFor(r)), request)
	switch refused, isRefused := errors.AsType[*restError](err); {
	case err == nil:
		p.renderHost(w, r, statusOfReport(content.Report), content)
	case errors.Is(err, hostleases.ErrAlive):
		refuse(http.StatusConflict, err.Error()+". End its leases safely, or stop the host first")
	case isRefused:
		refuse(refused.Status, refused.Detail)
	default:
		p.renderProblem(w, r, err)
	}
}

func parseHostForm(host, body string) (*hostleases.Request, error) {
	if err := hostleases.CheckHost(host); err != nil {
		return nil, err
	}
	form, formErr := url.ParseQuery(body)
	shownAt, timeErr := strconv.ParseInt(form.Get("shown_at"), 10, 64)
	request := &hostleases.Request{
		Host: host, LeaseIDs: strings.Fields(form.Get("leases")), ShownAt: time.UnixMilli(shownAt),
		Reason: form.Get("reason"), Now: form.Get("at_once") != "",
	}
	switch {
	case formErr != nil || timeErr != nil || len(request.LeaseIDs) == 0 || len(request.LeaseIDs) > leasesPerForm:
		return nil, errors.New("the form is malformed")
	case request.Reason == "":
		return nil, errors.New("the form has no reason")
	}
	return request, nil
}

// statusOfReport returns the status of the first request that has failed, or 200.
func statusOfReport(report *hostleases.Report) int {
	for _, result := range report.Results {
		if refused, isRefused := errors.AsType[*restError](result.Err); isRefused {
			return refused.Status
		}
	}
	return http.StatusOK
}

// leaseRoutes is the hostleases.Cluster of a visitor, for one search.
type leaseRoutes struct {
	rest           restCaller
	searchDeadline time.Time
}

func newLeaseRoutes(rest restCaller) leaseRoutes {
	return leaseRoutes{rest, time.Now().Add(maxHostSearchTime)}
}

// ListLeases implements hostleases.Cluster.
func (l leaseRoutes) ListLeases(query url.Values) (page api.LeasePage, err error) {
	if time.Now().After(l.searchDeadline) {
		const detail = `the search takes too long for a page; "lockd leases end --host NAME" has no time limit`
		return page, &restError{api.Problem{Status: http.StatusServiceUnavailable, Detail: detail}}
	}
	err = l.rest.get("/v1/leases", query, &page)
	return page, err
}

// EndLease implements hostleases.Cluster.
func (l leaseRoutes) EndLease(id string, request *api.ForceReleaseRequest) (api.Revocation, *api.Problem, error) {
	taken, err := l.rest.sendEndLease(url.PathEscape(id), request)
	if refused, isRefused := errors.AsType[*restError](err); isRefused {
		return taken, &refused.Problem, err
	}
	return taken, nil, err
}
