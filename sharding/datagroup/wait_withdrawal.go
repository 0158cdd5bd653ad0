package datagroup

import (
	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
	"lockd/sharding/routing"
)

// A client that gives up on an acquire withdraws its idempotency key, which normally also takes back a grant that was
// made meanwhile (R30). A multi-lock may have been granted locks in other groups, which the entry in this group cannot
// release. They would stay held for a client that has left, so the leader cancels them there before it responds.

// finishWithdrawal delays the response to a withdrawal until the other groups have taken back their part of its grant
// (R30). If one of them fails, the serving node sends the withdrawal again.
func (l *shardLeader) finishWithdrawal(r *leasepb.Result) any {
	if !r.More {
		return r
	}
	done := l.newPromise(routing.ErrLeaderChanged)
	l.waiting.cancelRemoteGrants(&leasepb.Cancel{Attempt: r.Attempt}, r).Then(func(_ proto.Message, err error) {
		if err != nil {
			done.Settle(nil, routing.ErrLeaderChanged)
			return
		}
		done.Settle(&leasepb.Result{Code: r.Code, Detail: r.Detail}, nil)
	})
	return done
}
