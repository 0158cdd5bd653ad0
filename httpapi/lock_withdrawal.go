package httpapi

import (
	"context"
	"errors"
	"net/http"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// cancelParam turns an acquire into its withdrawal (R30). It is a query parameter because a node refuses an
// unknown one, whereas it would ignore a misspelt header and acquire the lock.
const cancelParam = "cancel"

var errWithdrawalWithoutKey = invalidField(idempotencyHeader, "is needed with cancel=true: send the key of the acquire")

// isWithdrawal reports whether an acquire has cancelParam. withdrawAcquire checks its value.
func isWithdrawal(r *http.Request) bool {
	return r.URL.RawQuery != "" && r.URL.Query().Has(cancelParam)
}

// withdrawAcquire withdraws the acquire that has the same key and body as the request. It does not count as a waiting
// request, so that a caller who has reached that quota can still withdraw.
func (s *Server) withdrawAcquire(
	rc *requestContext, r *http.Request, options *acquireOptions, locks []*leasepb.LockRequest,
) error {
	rc.uncounted = 0
	query := queryOf(r)
	if query.isTrue(cancelParam); query.err != nil {
		return query.err
	}
	secrets, err := s.loadLeaseProofs(r.Context())
	if err != nil {
		return err
	}
	op, err := options.acquireCommand(secrets, locks)
	if err != nil {
		return err
	}
	if op.OneShot != nil {
		op.OneShot.MadeBy = rc.caller.LeaseMaker()
	}
	// The key must have the hashes of the acquire, so neither the parameter nor the withdrawal may be part of them.
	r.URL.RawQuery = ""
	cmd := &leasepb.Command{AtUnixMs: rc.startedAt.UnixMilli(), Op: &leasepb.Command_Acquire{Acquire: op}}
	if cmd.Key, err = rc.idempotencyKey(r, func() []byte { return canonicalCommand(cmd) }); err != nil {
		return err
	}
	if cmd.Key == nil {
		return errWithdrawalWithoutKey
	}
	lease.MakeWithdrawal(op)
	if err := rc.executeWithdrawal(r, cmd); err != nil {
		return err
	}
	rc.WriteHeader(http.StatusNoContent)
	return nil
}

// withdraw executes a withdrawal, and returns nil if its key can no longer be granted.
func (s *Server) withdraw(ctx context.Context, cmd *leasepb.Command) error {
	switch _, err := s.service.ExecuteCommand(ctx, cmd); {
	case err == nil:
		return errors.New("a withdrawal was applied as an acquire")
	case errors.Is(err, lease.ErrWithdrawn), errors.Is(err, lease.ErrLeaseNotFound): // an ended lease holds nothing
		return nil
	case matchesType[*lease.LockHeldError](err): // a transaction of the lease has reserved a lock of the grant
		return lease.ErrReserved
	default:
		return err
	}
}
