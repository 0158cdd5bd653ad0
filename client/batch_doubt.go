package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"unicode/utf8"

	"lockd/api"
)

// An acquire can leave its batch without a final result, and still have been granted. The ordinary route knows nothing
// of the lane, so it takes that grant for another holder's: TryLock would be refused, and Lock would wait behind
// itself. Such a call is in doubt. If it meets a holder that may be itself, it undoes its operation: the lane's replay
// reveals the grant, and the client releases it. If that fails, the call reports an unknown outcome, never ErrHeld.

// undo is the background work that releases what a batch or a key was granted after its callers have left it.
type undo struct {
	done         chan struct{}
	hasSucceeded atomic.Bool // no such grant remains, and no copy of the request can make one
}

// startUndo runs work, which reports whether it has succeeded. Close waits for it.
func (c *Client) startUndo(work func() bool) *undo {
	u := &undo{done: make(chan struct{})}
	c.cleanups.Go(func() {
		defer close(u.done)
		u.hasSucceeded.Store(work())
	})
	return u
}

func completedUndo(hasSucceeded bool) *undo {
	u := &undo{done: make(chan struct{})}
	u.hasSucceeded.Store(hasSucceeded)
	close(u.done)
	return u
}

// failedUndo is the doubt of a call for which everything has been tried.
func failedUndo() *undo { return completedUndo(false) }

// mayHideSend reports whether a failure that means "not done" may be the response to a proxy's retry, after the
// proxy's first send was applied. Other nodes need not have failed in the same way.
func mayHideSend(failure error) bool {
	e, ok := errors.AsType[*Error](failure)
	if !ok {
		return isForeign(failure)
	}
	isFromInnerProxy := e.Code == "" && isRetryable(e) // such as the rate limit of a proxy in front of one node
	return isFromInnerProxy || e.Code == api.Unavailable || e.Code == api.QuotaExceeded || isStaleToken(failure)
}

// keepForReplay lets the callers of a finished batch replay it. Its lane must not be used again, because the next batch
// would replace the record. Nearly always nothing was applied, so the replay waits until a caller needs it.
func (b *batcher) keepForReplay(sent *batch) {
	sent.undoByReplay = sync.OnceValue(func() *undo {
		return b.client.startUndo(func() bool { return b.client.undoBatch(sent) })
	})
}

// doubt returns the function that starts the undo of a complete call, or nil if the call needs none.
func (call *batchCall) doubt() func() *undo {
	switch {
	case call.hasResult || call.batch == nil:
		return nil
	case call.isInDoubt && call.batch.undoByReplay == nil:
		return failedUndo
	}
	return call.batch.undoByReplay
}

// undoBatch releases the grants of a finished batch that no caller has got, and reports whether none remains.
func (c *Client) undoBatch(sent *batch) bool {
	results := c.replay(sent)
	var releases sync.WaitGroup
	var hasFailed atomic.Bool
	hasFailed.Store(c.mayBeForgotten(sent)) // the results may then be those of a second effect
	for i, call := range sent.calls {
		switch result := results[i]; {
		case call.hasResult || call.operation.Op != api.BatchAcquire: // a grant among these is in use
		case result == nil:
			hasFailed.Store(true)
		case result.Code == "":
			releases.Go(func() {
				if !c.releaseUnusedGrant(call, result, cleanupTimeout) {
					hasFailed.Store(true)
				}
			})
		}
	}
	releases.Wait()
	return !hasFailed.Load()
}

// mayBeForgotten reports whether a batch is so old that the cluster could apply it again.
func (c *Client) mayBeForgotten(sent *batch) bool { return c.clock()-sent.firstSentAt >= laneTimeout }

// replay sends a finished batch again, and returns the final result of each call, or nil where none has come in time.
//
// An outage can outlast laneTimeout and end with the batch being applied. Only a replay then frees the lock, so an old
// batch is sent too, unless a caller has got the result of an acquire. If the cluster has forgotten the lane, a second
// effect is harmless: each release names its token, and undoBatch releases every grant.
func (c *Client) replay(sent *batch) []*api.BatchResult {
	ctx, cancel := context.WithTimeout(context.Background(), cleanupTimeout)
	defer cancel()
	results, request := make([]*api.BatchResult, len(sent.calls)), c.newBatchRequest(sent)
	node := c.nodes.choose(c.clock(), "", nil)
	isPartlyUsed := slices.ContainsFunc(sent.calls, func(call *batchCall) bool {
		return call.hasResult && call.operation.Op == api.BatchAcquire
	})
	for sends := 1; ctx.Err() == nil && !(isPartlyUsed && c.mayBeForgotten(sent)); sends++ {
		response := c.sendBatchTo(ctx, node, request, sent.calls)
		for i := range response.results {
			if response.err == nil && response.results[i].IsFinal() {
				results[i] = &response.results[i]
			}
		}
		if !slices.Contains(results, nil) {
			break
		}
		sleep(ctx, c.pauseAfter(sends, response.err))
		node = c.nodes.after(node)
	}
	return results
}

// acquireInDoubt is takeOrdinaryRoute for a call that its batch may have granted.
func (a *acquisition) acquireInDoubt() (*Lock, error) {
	// A request that waits would not reveal the holder until its wait is over.
	l, err := a.attempt(waitPlan{end: a.plan.end})
	if l != nil && !l.isExclusive {
		a.doubt() // the batch's grant may stand beside this one, and keep others out
	}
	if !errors.Is(err, ErrHeld) {
		return l, err
	}
	if a.client.clock() < a.plan.end {
		if a.mayBeOwnGrant(err) {
			a.doubt() // the release hands the lock to the queue
		}
		l, err = a.attemptInTurn(a.plan.rest(a.client.clock()))
	}
	if !a.mayBeOwnGrant(err) {
		return l, err
	}
	if !a.awaitUndo(a.doubt()) {
		return nil, a.unknownOutcome(err)
	}
	if a.generation.err(a.callerCtx) != nil {
		return nil, err
	}
	return a.attemptInTurn(a.plan.rest(a.client.clock())) // the refusal may be older than the release
}

// awaitUndo reports whether an undo has succeeded before the call had to end.
func (a *acquisition) awaitUndo(u *undo) bool {
	select {
	case <-u.done:
	case <-a.callerCtx.Done():
	case <-a.generation.ctx.Done():
	}
	return u.hasSucceeded.Load()
}

// mayBeOwnGrant reports whether err is a refusal that does not prove all holders to be others.
func (a *acquisition) mayBeOwnGrant(err error) bool {
	refusal, ok := errors.AsType[*Error](err)
	if !ok || refusal.Code != api.LockHeld {
		return false
	}
	if len(refusal.Holders) == 0 || len(refusal.Holders) < refusal.HoldersCount {
		return true
	}
	c := a.client
	inUse := c.renewer.heldLocks()
	return slices.ContainsFunc(refusal.Holders, func(holder api.Holder) bool {
		isOtherOwner := holder.Owner != c.Owner && utf8.ValidString(c.Owner) // JSON changes an invalid one
		return !isOtherOwner && !slices.ContainsFunc(inUse, func(l *Lock) bool {
			return l.names[0] == a.names[0] && l.Token() == holder.Token
		})
	})
}

// unknownOutcome replaces a refusal that the call's own grant may have caused. It does not match ErrHeld.
func (a *acquisition) unknownOutcome(refusal error) error {
	detail := fmt.Sprintf("a response may have been lost, so the holder may be this call, for up to %v: %v",
		a.options.initialTTL(), refusal)
	unknown := &Error{api.Problem{Status: http.StatusGatewayTimeout, Code: api.OutcomeUnknown, Detail: detail}}
	if err := a.generation.err(a.callerCtx); err != nil {
		return fmt.Errorf("%w: %w", err, unknown)
	}
	return unknown
}
