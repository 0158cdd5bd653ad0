package httpapi

import (
	"fmt"
	"net/http"

	"lockd/api"
	"lockd/internal/access"
	"lockd/lease"
	"lockd/lease/leasepb"
)

const batchPath = "/v1/batch"

var errBatchRate = fmt.Errorf("%w: the caller has sent too many requests per second to a node, "+
	"and each acquire counts as one; wait a moment, and send it in a new batch", lease.ErrQuotaExceeded)

// errHeldInBatch replaces the advice of the other routes to wait longer, which a batch cannot.
var errHeldInBatch = lease.ResultError(&leasepb.Result{
	Code:   leasepb.Code_LOCK_HELD,
	Detail: "it has a holder, a queue or a lock-delay; try a new batch later, or wait with a single acquire",
})

// errHeldBefore explains a replayed refusal, whose detail the lane has not recorded.
var errHeldBefore = lease.ResultError(&leasepb.Result{
	Code: leasepb.Code_LOCK_HELD, Detail: "it was not free when this batch first arrived; try again in a new batch",
})

// executeBatch returns an error only if it has carried out no operation, or if the response cannot be sent.
func (s *Server) executeBatch(rc *requestContext, r *http.Request, req *batchRequest) error {
	if err := req.checkAndFillDefaults(); err != nil {
		return err
	}
	rc.uncounted = req.Operations.acquireCount()
	batch, err := rc.newBatch(r, req)
	if err != nil {
		return err
	}
	if _, isFrame := rc.ResponseWriter.(*frameResponse); isFrame && batch.Lane == nil {
		return errFrameWithoutLane
	}
	secrets, err := s.loadLeaseProofs(r.Context())
	if err != nil {
		return err
	}
	batch.NewLease = &leasepb.NewLease{
		Owner: string(req.Owner), TtlMs: roundUpToMillis(req.TTL), Metadata: req.Metadata,
		MadeBy: rc.caller.LeaseMaker(),
	}
	rc.markJWTLease(batch.NewLease)
	rc.bySecret.restrictBatch(req.Operations)
	batch.Operations = rc.authorizeOperations(req.Operations, secrets)
	if err := rc.admitBatch(batch.Operations); err != nil {
		return err
	}
	if err := rc.locateNamespaces(r.Context(), req.Operations); err != nil {
		return err
	}
	isRepeatable := batch.Lane != nil
	if sent := len(batch.Operations); sent > 0 {
		results, err := s.service.ExecuteBatch(r.Context(), batchCommand(batch, rc.startedAt.UnixMilli()))
		if err != nil {
			return err
		}
		if len(results) != sent {
			return fmt.Errorf("a batch of %d operations has %d results", sent, len(results))
		}
		rc.takeResults(req.Operations, results)
	}
	return s.deliverBatch(rc, r, req.Operations, isRepeatable)
}

func batchCommand(batch *leasepb.Batch, atUnixMillis int64) *leasepb.Command {
	return &leasepb.Command{AtUnixMs: atUnixMillis, Op: &leasepb.Command_Batch{Batch: batch}}
}

// authorizeOperations returns the operations for the log. Those that lack an access rule or a valid secret are among
// them, with a NodeRefusal: another node may accept a copy of the batch, so only the group can make a refusal final.
func (rc *requestContext) authorizeOperations(ops batchOperations, secrets *leaseProofs) []*leasepb.BatchOperation {
	messages, ids := make([]leasepb.BatchOperation, len(ops)), make([]lease.ID, len(ops))
	sent := make([]*leasepb.BatchOperation, 0, len(ops))
	for i := range ops {
		op, m := &ops[i], &messages[i]
		if !op.needsGroup() {
			continue
		}
		m.Position, m.Namespace, m.Lock = uint32(i), string(op.Namespace), string(op.Lock)
		if op.kind == batchAcquire {
			m.Mode, m.Permits, m.Limit = leasepb.Mode(op.Mode), int64(op.Permits), int64(op.Limit)
			m.Slots, m.Pool = op.Slots, op.Pool
			op.isForbidden = rc.caller.Authorize(access.Lock, m.Namespace, m.Lock) != nil
			if op.isForbidden {
				m.NodeRefusal = leasepb.NodeRefusal_NODE_REFUSAL_FORBIDDEN
			}
			sent = append(sent, m)
			continue
		}
		m.IsRelease, m.Token, m.LockDelayMs = true, uint64(op.token), roundUpToMillis(op.lockDelay)
		m.EndsHold = op.hasLockDelay
		switch id, err := secrets.verifySecret(string(op.secret)); err {
		case nil:
			ids[i] = id
			m.Lease = ids[i][:]
		case errNoSuchLease, errOnlyLeaseID:
			m.NodeRefusal = leasepb.NodeRefusal_NODE_REFUSAL_SECRET
		default: // this node cannot judge the secret yet, which must not become final
			op.err = err
			continue
		}
		sent = append(sent, m)
	}
	return sent
}

// admitBatch counts operations against the caller's rate, and refuses the acquires beyond it. A release with a valid
// secret is free, and admits its batch. Without one, a caller who may lock nothing or has no rate left is refused
// here, because recorded refusals would let it fill the log and the table of lanes.
func (rc *requestContext) admitBatch(ops []*leasepb.BatchOperation) error {
	isFree := func(op *leasepb.BatchOperation) bool { return op.IsRelease && op.Lease != nil }
	counted := 0
	for _, op := range ops {
		if !isFree(op) {
			counted++
		}
	}
	if counted == 0 {
		return nil
	}
	hasRelease := counted < len(ops)
	if !hasRelease {
		if err := rc.caller.AuthorizeSome(access.Lock, ""); err != nil {
			return err
		}
	}
	allowed, err := rc.server.guard.CountRequests(&rc.caller.Caller, counted)
	if err == nil || allowed == 0 && !hasRelease {
		return err
	}
	for _, op := range ops {
		switch {
		case isFree(op):
		case allowed > 0:
			allowed--
		case op.NodeRefusal == leasepb.NodeRefusal_NODE_REFUSAL_NONE:
			op.NodeRefusal = leasepb.NodeRefusal_NODE_REFUSAL_RATE
		}
	}
	return nil
}

// takeResults gives the results to the operations that were sent. If one group has them all, the response names its
// leader.
func (rc *requestContext) takeResults(ops batchOperations, results []lease.BatchResult) {
	firstGroup, isOneGroup := results[0].Group, true
	for i := range ops {
		op := &ops[i]
		if !op.needsGroup() {
			continue
		}
		op.group, op.outcome, op.err = results[0].Group, results[0].Outcome, results[0].Err
		results = results[1:]
		if op.outcome.GetCode() == leasepb.Code_LOCK_HELD {
			op.err = errHeldInBatch
			if op.outcome.Repeated {
				op.err = errHeldBefore
			}
		}
		if op.isForbidden && op.isGranted() {
			// An earlier send was granted, so a refusal would not be final. But the secret needs the rule.
			op.err = api.ErrOutcomeUnknown
		}
		// The refusal may be that of an earlier send, at another node.
		switch op.outcome.GetNodeRefusal() {
		case leasepb.NodeRefusal_NODE_REFUSAL_FORBIDDEN:
			need := access.Need{Verb: access.Lock, Namespace: string(op.Namespace), LockName: string(op.Lock)}
			op.err = rc.caller.Refuse(need)
		case leasepb.NodeRefusal_NODE_REFUSAL_RATE:
			op.err = errBatchRate
		case leasepb.NodeRefusal_NODE_REFUSAL_SECRET:
			op.err = invalidSecretError(string(op.secret))
		}
		rc.namespace, isOneGroup = string(op.Namespace), isOneGroup && op.group == firstGroup
	}
	if !isOneGroup {
		rc.namespace = ""
	}
}
