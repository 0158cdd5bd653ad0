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

// pendingGrant is a grant that has not been delivered to its client yet.
type pendingGrant struct {
	result      *leasepb.Result
	leaseSecret string
	// releaseIfUndelivered is set if the request had no Idempotency-Key. If the response is lost, such a client cannot
	// retry to learn of the grant, so the lock would stay held by nobody until its lease expires.
	releaseIfUndelivered bool
	clientWaited         bool // the request had a wait; a closed connection then means that the client has left
	isOneShot            bool // the request has created the lease
}

// acquireForClient acquires locks for an HTTP request, and waits for as long as its options allow. The caller must
// pass the result to deliverGrant.
func (s *Server) acquireForClient(
	rc *requestContext, r *http.Request, o *acquireOptions, locks []*leasepb.LockRequest,
) (*pendingGrant, error) {
	wait := time.Duration(o.Wait)
	r, err := rc.limitNewWaits(r, wait)
	if err != nil {
		return nil, err
	}
	cmd, err := s.buildAcquire(rc, r, o, locks)
	if err != nil {
		return nil, err
	}
	jobQuery, err := o.jobQuery(r)
	if err != nil {
		return nil, err
	}

	rc.waitsFor = rc.describeWait(r, locks[0], wait)
	ctx, done, err := s.waitContext(rc, r, wait, 0)
	if err != nil {
		return nil, err
	}
	defer done()
	if silence, needsProbes := maxClientSilence(cmd.GetAcquire(), rc.waitsFor.hasKey); needsProbes {
		defer s.guard.ProbeConnection(rc.clientContext, silence)()
	}
	result, err := s.executeAcquire(ctx, rc, r, cmd, wait)
	if rc.rateRefusal != nil && errors.Is(err, rc.rateRefusal) { // see limitNewWaits
		return nil, s.guard.NoteRefusal(err)
	}
	s.noteWaitOutcome(rc, wait, err)

	lostAccess := s.checkAccessAfterWait(ctx, rc, err)
	if err == nil {
		return s.prepareDelivery(rc, r, o, result, lostAccess)
	}
	if lostAccess != nil {
		return nil, lostAccess
	}
	if jobQuery != nil {
		return nil, rc.withVerdict(r.Context(), *jobQuery, locks, err)
	}
	return nil, err
}

// buildAcquire returns the command for an acquire by this request's caller.
func (s *Server) buildAcquire(
	rc *requestContext, r *http.Request, o *acquireOptions, locks []*leasepb.LockRequest,
) (*leasepb.Command, error) {
	secrets, err := s.loadLeaseProofs(r.Context())
	if err != nil {
		return nil, err
	}
	op, err := o.acquireCommand(secrets, locks)
	if err != nil {
		return nil, err
	}
	if op.OneShot != nil {
		op.OneShot.MadeBy = rc.caller.LeaseMaker()
	}
	cmd := &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: op}}
	if o.Wait > 0 {
		if cmd.HeldLeases, err = readHeldLeases(r); err != nil {
			return nil, err
		}
	}
	return cmd, nil
}

// describeWait returns what the waitRoom needs to recognize the overlapping requests of one wait (R47).
func (rc *requestContext) describeWait(r *http.Request, first *leasepb.LockRequest, wait time.Duration) waitRequest {
	w := waitRequest{target: waitTarget{namespace: first.Namespace, lock: first.Lock}}
	if keys := r.Header[idempotencyHeader]; len(keys) > 0 {
		w.id = waitID{caller: rc.caller.Name, key: keys[0]}
		w.hasKey = true
		w.mayOverlap = mayOverlap(wait)
	}
	return w
}

// executeAcquire blocks until the acquire is granted, refused or cancelled.
func (s *Server) executeAcquire(
	ctx context.Context, rc *requestContext, r *http.Request, cmd *leasepb.Command, wait time.Duration,
) (*leasepb.Result, error) {
	result, err := s.executeWithKey(ctx, rc, r, cmd)
	rc.hasWaited = wait > 0 && (err != nil || result.WaitedMs > 0)
	// The outcome of a keyed wait stays unknown when its client disconnects (R13). That is no failure of the cluster,
	// unless the response was already overdue.
	hasClientLeft := errors.Is(err, api.ErrOutcomeUnknown) && rc.clientContext.Err() != nil
	if hasClientLeft && wait > 0 && time.Since(rc.startedAt) < max(wait, minKeyedWait)+refusalAllowance {
		return nil, context.Canceled
	}
	return result, err
}

// refusalAllowance is how long after the end of a wait its response becomes overdue. A refusal is committed only after
// the wait, so a client whose own timeout equals its wait always leaves first, however healthy the cluster is.
const refusalAllowance = time.Second

// noteWaitOutcome counts a refusal for lack of room, or notifies the waitRoom that the client's next request is due.
func (s *Server) noteWaitOutcome(rc *requestContext, wait time.Duration, acquireErr error) {
	switch {
	case errors.Is(acquireErr, guard.ErrTooManyWaits):
		s.countFullWaitRoom()
	case rc.waitsFor.mayOverlap && hasTimedOut(acquireErr):
		s.waitRoom.expectSuccessor(rc.waitsFor.id, rc.body.Len(), wait)
	}
}

// checkAccessAfterWait returns the error for a caller that has lost access during its acquire, or else nil.
func (s *Server) checkAccessAfterWait(ctx context.Context, rc *requestContext, acquireErr error) error {
	lost := s.guard.LostAccess(ctx, &rc.caller)
	keepsGrant := acquireErr == nil && rc.waitsFor.hasKey // prepareDelivery releases a grant without a key
	mayHaveEffect := keepsGrant || errors.Is(acquireErr, api.ErrOutcomeUnknown)
	if mayHaveEffect && matchesType[*api.UnavailableError](lost) {
		return api.ErrOutcomeUnknown // a 503 would say that nothing was granted
	}
	return lost
}

// prepareDelivery adds the lease's secret to a grant. If lostAccess is not nil, or the node lacks the key for the
// secret, it withholds the grant and returns an error.
func (s *Server) prepareDelivery(
	rc *requestContext, r *http.Request, o *acquireOptions, result *leasepb.Result, lostAccess error,
) (*pendingGrant, error) {
	g := &pendingGrant{
		result:               result,
		releaseIfUndelivered: !rc.waitsFor.hasKey,
		clientWaited:         o.Wait > 0,
		isOneShot:            o.Lease == nil,
	}
	secrets, err := s.loadLeaseProofs(r.Context()) // the lease key may have been rotated during the wait
	if err != nil && !g.releaseIfUndelivered {
		err = api.ErrOutcomeUnknown // a 503 would say that nothing was granted
	}
	if withheld := cmp.Or(lostAccess, err); withheld != nil {
		if g.releaseIfUndelivered {
			s.releaseUndeliveredGrant(rc, r, g, false) // no retries, because the client is waiting for the error
		}
		return nil, withheld
	}
	g.leaseSecret = secrets.leaseSecret(lease.ID(result.Lease))
	if !lease.IsNewGrant(result) {
		rc.uncounted = 0 // the metrics count each grant once
	}
	return g, nil
}

func hasTimedOut(err error) bool {
	held, ok := errors.AsType[*lease.LockHeldError](err)
	return ok && !held.Cancelled
}

// executeWithKey executes a command under the request's Idempotency-Key, if it has one.
func (s *Server) executeWithKey(
	ctx context.Context, rc *requestContext, r *http.Request, cmd *leasepb.Command,
) (*leasepb.Result, error) {
	key, err := rc.idempotencyKey(r, func() []byte { return canonicalCommand(cmd) })
	if err != nil {
		return nil, err
	}
	cmd.Key = key
	cmd.AtUnixMs = rc.startedAt.UnixMilli()
	// The lease is marked after the command was hashed, because the hashes of stored keys do not cover the mark.
	rc.markJWTLease(cmp.Or(cmd.GetAcquire().GetOneShot(), cmd.GetCreateLease().GetNew()))
	return s.service.ExecuteCommand(ctx, cmd)
}

// waitContext returns the context of a request that may wait: connectedContext, or the
// request's own context if wait is 0. It extends the write deadline by the wait. The read
// deadline needs no extension, because net/http removes it at the end of the body.
func (s *Server) waitContext(
	rc *requestContext, r *http.Request, wait, grace time.Duration,
) (ctx context.Context, done func(), err error) {
	if wait == 0 {
		return r.Context(), func() {}, nil
	}
	// SetWriteDeadline fails only on a closed connection, which also cancels rc.clientContext.
	http.NewResponseController(rc.ResponseWriter).SetWriteDeadline(time.Now().Add(wait + guard.WriteTimeout))
	return s.connectedContext(rc, r, grace, false)
}

// minKeyedWait is how long a wait with an Idempotency-Key lasts at least. Clients such as nc close their side of
// the connection right after the request, and still read the response.
const minKeyedWait = time.Second

// connectedContext returns the context of a wait or a stream. It is cancelled when the server stops, when the caller
// loses access (see guard.LostAccess), or a grace period after the client has closed its side of the connection.
// connectedContext returns an error if the caller or the node has too many waiting requests.
func (s *Server) connectedContext(
	rc *requestContext, r *http.Request, grace time.Duration, isStream bool,
) (ctx context.Context, done func(), err error) {
	ctx, endWait, err := s.beginWait(r.Context(), rc)
	if err != nil {
		return nil, nil, err
	}
	ctx, cancelWithCause := context.WithCancelCause(ctx)
	cancel := func() { cancelWithCause(nil) }
	unhookDraining := context.AfterFunc(s.servingContext, cancel)
	earliestEnd := time.Now()
	if len(r.Header[idempotencyHeader]) > 0 {
		earliestEnd = earliestEnd.Add(minKeyedWait)
	}
	unhookClient := context.AfterFunc(rc.clientContext, func() {
		time.AfterFunc(max(grace, time.Until(earliestEnd)), cancel)
	})
	closeRequest := s.guard.Open(r.Context(), &rc.caller, isStream, cancelWithCause)
	return ctx, func() {
		unhookDraining()
		unhookClient()
		closeRequest()
		cancel()
		endWait()
	}, nil
}

// deliverGrant sends a grant; rc.response has its JSON. If that fails, or if a waiting
// client has disconnected, it releases a grant with releaseIfUndelivered (R13). Once the
// kernel has accepted the whole response, the grant stays: a connection that closes later
// may belong to a client that has read the response.
func (s *Server) deliverGrant(rc *requestContext, r *http.Request, g *pendingGrant) error {
	rc.Header()["Lockd-Lease"] = []string{g.leaseSecret}
	if !g.releaseIfUndelivered {
		return rc.replyBuffered(http.StatusOK)
	}
	var err error
	clientHasLeft := g.clientWaited && (rc.clientContext.Err() != nil || guard.ClientHasClosed(rc.clientContext))
	if clientHasLeft {
		err = context.Canceled
	} else {
		err = rc.replyFlushed()
	}
	if err != nil {
		// Nobody else has the secret of a one-shot lease, so only this node can release it: keep retrying.
		s.releaseUndeliveredGrant(rc, r, g, g.isOneShot)
	}
	return err
}

// replyFlushed sends the JSON object in rc.response, and returns an error unless the kernel has accepted all of it.
func (rc *requestContext) replyFlushed() error {
	// Without a length, Flush would switch to chunked encoding.
	rc.Header()["Content-Length"] = []string{strconv.Itoa(len(rc.response.buffer) + 1)}
	if err := rc.replyBuffered(http.StatusOK); err != nil {
		return err
	}
	return rc.flushResponse()
}

// undeliveredReleaseTimeout is the time limit for one try to release an undelivered grant, and
// undeliveredReleasePause the pause before the next. If the release fails, the lease still expires.
const (
	undeliveredReleaseTimeout = 5 * time.Second
	undeliveredReleasePause   = time.Second
)

// releaseUndeliveredGrant undoes a grant that was not delivered. It revokes a one-shot lease; under any other lease, it
// releases only the locks that this request was granted. With untilResponse, it retries until a leader responds or the
// server stops.
//
// A plain release would not do. It leaves a minimum hold, and the job's other hosts would be told that it is done.
func (s *Server) releaseUndeliveredGrant(rc *requestContext, r *http.Request, g *pendingGrant, untilResponse bool) {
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
		s.cfg.Logger.Warn().Err(err).Str("request_id", rc.requestID).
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
