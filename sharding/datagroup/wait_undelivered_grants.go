package datagroup

import (
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// A lock can be granted to a request whose call has just been closed or cut off. Nobody would use or release it, and
// other waiters would have to wait until its lease expires. So the leader takes the grant back, unless the request
// returns within its grace period (R13). Taking back a grant that a client has received would give the lock two holders
// (S1). So a leader takes back only grants that it has applied itself, and whose result it has passed to no open call.
// It knows nothing of the results that earlier leaders have sent.

// answeredGrant is the grant of an attempt.
type answeredGrant struct {
	attempt lease.AttemptID
	// keyIndex identifies the record of its Idempotency-Key within the group, and is 0 without one.
	keyIndex uint64
	// detachment and result are nil if the attempt was attached. The result then belongs to its call.
	detachment *detachment
	result     *leasepb.Result
	sendCount  uint64
}

func newAnsweredGrant(a lease.AttemptID, sendCount uint64, r *leasepb.Result, d *detachment) answeredGrant {
	g := answeredGrant{attempt: a, sendCount: sendCount, keyIndex: r.NewKey.GetIndex(), detachment: d}
	if d != nil {
		g.result = r
	}
	return g
}

// takeBackUndelivered schedules the Cancels of the grants that an entry has made to detached attempts. Attempts
// with the same key have one client. Their grant stays if one of them was attached, and otherwise until the
// last grace period ends.
func (waiting *waitingRequests) takeBackUndelivered(now time.Duration, grants []answeredGrant) {
	lastOfKey := make(map[uint64]*answeredGrant)
	for i := range grants {
		if g := &grants[i]; g.keyIndex != 0 && g.outlasts(lastOfKey[g.keyIndex]) {
			lastOfKey[g.keyIndex] = g
		}
	}
	for i := range grants {
		g := &grants[i]
		if g.detachment == nil || g.keyIndex != 0 && lastOfKey[g.keyIndex] != g {
			continue
		}
		if cancel := waiting.cancelOfGrant(g); cancel != nil {
			waiting.grace.takeBackAfter(*g.detachment, g.attempt, cancel, now)
		}
	}
}

// outlasts reports whether the client of a grant was present for longer than that of another one, which may be nil.
func (g *answeredGrant) outlasts(other *answeredGrant) bool {
	if other == nil || g.detachment == nil {
		return true
	}
	return other.detachment != nil && g.detachment.endsAt > other.detachment.endsAt
}

// keyedResponse is a new grant under an Idempotency-Key, for an attached attempt.
type keyedResponse struct {
	result  *leasepb.Result
	request *pendingAcquire // nil for the entry's own acquire, whose result Apply returns
}

// respondToKeyed passes the keyed grants of one entry to their calls. NewKey lets a node take its grant back, so calls
// that share a key do not get it: one of the others may deliver the grant (S1).
func respondToKeyed(responses []keyedResponse) {
	callsByKey := make(map[uint64]int)
	for _, r := range responses {
		callsByKey[r.result.NewKey.Index]++
	}
	for _, r := range responses {
		if callsByKey[r.result.NewKey.Index] > 1 {
			r.result.NewKey = nil
		}
		if r.request != nil {
			r.request.Settle(r.result, nil)
		}
	}
}

// withoutNewKey returns the result for a detached attempt, whose grant only the leader may take back.
func withoutNewKey(r *leasepb.Result) *leasepb.Result {
	if r.NewKey != nil {
		r = proto.CloneOf(r)
		r.NewKey = nil
	}
	return r
}

// callerGone takes back the locks that a command was granted after its caller had closed the call or, without
// isClosed, after the link to the caller's node was lost.
func (waiting *waitingRequests) callerGone(command []byte, r *leasepb.Result, isClosed bool) {
	cmd, err := lease.DecodeCommand(command)
	op := cmd.GetAcquire()
	if err != nil || op == nil || r.Code != leasepb.Code_OK {
		return
	}
	d := waiting.grace.afterLostLink()
	if isClosed {
		d = waiting.grace.afterClosedCall(cmd.Key != nil)
	}
	g := newAnsweredGrant(attemptID(op.Attempt), op.Attempt.GetSendCount(), r, d)
	if cancel := waiting.cancelOfGrant(&g); cancel != nil {
		waiting.grace.takeBackAfter(*d, g.attempt, cancel, waiting.leader.now)
	}
}

// cancelOfGrant returns the Cancel that takes back an undelivered grant, or nil if the grant must stay.
func (waiting *waitingRequests) cancelOfGrant(g *answeredGrant) *leasepb.Command {
	r := g.result
	if r.HasIdempotencyKey && r.NewKey == nil {
		return nil // a replay, whose first response may have been delivered
	}
	byNamespace := lease.UndoGrant(r, false, 0)
	cancel := cancelCommand(lease.WaitingAttempt{
		Attempt: g.attempt, SendCount: g.sendCount,
		Lease: lease.IDFromBytes(r.Lease), Namespace: r.Grants[0].Namespace, Lock: r.Grants[0].Lock,
	}, g.detachment.reason)
	cancel.GetCancel().OtherLocks = byNamespace[0].GetCancel().OtherLocks
	cancel.GetCancel().UnclaimedKey = r.NewKey
	return cancel
}
