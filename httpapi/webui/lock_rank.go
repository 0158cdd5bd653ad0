package webui

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"strconv"

	"lockd/api"
)

// clearRank clears the rank that the page has shown, and no other.
func (p *pages) clearRank(w http.ResponseWriter, r *http.Request, form url.Values) {
	refuse := func(status int, text string) { p.renderLock(w, r, status, &notice{Class: "bad", Text: text}) }
	rank, err := strconv.ParseUint(form.Get("rank"), 10, 64)
	if err != nil || rank == 0 {
		refuse(http.StatusBadRequest, "The rank was not cleared: the form is malformed.")
		return
	}
	isCleared, err := p.callerFor(r).clearRank(visitedLock(r), rank, form.Get("reason"))
	switch refused, isRefused := errors.AsType[*restError](err); {
	case isCleared:
		p.renderLock(w, r, http.StatusOK, &notice{Class: "good", Text: "The rank is cleared.", KeepsHolders: true})
	case err == nil:
		refuse(http.StatusConflict, "Nothing was done: the rank has changed since you saw it. This is the state now.")
	case !isRefused:
		p.renderProblem(w, r, err)
	case refused.Code == api.OutcomeUnknown:
		refuse(refused.Status, "It is not known whether the rank was cleared. This is the state now.")
	default:
		refuse(refused.Status, "The rank was not cleared: "+refused.Detail)
	}
}

func (c restCaller) clearRank(name api.LockName, rank uint64, reason string) (isCleared bool, err error) {
	body, err := json.Marshal(&api.ClearRankRequest{Reason: reason, Rank: rank})
	if err != nil {
		return false, err
	}
	body, err = c.send(c.newRequest(http.MethodPost, name.Path()+"/clear-rank", bytes.NewReader(body)))
	if err != nil {
		return false, err
	}
	var response api.ClearedRank
	err = json.Unmarshal(body, &response)
	return response.Cleared, err
}
