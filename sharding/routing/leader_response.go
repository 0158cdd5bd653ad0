package routing

import (
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// A send to a leader can end in many ways: with a result, a refusal, a broken connection, or no response at all. To
// report "not done" for a send that was applied could leave a lock with a holder that does not know it. So this file
// sorts the endings by what they prove (R20), and an error that it does not know proves nothing.

// responseKind is what a response proves about the send to which it belongs. It selects the row of retryTable.
type responseKind uint8

const (
	// result: the leader has carried out or refused the request.
	result responseKind = iota
	// ambiguous: a result that leaves open whether an earlier send had an effect.
	ambiguous
	// replayed: a remembered result, with grants that another group may have released since.
	replayed
	// unconfirmed: a result for a remote lease, which its home has not confirmed yet.
	unconfirmed
	// leaseEnded: the home does not confirm a grant, because the lease has ended.
	leaseEnded
	// registered: the home has listed the namespace.
	registered
	// rejected: a query has failed for a reason that a retry would not change.
	rejected

	// The following kinds prove that this send had no effect.

	// notApplied: the replica is not the leader, is not ready or cannot be reached.
	notApplied
	// unsupported: the leader cannot decode the request, probably because it runs an earlier version.
	unsupported
	// overloaded: a queue on the way was full.
	overloaded
	// wrongGroup: the namespace is moving or has moved.
	wrongGroup
	// spansGroups: a move has separated the namespaces of the command.
	spansGroups
	// unblocked: a transaction blocked the request, and may have ended.
	unblocked
	// blocked: transactions have blocked the request for too long.
	blocked
	// needsRegistration: the group of the locks does not know the lease.
	needsRegistration
	// needsTransaction: only the home of the lease can decide the acquire.
	needsTransaction

	// After the following kinds, this send may have had an effect.

	// lost: the connection or the leadership ended before the outcome was known.
	lost
	// movedInQueue: the request was queued, and has moved with its namespace.
	movedInQueue
	// unexpected: the message has the wrong type.
	unexpected

	// The following kinds take the place of a response that will not come.

	// abandoned: the deadline has passed, the client has left or the node is stopping, and no call is open.
	abandoned
	// interrupted: the same with an open call, which may still take effect.
	interrupted
	// waitOver: a blocking query has reached the end of its wait.
	waitOver

	responseKinds // their number
)

// response is the outcome of one send.
type response struct {
	kind    responseKind
	from    Target
	message proto.Message
	// err is the reason of a failure, in the form in which a client gets it.
	err error
	// hasClientLeft is the reason why a request is abandoned or interrupted, as opposed to a deadline or a shutdown.
	hasClientLeft bool
}

// rejections are the errors of kind rejected.
var rejections = []error{lease.ErrLeaseNotFound, ErrSnapshotInterrupted, ErrBackupBusy, errAnswerTooLarge}

// newResponse classifies a response as far as that is the same for all jobs. An unknown error counts as lost.
func newResponse(from Target, message proto.Message, err error) response {
	r := response{from: from, message: message, err: err}
	applied, _ := message.(*leasepb.Result)
	switch {
	case err == nil && applied.GetCode() == leasepb.Code_WRONG_GROUP:
		return r.as(wrongGroup, lease.ErrWrongGroup)
	case err == nil:
		r.kind = result
	case errors.Is(err, lease.ErrWrongGroup):
		r.kind = wrongGroup
	case errors.Is(err, ErrNamespaceMoving):
		r.kind = movedInQueue
	case isSettled(err):
		r.kind = unblocked
	case errors.Is(err, ErrReserved):
		r.kind = blocked
	case IsOverloaded(err):
		return r.as(overloaded, ErrOverloaded)
	case errors.Is(err, ErrMalformed):
		return r.as(unsupported, errOldLeader)
	case slices.ContainsFunc(rejections, func(rejection error) bool { return errors.Is(err, rejection) }):
		r.kind = rejected
	case maybeDone(err):
		r.kind = lost
	default:
		r.kind = notApplied
	}
	return r
}

// as returns the response with another classification.
func (r response) as(kind responseKind, err error) response {
	r.kind, r.err = kind, err
	return r
}

// isAbandonment reports whether the request has to end without a response.
func (r response) isAbandonment() bool { return r.kind == abandoned || r.kind == interrupted }

// errorFor returns the error with which an action ends a request, or nil.
func (r response) errorFor(a action) error {
	switch a {
	case fail:
		return r.err
	case failUnknown, detach:
		return api.ErrOutcomeUnknown
	}
	return nil
}
