package client

import (
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"time"

	"lockd/api"
)

// A superseding request that the cluster takes for a new one cancels those that came after it: an old deploy would
// replace a newer one. The cluster recognizes a retry by its key, and remembers that for at least two minutes. So a
// superseding acquisition has one key for its whole life, and sends it only while the cluster must still remember it.

const (
	// maxUnconfirmed is for how long the key may be sent after it was last known not to be superseded. The rest of the
	// two minutes is for a request that is delayed on its way.
	maxUnconfirmed = 90 * time.Second
	// shortRequestWait replaces maxRequestWait. Only the refusal at the end of a request confirms the key, so that must
	// come before any proxy ends the request. The load is small, because a lock has only one such waiter.
	shortRequestWait = 10 * time.Second
)

func (w Want) supersedes() bool { return w.Supersede || w.Rank != nil }

func (a *acquisition) supersedes() bool { return a.wants[0].supersedes() }

func (w Want) checkRank(lockCount int) error {
	switch {
	case w.Rank == nil:
	case *w.Rank < 1 || *w.Rank > api.MaxRank:
		return fmt.Errorf("the Rank %d is not from 1 to %d", *w.Rank, uint64(api.MaxRank))
	case lockCount > 1:
		return errors.New("a Want with a Rank cannot be combined with other locks")
	}
	return nil
}

// acquireByRank takes the ordinary route for a call with a rank. The cluster orders such calls by their numbers,
// whichever arrives first, so the call does not wait for the client's earlier ones and does not end them.
func (a *acquisition) acquireByRank() (*Lock, error) {
	a.key = rand.Text()
	return a.takeOrdinaryRoute()
}

// noteStillWaiting records a refusal with ErrHeld, which a superseded key does not get. It was made at the end of the
// request's wait, and may have been received much later.
func (a *acquisition) noteStillWaiting(sentAt, now time.Duration) {
	a.confirmedAt = max(a.confirmedAt, min(sentAt+a.plan.requestWait, now))
}

// sendIfRemembered sends the next request, unless the key may have been superseded and forgotten. It then returns the
// error that ends the acquisition, once no open request can bring a result.
func (a *acquisition) sendIfRemembered() error {
	now := a.client.clock()
	if !a.mayBeQueued && len(a.open) == 0 {
		a.confirmedAt = now // no earlier request can have been superseded
	}
	switch {
	case !a.supersedes() || now-a.confirmedAt <= maxUnconfirmed:
		a.sendRequest()
	case len(a.open) > 0:
		a.nextRequest.Reset(hedgeDelay)
	default:
		detail := fmt.Sprintf("no node has responded for %v, so a newer request may have superseded this one",
			(now - a.confirmedAt).Round(time.Second))
		if a.lastErr != nil {
			detail += ": " + a.nodeErrs.explain(a.lastErr).Error()
		}
		return &Error{api.Problem{Status: http.StatusGatewayTimeout, Code: api.OutcomeUnknown, Detail: detail}}
	}
	return nil
}
