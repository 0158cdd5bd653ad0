package webui

import (
	"bytes"
	"cmp"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"lockd/api"
)

// lockContent is one lock with its holders, its queue, its history and its last events.
type lockContent struct {
	api.LockState
	Holders []holder
	Result  *resultPanel
	History historyPanel
	Events  []event // newest first; all that were found
	Notice  *notice // the result of a request to take the lock away
	// Pause is the time after a restore in which no lock is granted, or nil. PauseProblem says why that is unknown.
	Pause        *api.Closure
	PauseProblem string
}

// holder is a holder of a lock with the state of its lease.
type holder struct {
	api.Holder
	Lease *api.LeaseState // nil if it was not read
	Stops string          // when it must have stopped if the lock is taken now, "" if not known
	Next  *api.Waiter     // who gets the lock after this holder; nil if nobody waits
}

// FreezeEnd returns nil unless the holder is a freeze.
func (h holder) FreezeEnd() *leaseEnd { return endOfFreeze(h.Holder) }

// notice is the result of a request.
type notice struct {
	Class string // "good" or "bad", for the style sheet
	Text  string
	// OpensIn is the time after which the next one can have a lock that was taken away.
	OpensIn countdown
	// KeepsHolders is set after a success that lets nobody else have the lock.
	KeepsHolders bool
}

// event is an event of a lock.
type event struct{ api.Event }

var eventsInWords = map[string]string{
	"acquired": "got the lock", "released": "released it", "expired": "lost it: its lease expired",
	"queued": "began to wait", "cancelled": "waits no longer", "forced": "lost it by force",
	"updated": "changed its owner or metadata",
}

// InWords returns the type of the event as a part of a sentence.
func (e *event) InWords() string { return cmp.Or(eventsInWords[e.Type], e.Type) }

// Detail returns how the work has ended, if a release has reported that, or else the event's reason.
func (e *event) Detail() string {
	if e.ExitStatus == nil {
		return e.Reason
	}
	ended := api.Hold{End: e.Type, ExitStatus: e.ExitStatus, Reason: e.Reason}
	return ended.DescribeEnd()
}

const (
	// readLeases is the number of holders whose leases are read, one after the other.
	readLeases       = 10
	maxLeaseReadTime = time.Second
	// shownEvents is the number of events in the list, and searchedEvents is how far back in its
	// group they are looked for.
	shownEvents    = 20
	searchedEvents = 5_000
)

func (p *pages) showLock(w http.ResponseWriter, r *http.Request) {
	p.renderLock(w, r, http.StatusOK, nil)
}

func (p *pages) renderLock(w http.ResponseWriter, r *http.Request, status int, result *notice) {
	rest, name := p.callerFor(r), visitedLock(r)
	content := lockContent{Notice: result}
	if err := rest.get(name.Path(), nil, &content.LockState); err != nil {
		p.renderProblem(w, r, err)
		return
	}
	began := time.Now()
	for i := range content.LockState.Holders {
		h := holder{Holder: content.LockState.Holders[i]}
		if len(content.Queue) > 0 {
			h.Next = &content.Queue[0]
		}
		if i < readLeases && time.Since(began) < maxLeaseReadTime {
			lease, delay, err := rest.readLease(h.LeaseID)
			if err == nil { // else the lease has just ended, or the visitor may not read it
				h.Lease, h.Stops = lease, durationInWords(delay)
			}
		}
		content.Holders = append(content.Holders, h)
	}
	content.addRestorePause(rest)
	content.History = rest.readHistoryPanel(name)
	content.Result = rest.readResultPanel(&content.LockState, content.History)
	content.Events, _ = rest.lastEvents(&content.LockState) // without them, the page still has the lock, and the notice
	shown := &page{Title: visibleText(name.Lock), Path: lockPath(name), News: content.news(), Content: &content}
	p.render(w, r, status, "lock.html", shown)
}

// addRestorePause reads the cluster, because the state of a lock does not show the pause.
func (c *lockContent) addRestorePause(rest restCaller) {
	if len(c.Holders) > 0 && c.Notice == nil {
		return // the page says neither "free" nor when the next one can have the lock
	}
	var cluster api.Cluster
	if err := rest.get("/v1/cluster", nil, &cluster); err != nil {
		c.PauseProblem = err.Error()
		return
	}
	for _, closure := range cluster.Closures {
		if closure.Group == 0 {
			c.Pause = &closure
		}
	}
}

// FirstEvents returns the events that the page shows.
func (c *lockContent) FirstEvents() []event { return c.Events[:min(len(c.Events), shownEvents)] }

func (c *lockContent) news() string {
	if len(c.Holders) == 0 && (c.ClosedForMillis > 0 || c.Pause != nil) {
		return "The lock is closed."
	}
	if len(c.Holders) == 0 {
		return "The lock is free."
	}
	if isFreeze(c.Holders[0].Holder) {
		return "Frozen by " + ownerName(c.Holders[0].Owner, c.Holders[0].LeaseID) + "."
	}
	return "Held by " + ownerName(c.Holders[0].Owner, c.Holders[0].LeaseID) + "."
}

// readLease returns a lease, and the time after which its client must have stopped if a lock is taken
// from it now.
func (c restCaller) readLease(id string) (l *api.LeaseState, delay time.Duration, err error) {
	l = new(api.LeaseState)
	if err := c.get("/v1/leases/"+url.PathEscape(id), nil, l); err != nil {
		return nil, 0, err
	}
	delay, err = l.SafeLockDelay()
	return l, delay, err
}

// lastEvents returns the last events of a lock that its group still has, the newest first.
func (c restCaller) lastEvents(l *api.LockState) (events []event, err error) {
	path := "/v1/namespaces/" + url.PathEscape(l.Namespace) + "/events?" + url.Values{"prefix": {l.Lock}, "until": {strconv.FormatUint(max(l.Index, 1), 10)}}.Encode()
	r := c.newRequest(http.MethodGet, path, http.NoBody)
	r.Header.Set("Last-Event-ID", strconv.FormatUint(l.Index-min(l.Index, searchedEvents), 10))
	stream, err := c.send(r)
	if err != nil {
		return nil, err
	}
	for line := range bytes.Lines(stream) {
		data, isData := bytes.CutPrefix(line, []byte("data: "))
		if !isData {
			continue
		}
		var e event
		if err := json.Unmarshal(data, &e); err != nil {
			return nil, err
		}
		if e.Lock == l.Lock { // and not one whose name only begins so
			events = append(events, e)
		}
	}
	slices.Reverse(events)
	return events, nil
}

// takeLock takes a lock away from the holder that the page has shown, and from no later one.
func (p *pages) takeLock(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		p.renderLock(w, r, http.StatusRequestEntityTooLarge, &notice{Class: "bad", Text: "Nothing was taken: " + err.Error() + "."})
		return
	}
	form, formErr := url.ParseQuery(string(body))
	if formErr == nil && form.Has("rank") {
		p.clearRank(w, r, form)
		return
	}
	if formErr == nil && form.Has("closed_after") {
		p.openLock(w, r, form)
		return
	}
	token, err := strconv.ParseUint(form.Get("token"), 10, 64)
	if formErr != nil || err != nil || token == 0 {
		p.renderLock(w, r, http.StatusBadRequest, &notice{Class: "bad", Text: "Nothing was taken: the request does not say from whom."})
		return
	}
	delay, err := p.callerFor(r).takeFrom(visitedLock(r), token, form.Get("reason"), form.Get("at_once") != "")
	if err != nil {
		refused := err.(*restError) // any other error is a fault of this process, and httpapi logs the panic
		p.renderLock(w, r, refused.Status, &notice{Class: "bad", Text: refusalInWords(refused)})
		return
	}
	p.renderLock(w, r, http.StatusOK, &notice{Class: "good", Text: "Taken away.", OpensIn: countdown{delay}})
}

// takeFrom releases a lock by force, and returns for how long it stays closed.
func (c restCaller) takeFrom(name api.LockName, token uint64, reason string, atOnce bool) (delay time.Duration, err error) {
	var l api.LockState
	if err := c.get(name.Path(), nil, &l); err != nil {
		return 0, err
	}
	if l.HoldersNext != 0 && l.HoldersNext < token { // the holder is on a later page
		l = api.LockState{}
		if err := c.get(name.Path(), url.Values{"holders_after": {strconv.FormatUint(token-1, 10)}}, &l); err != nil {
			return 0, err
		}
	}
	i := slices.IndexFunc(l.Holders, func(h api.Holder) bool { return h.Token == token })
	if i < 0 {
		return 0, errHolderHasGone
	}
	if !atOnce {
		if _, delay, err = c.readLease(l.Holders[i].LeaseID); err != nil {
			return 0, err
		}
	}
	body, err := json.Marshal(&api.ForceReleaseRequest{Reason: reason, Token: token, LockDelay: delay.String()})
	if err == nil {
		_, err = c.send(c.newRequest(http.MethodPost, name.Path()+"/force-release", bytes.NewReader(body)))
	}
	return delay, err
}

// errHolderHasGone is returned if the lock is no longer held under the token that was shown.
var errHolderHasGone = &restError{api.Problem{Status: http.StatusConflict, Code: api.NotHolder}}

func refusalInWords(refused *restError) string {
	switch refused.Code {
	case api.NotHolder, api.LeaseNotFound:
		return "Nothing was taken: the holder that you saw does not have the lock any more. This is the state now."
	case api.OutcomeUnknown:
		return "It is not known whether the lock was taken. This is the state now; take it again if it is still held."
	}
	return "Nothing was taken: " + refused.Detail
}
