package routing

import (
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// A request has to reach the leader of its group, which may be on this node or on another. Its response can take long,
// as when an acquire waits in a queue, and the client may leave meanwhile. A waiter that stayed queued would be granted
// a lock that nobody uses (R13). This file has both ends of one send, which carry the response back to the caller, and
// a cancellation to the replica that got the request.

// ReplicaCall is the receiving end of a command or a query for a replica of this node. The caller is a client of this
// node, or another node. It turns what the state machine returns into one response, which for a queued acquire comes
// long after the entry was applied. It also remembers a cancellation that arrives before the entry is applied, which
// would otherwise leave a waiter in the queue for a client that has gone.
//
// Its fields belong to the group's goroutine, on which Respond is called; only an error that comes before the group
// was reached is delivered by the caller's goroutine.
type ReplicaCall struct {
	Replica                 GroupClient
	Respond                 func(answer proto.Message, err error)
	pending                 PendingResponse // nil until the replica has given it
	isAbandoned, isLinkLost bool
	undelivered             func(r *leasepb.Result, isAbandoned bool)
}

// Applied takes the untyped value that package consensus passes on from a state machine: a message,
// an error, a PendingResponse or a *PostponedProposal.
func (c *ReplicaCall) Applied(value any, err error) {
	switch got := value.(type) {
	case error:
		err = got
	case *PostponedProposal:
		got.Done = c.Applied
		return
	case PendingResponse:
		c.pending = got
		got.Then(c.Respond)
		switch {
		case c.isAbandoned:
			got.Abandon()
		case c.isLinkLost:
			got.LoseLink()
		}
		return
	case *leasepb.Result:
		if c.undelivered != nil {
			c.undelivered(got, c.isAbandoned)
		}
		if got.Code == leasepb.Code_QUEUED || got.Code == leasepb.Code_RELEASE_PENDING || got.More {
			// The proposer applied the entry as a follower, so no pendingAcquire exists here for
			// the request, which was queued or done in part.
			err = ErrLeaderChanged
		}
	}
	answer, _ := value.(proto.Message)
	c.Respond(answer, err)
}

// PostponedProposal is the result of a proposal that the leader has not appended, and will propose itself later.
type PostponedProposal struct {
	// Done takes the place of consensus.Proposal.Done. The proposer sets it when it receives the value.
	Done func(value any, err error)
}

// Cancel tells the group that the answer is not needed any more or, with linkLost, that it would
// not arrive. undelivered, if not nil, is then called with a result that comes all the same.
func (c *ReplicaCall) Cancel(linkLost bool, undelivered func(r *leasepb.Result, isAbandoned bool)) {
	c.Replica.PostTask(func(time.Duration) {
		c.undelivered = undelivered
		if !linkLost {
			c.Abandon()
			return
		}
		c.isLinkLost = true
		if c.pending != nil {
			c.pending.LoseLink()
		}
	})
}

// Abandon tells that the answer is not needed any more. Unlike Cancel, it must be called on the
// group's goroutine.
func (c *ReplicaCall) Abandon() {
	c.isAbandoned = true
	if c.pending != nil {
		c.pending.Abandon()
	}
}

// Call is the sending end of one send of a leader request, to this node's replica or over the network. A request can
// have several sends outstanding, even in different groups. The Call identifies each, so that a late response is not
// taken for the response to the latest send, and so that each is cancelled where it went.
//
// Its funcs are made once, so that a call that is used again allocates no memory.
type Call struct {
	ReplicaCall
	group        consensus.GroupID
	cancelRemote func() // of a question to another node, once it was sent

	onApplied func(any, error)
	onReceive func([]byte, error)
}

// NewCall returns a call that passes each answer to answered.
func NewCall(answered func(answer proto.Message, err error)) *Call {
	c := &Call{}
	c.Respond, c.onApplied, c.onReceive = answered, c.Applied, c.receive
	return c
}

// Send sends the command or query of a request to the replica that LeaderRequest.Step has chosen, on this node or over
// the network. The response or error goes to Respond, possibly before Send returns. If the request only has to wait for
// its side requests, nothing is sent. g is this node's replica, or nil if the group is remote.
func (c *Call) Send(now time.Duration, g GroupClient, peers PeerCaller, lr *LeaderRequest) {
	c.Replica, c.group = g, lr.Group()
	req := lr.ReplicaRequest(now)
	switch t := lr.target; {
	case req.awaited != nil:
		c.Replica = nil
		req.awaited.then(func() { c.Respond(nil, nil) })
	case !t.Local:
		raw, err := req.Encode(c.group, t.Term)
		if err != nil {
			c.Respond(nil, err)
			return
		}
		c.cancelRemote = peers.Call(t.Node, raw, c.onReceive)
	case req.Query != nil:
		QueryReplica(g, req.Query, c.onApplied)
	case len(req.Command) > lease.MaxCommandBytes:
		c.Respond(nil, ErrMalformed) // no replica could read it
	default:
		if withPlace := lr.search.requests.WithPlace; withPlace != nil {
			req.Command = withPlace(c.group, req.Command)
		}
		g.Propose(consensus.Proposal{Data: req.Command, RequiredTerm: t.Term, Done: c.onApplied})
	}
}

// receive takes the answer of another node.
func (c *Call) receive(raw []byte, err error) {
	var answer proto.Message
	if err == nil {
		answer, err = DecodeResponse(c.group, raw)
	}
	c.Respond(answer, err)
}

// GiveUp tells the replica that was asked that the answer is no longer needed, also when
// the leader request has moved to another group since.
func (c *Call) GiveUp() {
	if c.cancelRemote != nil {
		c.cancelRemote()
	} else if c.Replica != nil {
		c.Cancel(false, nil)
	}
}

// Reset prepares an answered call for its next use.
func (c *Call) Reset() { c.Replica, c.pending, c.cancelRemote = nil, nil, nil }

// PeerCaller sends requests to other nodes. *consensus.Node implements it.
type PeerCaller interface {
	// Call is consensus.Node.Call.
	Call(to consensus.NodeID, payload []byte, done func([]byte, error)) (cancel func())
}

// ReplicaRequest is the command or query for a replica.
type ReplicaRequest struct {
	Command []byte
	Query   proto.Message
	// awaited, if set, replaces the question. The response has no message, and arrives when they have completed.
	awaited *sideRequests
}

// Encode returns the message with the question for the replica of another node.
func (request *ReplicaRequest) Encode(group consensus.GroupID, term uint64) ([]byte, error) {
	req := &shardpb.Request{Group: uint64(group), Term: term}
	switch q := request.Query.(type) {
	case nil:
		req.Ask = &shardpb.Request_Command{Command: request.Command}
	case *shardpb.KeepaliveQuery:
		req.Ask, req.RenewedLocks = &shardpb.Request_Renew{Renew: q.Leases}, q.Locks
		req.RenewsInBackground = q.InBackground
	default:
		queryChoice().setMessage(req, q)
	}
	return proto.Marshal(req)
}
