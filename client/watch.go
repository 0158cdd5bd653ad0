package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"time"

	"lockd/api"
)

// watchWait is how long one request of Watch waits. A node that hangs can hide a change for this long.
const watchWait = 10 * time.Second

// maxHolders is the most holders that Watch lists. Each hundred costs a request after every change.
const maxHolders = 10_000

// State is a lock with its holders and its queue. One from Watch lists all holders, unless its HoldersNext is set.
type State = api.LockState

// Watch yields the state of a lock, and the new state after each change, until ctx
// ends. Changes that follow each other quickly may be yielded as one. While no node
// answers, Watch goes on asking. The last pair has the error that ended the sequence,
// which is that of ctx if ctx has ended, and ErrClosed after Close.
//
// A State lists up to 10,000 holders. If there are more, its HoldersNext is not 0, its
// HoldersCount exceeds the list, and Watch warns once. Above 100 holders, the list takes
// several requests, so it may include some that have just left. The next State corrects that.
func (c *Client) Watch(ctx context.Context, name string) iter.Seq2[State, error] {
	return func(yield func(State, error) bool) {
		lock, err := ParseName(name)
		if err != nil {
			yield(State{}, err)
			return
		}
		g := c.generation.Load()
		requestCtx, cancel := g.bind(ctx)
		defer cancel()
		c.awaitFirstNode(requestCtx)
		r := &Request{Method: http.MethodGet, Lock: lock, namespace: lock.Namespace}
		hasWarned := false
		for lastIndex, isFirst := uint64(0), true; ; isFirst = false {
			var state State
			err := c.readState(requestCtx, r, !isFirst, &state)
			isNew := isFirst || state.Index != lastIndex // without a change, the node responds at the end of the wait
			if err == nil && isNew {
				err = c.readOtherHolders(requestCtx, lock, &state)
			}
			if err != nil {
				yield(State{}, fmt.Errorf("lockd: watch %s: %w", name, cmp.Or(g.err(ctx), err)))
				return
			}
			if isNew && state.HoldersNext != 0 && !hasWarned {
				hasWarned = true
				c.warn(fmt.Sprintf("watch %s: the lock has %d holders, and only the first %d are listed",
					name, state.HoldersCount, len(state.Holders)))
			}
			if isNew && !yield(state, nil) {
				return
			}
			lastIndex = state.Index
			r.Path = fmt.Sprintf("?index=%d&wait=%v", lastIndex, watchWait)
			r.namespace = "" // at a hint, a wait could not be told from silence
		}
	}
}

// readOtherHolders adds the further pages of holders to a state. The pages are in the order of tokens, so they miss
// nobody who has held the lock throughout. The state keeps the index of the first page, and so a change between two
// pages ends the next wait.
func (c *Client) readOtherHolders(ctx context.Context, lock api.LockName, state *State) error {
	for state.HoldersNext != 0 && len(state.Holders) < maxHolders {
		var page State
		r := &Request{Lock: lock, Path: fmt.Sprintf("?holders_after=%d", state.HoldersNext), namespace: lock.Namespace}
		if err := c.readState(ctx, r, false, &page); err != nil {
			return fmt.Errorf("read the holders after token %d: %w", state.HoldersNext, err)
		}
		if len(page.Holders) > 0 && page.Holders[0].Token <= state.HoldersNext {
			return errors.New("the response repeats a page of holders: a proxy may have dropped the query")
		}
		state.Holders, state.HoldersNext = append(state.Holders, page.Holders...), page.HoldersNext
		state.HoldersCount = len(state.Holders)
		if state.HoldersNext != 0 {
			state.HoldersCount = max(page.HoldersCount, len(state.Holders)+1)
		}
	}
	return nil
}

// readState retries one request of Watch.
func (c *Client) readState(ctx context.Context, r *Request, waits bool, state *State) error {
	failingSince := c.clock()
	var nodeErrs nodeFailures
	return c.retry(ctx, func() (err error) {
		sentAt := c.clock()
		if waits {
			_, err = c.send(ctx, r, watchWait+callTimeout, state)
		} else {
			err = c.sendHedged(ctx, r, state)
		}
		if isFinal(err) || ctx.Err() != nil {
			return err
		}
		hasWaited := waits && c.clock()-sentAt > callTimeout && !errors.As(err, new(unsentError))
		if hasWaited && !errors.Is(err, errSilentNode) {
			failingSince = c.clock() // it is no outage if a proxy ends each request after a while
			return err
		}
		nodeErrs.add(err)
		c.warnOfOutage(failingSince, "watch "+describeNames([]api.LockName{r.Lock}), nodeErrs.explain(err))
		return err
	})
}
