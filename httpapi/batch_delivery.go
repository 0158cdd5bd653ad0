package httpapi

import (
	"context"
	"errors"
	"net/http"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// deliverBatch sends the results. If that fails, it takes the grants back (R13), unless the client can repeat the
// batch to learn of them.
func (s *Server) deliverBatch(x *requestContext, r *http.Request, ops batchOperations, isRepeatable bool) error {
	secrets, err := s.loadLeaseProofs(r.Context()) // the key may have changed meanwhile
	if err == nil {
		err = s.guard.LostAccess(r.Context(), &x.caller)
	}
	if err != nil {
		s.withholdGrants(x, r, ops, isRepeatable, err)
	}
	x.countAcquires(ops)
	x.writeBatchResults(ops, secrets)
	if isRepeatable {
		return x.replyBuffered(http.StatusOK)
	}
	if err = x.replyFlushed(); err != nil {
		s.releaseUndeliveredBatch(x, r, ops, true)
	}
	return err
}

// withholdGrants replaces the grants of a batch with an error. The other results stand: refusing the whole request
// would deny its releases.
func (s *Server) withholdGrants(x *requestContext, r *http.Request, ops batchOperations, isRepeatable bool, why error) {
	if isRepeatable {
		why = api.ErrOutcomeUnknown // the lane has recorded the grants, so no refusal would be final
	} else {
		s.releaseUndeliveredBatch(x, r, ops, false) // the client is waiting for the error
	}
	for i := range ops {
		if ops[i].isGranted() {
			ops[i].err = why
		}
	}
}

// writeBatchResults writes the response. It needs secrets only for grants.
func (x *requestContext) writeBatchResults(ops batchOperations, secrets *leaseProofs) {
	var unexpected error
	a := x.response.beginDocument()
	a.beginArray("results")
	for i := range ops {
		op := &ops[i]
		a.beginElement()
		if op.group != 0 {
			a.writeUint64("group", op.group)
		}
		switch {
		case op.err != nil:
			err, p := op.err, problemFor(op.err)
			x.closeIfCutOff(err)
			x.server.countRefusal(&x.caller.Caller, x.clientAddress, x.requestID, err, p)
			if count := x.server.cfg.CountBatchFailure; count != nil {
				count(string(batchKindNames[op.kind]), p.code)
			}
			if p.statusCode == http.StatusInternalServerError {
				unexpected, err = err, errInternal
			}
			a.writeString("code", p.code)
			a.writeString("detail", errorDetail(err))
		case op.kind == batchAcquire:
			a.writeLeaseSecret(secrets, lease.ID(op.outcome.Lease))
			a.writeUint64("token", op.outcome.Token)
			a.writeSlots(op.outcome.Slots, op.outcome.Resources)
			a.writeMillisIfKnown("expires_in_ms", op.outcome.ExpiresInMs)
			if op.outcome.Repeated {
				a.writeBool("repeated", true)
			}
		case op.outcome.GetToken() != 0:
			a.writeUint64("token", op.outcome.Token)
		}
		a.endObject()
	}
	a.endArray()
	a.endObject()
	if unexpected != nil {
		x.logUnexpected(unexpected)
	}
}

// releaseUndeliveredBatch takes back the grants of a batch with another batch, so that a group without a leader does
// not delay the others. What that leaves in doubt, it takes back one by one, as releaseUndeliveredGrant describes.
func (s *Server) releaseUndeliveredBatch(x *requestContext, r *http.Request, ops batchOperations, untilResponse bool) {
	var leases [][]byte
	undo := new(leasepb.Batch)
	for i := range ops {
		if op := &ops[i]; op.isGranted() {
			undo.Operations = append(undo.Operations, &leasepb.BatchOperation{
				Position: uint32(len(leases)), IsRelease: true, Namespace: string(op.Namespace), Lock: string(op.Lock),
				Lease: op.outcome.Lease, Token: op.outcome.Token,
			})
			leases = append(leases, op.outcome.Lease)
		}
	}
	if len(leases) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), undeliveredReleaseTimeout)
	defer cancel()
	results, err := s.service.ExecuteBatch(ctx, batchCommand(undo, time.Now().UnixMilli()))
	for i, id := range leases {
		if err == nil && (results[i].Err == nil || errors.Is(results[i].Err, lease.ErrLeaseNotFound)) {
			continue
		}
		s.releaseUndeliveredGrant(x, r, &pendingGrant{result: &leasepb.Result{Lease: id}, isOneShot: true}, untilResponse)
	}
}
