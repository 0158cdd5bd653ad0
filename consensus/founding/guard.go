package founding

import (
	"context"
	"sync/atomic"
	"time"

	"lockd/api"
	"lockd/consensus/storage"
)

const (
	// window is how long after founding a call can stop the node. Later, the cluster has users of its own, and a
	// forgotten node of an old cluster must not cost them their locks.
	window = 10 * time.Minute
	// maxRequestWait keeps a response within its time limit (R13), however long the node listens.
	maxRequestWait = 2 * time.Second
)

var errListening = &api.UnavailableError{
	RetryAfter: time.Second, Reason: "this node has created a cluster, and listens for members of an earlier one",
}

// StoppedError is the refusal of a node that has stopped. Only another node can serve the request.
type StoppedError struct{ error }

func (e StoppedError) Unwrap() error { return e.error }

// Guard decides whether a node may serve requests. The zero value admits all. Its methods may be called from any
// goroutine.
type Guard struct {
	store    storage.Store
	record   record // owned by Watch
	calls    chan *Call
	listened chan struct{}                        // closed when requests need not wait any longer
	refusal  atomic.Pointer[api.UnavailableError] // nil while the node may serve
}

// Load returns the guard of a node. It admits all requests unless Begin has found the store empty.
func Load(store storage.Store) (*Guard, error) {
	r, err := loadRecord(store)
	if err != nil {
		return nil, err
	}
	g := &Guard{store: store, record: r, calls: make(chan *Call, 1), listened: make(chan struct{})}
	g.refusal.Store(errListening)
	if r.StoppedBy != nil || r.ListenFor == 0 {
		g.publishVerdict()
	}
	return g, nil
}

// publishVerdict makes requests follow the record, and wakes those that wait.
func (g *Guard) publishVerdict() {
	var refusal *api.UnavailableError
	if call := g.record.StoppedBy; call != nil {
		refusal = &api.UnavailableError{RetryAfter: time.Second, Reason: call.advice()}
	}
	if g.refusal.Swap(refusal) == errListening {
		close(g.listened)
	}
}

// Refusal returns why the node does not serve requests now, or "".
func (g *Guard) Refusal() string {
	if refusal := g.refusal.Load(); refusal != nil {
		return refusal.Reason
	}
	return ""
}

// Admit waits while the node listens, and returns an error unless it may serve a request.
func (g *Guard) Admit(ctx context.Context) error {
	if g.refusal.Load() == errListening {
		select {
		case <-g.listened:
		case <-time.After(maxRequestWait):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	switch refusal := g.refusal.Load(); refusal {
	case nil:
		return nil
	case errListening:
		return refusal
	default:
		return StoppedError{refusal}
	}
}

// NoteCall passes a call to Watch without blocking. Callers retry, so one that is dropped comes again.
func (g *Guard) NoteCall(call *Call) {
	select {
	case g.calls <- call:
	default:
	}
}

// NoteLateFounding lets the time in which a call stops the node begin now, because the node has waited for a permission
// since Begin (R51). It must precede Watch.
func (g *Guard) NoteLateFounding() error {
	if g.record.FoundedAt.IsZero() {
		return nil
	}
	g.record.FoundedAt = time.Now()
	return storage.SaveRecord(g.store, recordKey, g.record)
}

// Watch returns when the node has stopped, when no call can stop it any more, or when ctx is cancelled. It runs once,
// from the moment at which the node knows its cluster and can thus recognize another one. isAlone reports whether the
// node is still the only member.
func (g *Guard) Watch(ctx context.Context, isAlone func() bool) (isStopped bool, err error) {
	if g.record.StoppedBy != nil {
		return true, nil
	}
	if g.record.ListenFor > 0 {
		if call := g.awaitCall(ctx, g.record.ListenFor, isAlone); call != nil {
			return true, g.stop(call)
		}
		if ctx.Err() != nil {
			return false, nil
		}
		g.record.ListenFor = 0 // a restart must not delay the renewals of holders
		if err := storage.SaveRecord(g.store, recordKey, g.record); err != nil {
			return false, err
		}
		g.publishVerdict()
	}
	// The age is negative if the clock was set back, which must not make an old cluster young.
	if age := time.Since(g.record.FoundedAt).Abs(); age < window {
		if call := g.awaitCall(ctx, window-age, isAlone); call != nil {
			return true, g.stop(call)
		}
	}
	return false, nil
}

// awaitCall returns the first call that arrives within limit while the node is alone, or nil.
func (g *Guard) awaitCall(ctx context.Context, limit time.Duration, isAlone func() bool) *Call {
	timeout := time.After(limit)
	for {
		select {
		case call := <-g.calls:
			if isAlone() {
				return call
			}
		case <-timeout:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}

// stop refuses requests before it writes the record, because the disk may be slow.
func (g *Guard) stop(call *Call) error {
	g.record.StoppedBy = call
	g.publishVerdict()
	return storage.SaveRecord(g.store, recordKey, g.record)
}
