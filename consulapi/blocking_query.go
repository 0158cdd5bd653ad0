package consulapi

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"lockd/api"
	"lockd/lease/leasepb"
)

// The waits of a blocking query are those of Consul.
const (
	defaultQueryWait = 5 * time.Minute
	maxQueryWait     = 10 * time.Minute
)

// parseBlockingQuery reads index and wait. A wait without an index has no effect.
func parseBlockingQuery(q url.Values, read *api.LockRead) error {
	if q.Get("index") == "" || q.Get("index") == "0" {
		return nil
	}
	index, err := strconv.ParseUint(q.Get("index"), 10, 64)
	if err != nil {
		return refuseRequest("Invalid index: it must be the X-Consul-Index of an earlier response")
	}
	wait, err := time.ParseDuration(cmp.Or(q.Get("wait"), "0"))
	if err != nil || wait < 0 {
		return refuseRequest("Invalid wait time: it must be a duration such as 10s")
	}
	read.AfterIndex, read.Wait = index-1, min(cmp.Or(wait, defaultQueryWait), maxQueryWait)
	return nil
}

// answerTimeout is the time for writing the response of a blocking query.
const answerTimeout = 30 * time.Second

// readLock reads a lock. A blocking query ends early when the server stops, with the state of that moment: an error
// would make the Lock of Consul's Go client give up its lock.
func (s *Server) readLock(w http.ResponseWriter, r *http.Request, read api.LockRead) (*leasepb.LockView, error) {
	if read.Wait == 0 {
		view, _, err := s.service.ReadLock(r.Context(), read)
		return view, err
	}
	// SetWriteDeadline fails only on a closed connection, which also ends r.Context().
	http.NewResponseController(w).SetWriteDeadline(time.Now().Add(read.Wait + answerTimeout))
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(s.servingContext, cancel)()
	view, err := s.watchLock(ctx, read)
	if ctx.Err() != nil && r.Context().Err() == nil {
		read.AfterIndex, read.Wait = 0, 0
		view, _, err = s.service.ReadLock(r.Context(), read)
	}
	return view, err
}

const (
	// probeInterval is the time between two probes of a blocking query.
	probeInterval = time.Second
	// maxUnconfirmed is how long a blocking query stays open after the start of its last
	// successful probe. It outlasts an election. It is less than half of minSessionTTL, the
	// least time that is left to a session whose client renews it on schedule, even if the
	// session's lease lasts for only one TTL.
	maxUnconfirmed = 4 * time.Second
)

var errUnconfirmed = &api.UnavailableError{
	RetryAfter: time.Second,
	Reason:     fmt.Sprintf("no leader has confirmed the state of the key for %v", maxUnconfirmed),
}

// readResult is the outcome of one call of Service.ReadLock.
type readResult struct {
	startedAt time.Time
	view      *leasepb.LockView
	err       error
}

// watchLock runs a blocking read, and fails if it cannot confirm that the lock is unchanged.
//
// The Lock of Consul's Go client ignores failed renewals, and believes that it holds its lock for as long as its
// blocking query is open. A blocking read alone does not justify that belief: it is just as silent if this node is cut
// off, or if it waits at a leader that the others have replaced. So watchLock also probes the lock with linearizable
// reads, which need a leader with a quorum. A session has its home in the namespace of the keys, so that leader is also
// the one that renews and expires the session.
//
// Probes overlap. One that was sent to an unreachable leader must not delay the next, which
// may find the new leader, and one that is merely slow must still count.
func (s *Server) watchLock(ctx context.Context, read api.LockRead) (*leasepb.LockView, error) {
	var readers sync.WaitGroup
	defer readers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	startRead := func(read api.LockRead, results chan<- readResult) {
		readers.Go(func() {
			result := readResult{startedAt: time.Now()}
			result.view, _, result.err = s.service.ReadLock(ctx, read)
			select {
			case results <- result:
			case <-ctx.Done():
			}
		})
	}

	completed, probed := make(chan readResult), make(chan readResult)
	startRead(read, completed)
	ticker := time.NewTicker(probeInterval)
	defer ticker.Stop()
	confirmedAt := time.Now()
	for {
		select {
		case result := <-completed:
			return result.view, result.err
		case <-ticker.C:
			startRead(api.LockRead{Namespace: read.Namespace, Lock: read.Lock, IsUrgent: true}, probed)
		case probe := <-probed:
			switch {
			case probe.err != nil && isTemporary(probe.err):
				// A later probe may succeed in time.
			case probe.err != nil, probe.view.Index > read.AfterIndex:
				return probe.view, probe.err
			case probe.startedAt.After(confirmedAt):
				confirmedAt = probe.startedAt
			}
		case <-time.After(time.Until(confirmedAt.Add(maxUnconfirmed))):
			return nil, errUnconfirmed
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
