package webui

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"strconv"

	"lockd/api"
	"lockd/httpapi/internal/pagequery"
)

// openLock ends the lock-delay that the page has shown, and no later one.
func (p *pages) openLock(w http.ResponseWriter, r *http.Request, form url.Values) {
	refuse := func(status int, text string) { p.renderLock(w, r, status, &notice{Class: "bad", Text: text}) }
	lastToken, err := strconv.ParseUint(form.Get("closed_after"), 10, 64)
	if err != nil {
		refuse(http.StatusBadRequest, "The lock was not opened: the form is malformed.")
		return
	}
	err = p.callerFor(r).endLockDelay(visitedLock(r), lastToken, form.Get("reason"))
	switch refused, isRefused := errors.AsType[*restError](err); {
	case err == nil:
		p.renderLock(w, r, http.StatusOK, &notice{Class: "good", Text: "Opened."})
	case errors.Is(err, errLockHasChanged):
		refuse(http.StatusConflict, "Nothing was done: the lock has changed since you saw it. This is the state now.")
	case !isRefused:
		p.renderProblem(w, r, err)
	case refused.Code == api.OutcomeUnknown:
		refuse(refused.Status, "It is not known whether the lock was opened. This is the state now.")
	default:
		refuse(refused.Status, "The lock was not opened: "+refused.Detail)
	}
}

var errLockHasChanged = errors.New("the lock is not closed as it was shown")

func (c restCaller) endLockDelay(name api.LockName, lastToken uint64, reason string) error {
	var l api.LockState
	if err := c.get(name.Path(), nil, &l); err != nil {
		return err
	}
	// After a later grant, the delay protects a holder that the visitor does not know of.
	if l.Held || l.ClosedForMillis == 0 || l.LastToken != lastToken {
		return errLockHasChanged
	}
	body, err := json.Marshal(&api.ForceReleaseRequest{Reason: reason, LockDelay: "0s"})
	if err != nil {
		return err
	}
	c = c.with(pagequery.Options{LastToken: &lastToken})
	_, err = c.send(c.newRequest(http.MethodPost, name.Path()+"/force-release", bytes.NewReader(body)))
	return err
}
