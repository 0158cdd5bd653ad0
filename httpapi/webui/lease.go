package webui

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"lockd/api"
)

// leaseContent is one lease with its locks and its waits.
type leaseContent struct {
	Lease *api.Lease // nil if it has ended
	Stops string     // when its client must have stopped if the lease ends now
	// Notice is the result of a request to end the lease, and Taken are the locks that the lease lost by it.
	Notice *notice
	Taken  api.Revocation
}

// shownLeaseLocks bounds each list on the page of a lease.
const shownLeaseLocks = 100

// Locks returns the first locks that the lease holds.
func (c *leaseContent) Locks() []api.LeaseLock { return firstOfLease(c.Lease.Locks) }

// Waiting returns the first locks for which the lease waits.
func (c *leaseContent) Waiting() []api.LeaseLock { return firstOfLease(c.Lease.Waiting) }

// TakenLocks returns the first locks that the lease has lost.
func (c *leaseContent) TakenLocks() []api.GrantedLock { return firstOfLease(c.Taken.Released) }

func firstOfLease[T any](locks []T) []T { return locks[:min(len(locks), shownLeaseLocks)] }

// visitedLease returns the id in the address. If the visitor has pasted the lease's secret, the rest is dropped, so
// that it appears in no link.
func visitedLease(r *http.Request) string {
	id, _, _ := strings.Cut(r.PathValue("lease"), ".")
	return url.PathEscape(id)
}

func (p *pages) showLease(w http.ResponseWriter, r *http.Request) {
	p.renderLease(w, r, http.StatusOK, &leaseContent{})
}

// renderLease reads the lease into content, and shows it.
func (p *pages) renderLease(w http.ResponseWriter, r *http.Request, status int, content *leaseContent) {
	shown := &page{Title: "Lease", Path: "./leases/" + visitedLease(r), News: "The lease has ended.", Content: content}
	if content.Notice != nil && status == http.StatusOK { // it has just been ended
		p.render(w, r, status, "lease.html", shown)
		return
	}
	l, delay, err := p.callerFor(r).readWholeLease(visitedLease(r))
	switch refused, isRefused := errors.AsType[*restError](err); {
	case isRefused && refused.Code == api.LeaseNotFound:
		status = http.StatusNotFound
	case err != nil:
		p.renderProblem(w, r, err)
		return
	default:
		content.Lease, content.Stops = l, durationInWords(delay)
		shown.Title = ownerName(l.Owner, l.LeaseID)
		shown.News = "The lease holds " + countedNoun(len(l.Locks), "lock", "locks") + "."
	}
	p.render(w, r, status, "lease.html", shown)
}

// readWholeLease is readLease with the locks.
func (c restCaller) readWholeLease(id string) (l *api.Lease, delay time.Duration, err error) {
	l = new(api.Lease)
	if err := c.get("/v1/leases/"+id, nil, l); err != nil {
		return nil, 0, err
	}
	delay, err = l.SafeLockDelay()
	return l, delay, err
}

func (p *pages) endLease(w http.ResponseWriter, r *http.Request) {
	refuse := func(status int, text string) {
		p.renderLease(w, r, status, &leaseContent{Notice: &notice{Class: "bad", Text: text}})
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		refuse(http.StatusRequestEntityTooLarge, "The lease was not ended: "+err.Error()+".")
		return
	}
	form, err := url.ParseQuery(string(body))
	if err != nil {
		refuse(http.StatusBadRequest, "The lease was not ended: the form is malformed.")
		return
	}
	taken, delay, err := p.callerFor(r).forceLease(visitedLease(r), form.Get("reason"), form.Get("at_once") != "")
	switch refused, isRefused := errors.AsType[*restError](err); {
	case err == nil:
		ended := &notice{Class: "good", Text: "Ended.", OpensIn: countdown{delay}}
		p.renderLease(w, r, http.StatusOK, &leaseContent{Notice: ended, Taken: taken})
	case !isRefused:
		p.renderProblem(w, r, err)
	case refused.Code == api.OutcomeUnknown:
		refuse(refused.Status, "It is not known whether the lease was ended. This is the state now.")
	case refused.Code == api.LeaseNotFound:
		refuse(refused.Status, "The lease had already ended.")
	default:
		refuse(refused.Status, "The lease was not ended: "+refused.Detail)
	}
}

// forceLease ends a lease, and returns for about how long its locks stay closed.
func (c restCaller) forceLease(id, reason string, atOnce bool) (taken api.Revocation, delay time.Duration, err error) {
	// Without a lock-delay, the lease's group computes it as it ends the lease. The delay that we read could be too
	// short by then, because the client may have raised its TTL.
	request := api.ForceReleaseRequest{Reason: reason}
	if atOnce {
		request.LockDelay = "0s"
	} else if _, delay, err = c.readWholeLease(id); err != nil {
		return taken, 0, err
	}
	taken, err = c.sendEndLease(id, &request)
	return taken, delay, err
}

// sendEndLease needs an id that is escaped for a path.
func (c restCaller) sendEndLease(id string, request *api.ForceReleaseRequest) (taken api.Revocation, err error) {
	body, err := json.Marshal(request)
	if err != nil {
		return taken, err
	}
	body, err = c.send(c.newRequest(http.MethodPost, "/v1/leases/"+id+"/force-release", bytes.NewReader(body)))
	if err != nil {
		return taken, err
	}
	err = json.Unmarshal(body, &taken)
	return taken, err
}
