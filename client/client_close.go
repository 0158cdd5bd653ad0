package client

import (
	"context"
	"errors"
	"sync"
	"time"
)

// ErrClosed is returned by the calls of Lock, Lead, RunJob and Watch that Close has cancelled. Errors wrap it.
var ErrClosed = errors.New("lockd: the client was closed")

// generation stands for the calls that begin between two calls of Close.
type generation struct {
	ctx    context.Context // is done once Close was called
	cancel context.CancelFunc
	// waits is read-locked by each wait for a lock. By locking it, Close learns that every wait has either registered
	// its Lock or begun its cleanup.
	waits sync.RWMutex
	// lateWithdrawals has an element for each call of keepWithdrawing that is sending.
	lateWithdrawals chan struct{}
}

func newGeneration() *generation {
	g := &generation{lateWithdrawals: make(chan struct{}, maxLateWithdrawals)}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	return g
}

// bind returns a context that Close cancels too.
func (g *generation) bind(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(g.ctx, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// err returns why a call has to stop, or nil. The caller's own reason comes first.
func (g *generation) err(ctx context.Context) error {
	if ctx.Err() == nil && g.ctx.Err() != nil {
		return ErrClosed
	}
	return ctx.Err()
}

// lockWork is a function that the client itself runs under a lock.
type lockWork struct {
	done       chan struct{} // closed when the function has returned
	unfinished UnlockOptions // for the release by Close, if the function does not return in time
	generation *generation   // of the call; only Lead sets it
}

// Close cancels the running calls of Lock, Lead, RunJob and Watch, which return ErrClosed, and releases all locks that
// are still held or borrowed. It cancels their contexts first, and gives the functions of Lead and RunJob up to the TTL
// to return, so that the next holder does not start beside them. It cannot wait for the work under other locks.
//
// Close also waits until cancelled calls are withdrawn from the cluster. A program that exits right after a cancelled
// Lock should call Close: otherwise the lock may still be granted, and stays closed until its TTL is over. The Client
// can be used again.
func (c *Client) Close() error {
	closed := c.generation.Swap(newGeneration())
	closed.cancel()
	closed.waits.Lock()
	held := c.renewer.locksToClose()
	closed.waits.Unlock()
	c.stopWork(held)
	errs := make([]error, len(held))
	var releases sync.WaitGroup
	for i, l := range held {
		releases.Go(func() { errs[i] = l.unlockAtClose() }) // concurrent calls share batches and connections
	}
	releases.Wait()
	c.cleanups.Wait()
	c.nodes.cancelProbes()
	c.probes.Wait()
	stopLookups(c.hostNames())
	c.lateKeepalives.cancelAll()
	c.closeIdleConnectionsTo(allNodes)
	c.transports.close()
	return errors.Join(errs...)
}

func (l *Lock) unlockAtClose() error {
	if l.work == nil {
		return l.Unlock()
	}
	return l.UnlockWith(context.Background(), l.work.unfinished)
}

// stopWork cancels the contexts of locks, and waits for the functions of Lead and RunJob. The wait is bounded, because
// one of them may be the caller.
func (c *Client) stopWork(locks []*Lock) {
	for _, l := range locks {
		l.cancel(nil)
	}
	began := c.clock()
	for _, l := range locks {
		if l.work == nil {
			continue
		}
		select {
		case <-l.work.done:
		case <-time.After(began + l.ttl - c.clock()):
		}
	}
}
