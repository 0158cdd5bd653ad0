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
func (s *Server) deliverBatch(rc *requestContext, r *http.Request, ops batchOperations, isRepeatable bool) error {
	secrets, err := s.loadLeaseProofs(r.Context()) // the key may have changed meanwhile
	if err == nil {
		err = s.guard.LostAccess(r.Context(), &rc.caller)
	}
	if err != nil {
		s.withholdGrants(rc, r, ops, isRepeatable, err)
	}
	rc.countAcquires(ops)
	rc.writeBatchResults(ops, secrets)
	if isRepeatable {
		return rc.replyBuffered(http.StatusOK)
	}
	if err = rc.replyFlushed(); err != nil {
		s.releaseUndeliveredBatch(rc, r, ops, true)
	}
	return err
}

// withholdGrants replaces the grants of a batch with an error. The other results stand: refusing the whole request
// would deny its releases.
func (s *Server) withholdGrants(
	rc *requestContext, r *http.Request, ops batchOperations, isRepeatable bool, why error,
) {
	if isRepeatable {
		why = api.ErrOutcomeUnknown // the lane has recorded the grants, so no refusal would be final
	} else {
		s.releaseUndeliveredBatch(rc, r, ops, false) // the client is waiting for the error
	}
	for i := range ops {
		if ops[i].isGranted() {
			ops[i].err = why
		}
	}
}

// writeBatchResults writes the response. It needs secrets only for grants.
func (rc *requestContext) writeBatchResults(ops batchOperations, secrets *leaseProofs) {
	var unexpected error
	jw := rc.response.beginDocument()
	jw.beginArray("results")
	for i := range ops {
		op := &ops[i]
		jw.beginElement()
		if op.group != 0 {
			jw.writeUint64("group", op.group)
		}
		switch {
		case op.err != nil:
			err, p := op.err, problemFor(op.err)
			rc.closeIfCutOff(err)
			rc.server.countRefusal(&rc.caller.Caller, rc.clientAddress, rc.requestID, err, p)
			if count := rc.server.cfg.CountBatchFailure; count != nil {
				count(string(batchKindNames[op.kind]), p.code)
			}
			if p.statusCode == http.StatusInternalServerError {
				unexpected, err = err, errInternal
			}
			jw.writeString("code", p.code)
			jw.writeString("detail", errorDetail(err))
		case op.kind == batchAcquire:
			jw.writeLeaseSecret(secrets, lease.ID(op.outcome.Lease))
			jw.writeUint64("token", op.outcome.Token)
			jw.writeSlots(op.outcome.Slots, op.outcome.Resources)
			jw.writeMillisIfKnown("expires_in_ms", op.outcome.ExpiresInMs)
			if op.outcome.Repeated {
				jw.writeBool("repeated", true)
			}
		case op.outcome.GetToken() != 0:
			jw.writeUint64("token", op.outcome.Token)
		}
		jw.endObject()
	}
	jw.endArray()
	jw.endObject()
	if unexpected != nil {
		rc.logUnexpected(unexpected)
	}
}

// releaseUndeliveredBatch takes back the grants of a batch with another batch, so that a group without a leader does
// not delay the others. What that leaves in doubt, it takes back one by one, as releaseUndeliveredGrant describes.
func (s *Server) releaseUndeliveredBatch(rc *requestContext, r *http.Request, ops batchOperations, untilResponse bool) {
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
		s.releaseUndeliveredGrant(rc, r, &pendingGrant{
			result: &leasepb.Result{Lease: id}, isOneShot: true,
		}, untilResponse)
	}
}
