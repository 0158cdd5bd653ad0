package client

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"time"

	"lockd/api"
)

// The cluster orders superseding requests by their arrival, and those of one client can overtake each other on their
// connections. So a superseding call begins only when the cluster has ordered the client's previous one for that lock.
//
// A request that waits gets no response that could prove this. The newer call therefore sends a copy of it with a short
// wait, which the cluster takes for a retry (R33). Any response to the copy shows that the key has its place in the
// order. Withdrawing the older call would do too, but would give up its place in the queue.

// orderingWait is the wait of that copy. If the copy arrives first, it keeps the place until the original does.
const orderingWait = 100 * time.Millisecond

// supersedeLines has a line for each lock with a superseding call that is running or being withdrawn.
type supersedeLines struct {
	mu     sync.Mutex // also guards the lines
	byLock map[api.LockName]*supersedeLine
}

type supersedeLine struct {
	calls int
	// live has the calls that have not returned, the oldest first.
	live []*supersedingCall

	turn      chan struct{}    // a semaphore for one call, which guards unordered
	unordered *supersedingCall // that has begun last, until the cluster is known to have ordered it
}

type supersedingCall struct {
	owner      string
	waits      bool
	superseded chan error      // has room for one
	request    *Request        // the copy; nil if the call does not wait
	running    context.Context // is done when the call has ended and is withdrawn
}

func (s *supersedeLines) join(name api.LockName, call *supersedingCall) *supersedeLine {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byLock == nil {
		s.byLock = make(map[api.LockName]*supersedeLine)
	}
	line := s.byLock[name]
	if line == nil {
		line = &supersedeLine{turn: make(chan struct{}, 1)}
		s.byLock[name] = line
	}
	line.calls++
	line.live = append(line.live, call)
	return line
}

func (s *supersedeLines) leave(name api.LockName, line *supersedeLine) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if line.calls--; line.calls == 0 {
		delete(s.byLock, name)
	}
}

// successorOf returns the newest of the calls that wait and came after one, or nil.
func (s *supersedeLines) successorOf(line *supersedeLine, call *supersedingCall) *supersedingCall {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, newer := range slices.Backward(line.live[slices.Index(line.live, call)+1:]) {
		if newer.waits {
			return newer
		}
	}
	return nil
}

// noteReturn records that a call returns. If the cluster has accepted it, the older calls end too: their requests may
// be stuck at a node, so that the cluster has not superseded them, and would grant their retries once the lock is free.
func (s *supersedeLines) noteReturn(line *supersedeLine, call *supersedingCall, wasAccepted bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(line.live, call)
	for _, older := range line.live[:i] {
		if wasAccepted && len(older.superseded) == 0 {
			older.superseded <- newSupersededError(call.owner)
		}
	}
	line.live = slices.Delete(line.live, i, i+1)
}

// acquireInOrder takes the ordinary route for a superseding call, after the client's earlier ones.
func (a *acquisition) acquireInOrder() (*Lock, error) {
	lines, name := &a.client.supersedeLines, a.names[0]
	a.key = rand.Text()
	running, stop := context.WithCancel(context.Background())
	call := &supersedingCall{
		owner: a.options.Owner, waits: a.plan.requestWait > 0, superseded: make(chan error, 1), running: running,
	}
	a.superseded = call.superseded
	line := lines.join(name, call)
	end := func() {
		stop()
		lines.leave(name, line)
	}
	if err := a.takeTurn(line, call); err != nil {
		lines.noteReturn(line, call, false)
		end()
		return nil, err
	}
	l, err := a.takeOrdinaryRoute()
	lines.noteReturn(line, call, err == nil || errors.Is(err, ErrSuperseded) || call.waits && errors.Is(err, ErrHeld))
	if a.withdrawal == nil {
		end()
	} else {
		a.client.cleanups.Go(func() {
			<-a.withdrawal.done
			end()
		})
	}
	return l, err
}

// takeTurn waits until the call may send its requests, or returns why it must not.
func (a *acquisition) takeTurn(line *supersedeLine, call *supersedingCall) error {
	c := a.client
	ctx, cancel := a.contextUntil(a.giveUpAt())
	defer cancel()
	if enter(ctx, line.turn) {
		defer func() { <-line.turn }()
		c.awaitOrdered(ctx, line)
	}
	if err := a.generation.err(a.callerCtx); err != nil {
		return err
	}
	if ctx.Err() != nil {
		return errNoAnswer
	}
	// A brief wait must not turn into a try, which supersedes nothing.
	now := c.clock()
	a.plan = newWaitPlan(now, max(a.plan.end-now, min(a.plan.requestWait, orderingWait)), a.plan.longest)
	if call.waits {
		if successor := c.supersedeLines.successorOf(line, call); successor != nil {
			return newSupersededError(successor.owner)
		}
		call.request = a.acquireRequest(orderingWait)
	}
	line.unordered = call
	return nil
}

// awaitOrdered waits until no request of the line's previous call can count as new, or until ctx ends. The caller has
// the turn.
func (c *Client) awaitOrdered(ctx context.Context, line *supersedeLine) {
	previous := line.unordered
	if previous == nil {
		return
	}
	untilEnded, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(previous.running, cancel)()
	if previous.request == nil || previous.running.Err() != nil {
		<-untilEnded.Done()
	} else if err := c.sendUntilAnswered(untilEnded, previous.request, nil); err != nil && codeOf(err) != api.LockHeld {
		<-untilEnded.Done() // any other refusal ends that call too
	}
	if ctx.Err() == nil {
		line.unordered = nil
	}
}
