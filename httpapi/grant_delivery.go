package httpapi

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// pendingGrant is a grant that its client does not know yet.
type pendingGrant struct {
	result      *leasepb.Result
	leaseSecret string
	// releaseIfUndelivered is set if the request had no Idempotency-Key. If the response
	// is lost, such a client cannot repeat the request to learn of the grant.
	releaseIfUndelivered bool
	clientWaited         bool // the request had a wait; a closed connection then means that the client has left
	isOneShot            bool
}

// acquireForClient acquires locks on the terms of a request, and waits as long as they say.
func (s *Server) acquireForClient(x *requestContext, r *http.Request, t *acquireOptions, locks []*leasepb.LockRequest) (*pendingGrant, error) {
	r, err := x.limitNewWaits(r, time.Duration(t.Wait))
	if err != nil {
		return nil, err
	}
	secrets, err := s.loadLeaseProofs(r.Context())
	if err != nil {
		return nil, err
	}
	op, err := t.acquireCommand(secrets, locks)
	if err != nil {
		return nil, err
	}
	if op.OneShot != nil {
		op.OneShot.MadeBy = x.caller.LeaseMaker()
	}
	cmd := &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: op}}
	if t.Wait > 0 {
		if cmd.HeldLeases, err = readHeldLeases(r); err != nil {
			return nil, err
		}
	}
	jobQuery, err := t.jobQuery(r)
	if err != nil {
		return nil, err
	}
	oneShot := op.OneShot != nil
	hasKey := len(r.Header[idempotencyHeader]) > 0
	x.waitsFor = waitRequest{
		target:     waitTarget{namespace: locks[0].Namespace, lock: locks[0].Lock},
		hasKey:     hasKey,
		mayOverlap: hasKey && mayOverlap(time.Duration(t.Wait)),
	}
	if hasKey {
		x.waitsFor.id = waitID{caller: x.caller.Name, key: r.Header[idempotencyHeader][0]}
	}
	ctx, done, err := s.waitContext(x, r, time.Duration(t.Wait), 0)
	if err != nil {
		return nil, err
	}
	defer done()
	if silence, needsProbes := maxClientSilence(op, hasKey); needsProbes {
		defer s.guard.ProbeConnection(x.clientContext, silence)()
	}
	granted, err := s.executeWithKey(ctx, x, r, cmd)
	x.hasWaited = t.Wait > 0 && (err != nil || granted.WaitedMs > 0)
	// The outcome of a keyed wait stays open when its client leaves (R13). That is no failure of the cluster, unless the
	// response was already overdue.
	if errors.Is(err, api.ErrOutcomeUnknown) && x.clientContext.Err() != nil {
		if time.Since(x.startedAt) < time.Duration(t.Wait) {
			err = context.Canceled
		}
	}
	switch {
	case x.rateRefusal != nil && errors.Is(err, x.rateRefusal):
		return nil, s.guard.NoteRefusal(err)
	case errors.Is(err, guard.ErrTooManyWaits):
		s.countFullWaitRoom()
	case x.waitsFor.mayOverlap && hasTimedOut(err):
		s.waitRoom.expectSuccessor(x.waitsFor.id, x.body.Len(), time.Duration(t.Wait))
	}
	lost := s.guard.LostAccess(ctx, &x.caller)
	mayHaveEffect := err == nil && hasKey || errors.Is(err, api.ErrOutcomeUnknown)
	if mayHaveEffect && matchesType[*api.UnavailableError](lost) {
		lost = api.ErrOutcomeUnknown // a 503 would say that nothing was granted
	}
	if err != nil && lost == nil && jobQuery != nil {
		return nil, x.withVerdict(r.Context(), *jobQuery, locks, err)
	}
	if err != nil {
		return nil, cmp.Or(lost, err)
	}
	if secrets, err = s.loadLeaseProofs(r.Context()); err != nil { // the key may have changed during the wait
		return nil, err
	}
	g := &pendingGrant{result: granted, leaseSecret: secrets.leaseSecret(lease.ID(granted.Lease)), releaseIfUndelivered: !hasKey, clientWaited: t.Wait > 0, isOneShot: oneShot}
	if lost != nil {
		if g.releaseIfUndelivered {
			s.releaseUndeliveredGrant(x, r, g, false) // the client is waiting for the error
		}
		return nil, lost
	}
	if !lease.IsNewGrant(granted) {
		x.uncounted = 0
	}
	return g, nil
}

func hasTimedOut(err error) bool {
	held, ok := errors.AsType[*lease.LockHeldError](err)
	return ok && !held.Cancelled
}

func (s *Server) executeWithKey(ctx context.Context, x *requestContext, r *http.Request, cmd *leasepb.Command) (*leasepb.Result, error) {
	key, err := x.idempotencyKey(r, func() []byte { return canonicalCommand(cmd) })
	if err != nil {
		return nil, err
	}
	cmd.Key, cmd.AtUnixMs = key, x.startedAt.UnixMilli()
	// Only now, because the hashes of stored keys do not cover the mark.
	x.markJWTLease(cmp.Or(cmd.GetAcquire().GetOneShot(), cmd.GetCreateLease().GetNew()))
	return s.service.ExecuteCommand(ctx, cmd)
}

// waitContext returns the context of a request that may wait: connectedContext, or the
// request's own context if wait is 0. It extends the write deadline by the wait. The read
// deadline needs no extension, because net/http removes it at the end of the body.
func (s *Server) waitContext(x *requestContext, r *http.Request, wait, grace time.Duration) (ctx context.Context, done func(), err error) {
	if wait == 0 {
		return r.Context(), func() {}, nil
	}
	// SetWriteDeadline fails only on a closed connection, which also ends
	// x.clientContext.
	http.NewResponseController(x.ResponseWriter).SetWriteDeadline(time.Now().Add(wait + guard.WriteTimeout))
	return s.connectedContext(x, r, grace, false)
}

// minKeyedWait is how long a wait with an Idempotency-Key lasts at least. Clients such as nc close their side of
// the connection right after the request, and still read the response.
const minKeyedWait = time.Second

// connectedContext returns a context that ends when the server stops, or a grace period
// after the client closed its side of the connection, or when its caller loses the right to
// the request: see guard.LostAccess. It returns an error if too many requests of the caller wait.
func (s *Server) connectedContext(x *requestContext, r *http.Request, grace time.Duration, isStream bool) (ctx context.Context, done func(), err error) {
	ctx, endWait, err := s.beginWait(r.Context(), x)
	if err != nil {
		return nil, nil, err
	}
	ctx, end := context.WithCancelCause(ctx)
	cancel := func() { end(nil) }
	unhookDraining := context.AfterFunc(s.servingContext, cancel)
	earliestEnd := time.Now()
	if len(r.Header[idempotencyHeader]) > 0 {
		earliestEnd = earliestEnd.Add(minKeyedWait)
	}
	unhookClient := context.AfterFunc(x.clientContext, func() {
		time.AfterFunc(max(grace, time.Until(earliestEnd)), cancel)
	})
	closeRequest := s.guard.Open(r.Context(), &x.caller, isStream, end)
	return ctx, func() { unhookDraining(); unhookClient(); closeRequest(); cancel(); endWait() }, nil
}

// deliverGrant sends a grant; x.response has its JSON. If that fails, or if a waiting
// client has disconnected, it releases a grant with releaseIfUndelivered (R13). Once the
// kernel has accepted the whole response, the grant stays: a connection that closes later
// may belong to a client that has read the response.
func (s *Server) deliverGrant(x *requestContext, r *http.Request, g *pendingGrant) error {
	h := x.Header()
	h["Lockd-Lease"] = []string{g.leaseSecret}
	if !g.releaseIfUndelivered {
		return x.replyBuffered(http.StatusOK)
	}
	var err error
	if g.clientWaited && (x.clientContext.Err() != nil || guard.ClientHasClosed(x.clientContext)) {
		err = context.Canceled
	}
	if err == nil {
		err = x.replyFlushed()
	}
	if err != nil {
		// Nobody else has the secret of a one-shot lease.
		s.releaseUndeliveredGrant(x, r, g, g.isOneShot)
	}
	return err
}

// replyFlushed sends the JSON object in x.response, and returns an error unless the kernel has accepted all of it.
func (x *requestContext) replyFlushed() error {
	// Without a length, Flush would switch to chunked encoding.
	x.Header()["Content-Length"] = []string{strconv.Itoa(len(x.response.buffer) + 1)}
	if err := x.replyBuffered(http.StatusOK); err != nil {
		return err
	}
	return x.flushResponse()
}

// undeliveredReleaseTimeout is the time limit for one try to release an undelivered grant, and
// undeliveredReleasePause the pause before the next. If the release fails, the lease still expires.
const (
	undeliveredReleaseTimeout = 5 * time.Second
	undeliveredReleasePause   = time.Second
)

// releaseUndeliveredGrant takes back a grant that was not delivered. It ends a one-shot
// lease; under any other lease, it cancels only the locks that this request was granted.
// With untilResponse, it retries until a leader responds or the server stops.
func (s *Server) releaseUndeliveredGrant(x *requestContext, r *http.Request, g *pendingGrant, untilResponse bool) {
	for {
		err := s.undoGrant(context.WithoutCancel(r.Context()), g)
		if err == nil {
			return
		}
		if untilResponse && lacksResponse(err) {
			select {
			case <-time.After(undeliveredReleasePause):
				continue
			case <-s.servingContext.Done():
			}
		}
		s.cfg.Logger.Warn().Err(err).Str("request_id", x.requestID).
			Stringer("lease_id", lease.IDFromBytes(g.result.Lease)).
			Msg("the release of an undelivered grant failed: the lock is held until its lease expires")
		return
	}
}

func (s *Server) undoGrant(ctx context.Context, g *pendingGrant) error {
	ctx, cancel := context.WithTimeout(ctx, undeliveredReleaseTimeout)
	defer cancel()
	var failures []error
	for _, cmd := range lease.UndoGrant(g.result, g.isOneShot, time.Now().UnixMilli()) {
		// A lease that has ended holds no locks.
		if _, err := s.service.ExecuteCommand(ctx, cmd); !errors.Is(err, lease.ErrLeaseNotFound) {
			failures = append(failures, err)
		}
	}
	return errors.Join(failures...)
}

// lacksResponse reports whether a command has failed because no leader responded.
func lacksResponse(err error) bool {
	status := problemFor(err).statusCode
	return status == http.StatusServiceUnavailable || status == http.StatusGatewayTimeout
}
