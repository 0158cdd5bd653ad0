package datagroup

import (
	"crypto/rand"
	"errors"
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// homeRig is a rig for the leader of a home group. The test answers for the other groups.
type homeRig struct {
	*rig
	remoteNamespace string // a namespace of the other group
	sent            []*sentRequest
}

type sentRequest struct {
	request  *routing.LeaderRequest
	command  *leasepb.Command // or query is set
	query    any
	done     func(error)
	recalled bool // the answer is not needed any more
}

func newHomeRig(t *testing.T) *homeRig {
	h := &homeRig{rig: &rig{t: t, now: time.Second}}
	ring := ring.New([]ring.GroupWeight{{Group: 1, Weight: 1}, {Group: 2, Weight: 1}})
	home := ring.GroupForHash(lease.HashNamespace("jobs"))
	for i := 0; h.remoteNamespace == ""; i++ {
		if name := fmt.Sprint("ns-", i); ring.GroupForHash(lease.HashNamespace(name)) != home {
			h.remoteNamespace = name
		}
	}
	core := routing.NewRequests(routing.Config{
		Self: 1, Boot: selfBoot, RandomSource: rand.Reader, Now: func() time.Duration { return h.now }, WallClock: func() time.Time { return rigToday },
	})
	core.LocalReplica = func(consensus.GroupID) routing.GroupClient { return h.rig }
	core.Dispatch = func(e *routing.LeaderRequest, done func(error)) (cancel func()) {
		s := &sentRequest{request: e, done: done}
		if w := e.Step(h.now, otherLeads, routing.RequestEvent{}); !w.Send {
			t.Fatalf("a leader request returned the unknown action %+v", w)
		}
		q := e.ReplicaRequest(h.now)
		if s.query = q.Query; q.Command != nil {
			var err error
			if s.command, err = lease.DecodeCommand(q.Command); err != nil {
				t.Fatal(err)
			}
		}
		h.sent = append(h.sent, s)
		return func() { s.recalled = true }
	}
	core.AdoptedTopology.Publish(&routing.Topology{Ring: ring, ClusterFormat: lease.Format, DataGroups: []*shardpb.Group{{Group: uint64(home)}}})
	h.s = NewShard(home, ring.GroupRanges(home), Config{ElectionTimeout: election}, core)
	h.elect()
	h.pass(0)
	return h
}

// next returns the only request that was sent and not answered.
func (h *homeRig) next() *sentRequest {
	h.t.Helper()
	if len(h.sent) != 1 {
		h.t.Fatalf("%d leader requests are under way, want 1", len(h.sent))
	}
	e := h.sent[0]
	h.sent = nil
	return e
}

// otherLeads is the status of another group, as this node knows it.
var otherLeads = consensus.ReplicaStatus{Leader: 2, Term: 3}

func (h *homeRig) answer(e *sentRequest, r *leasepb.Result) {
	h.hear(e, r)
	h.pass(0)
}

// acquireRemote starts an acquire of a lock in the other group.
func (h *homeRig) acquireRemote(id lease.ID, lock string) *reply {
	rep := h.propose(&leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{
		Lease: id[:], Attempt: h.attempt(selfBoot), Locks: []*leasepb.LockRequest{{Namespace: h.remoteNamespace, Lock: lock, Permits: 1}},
	}}})
	h.pass(0)
	return rep
}

// vote returns the other group's vote for that acquire.
func (h *homeRig) vote(id lease.ID, lock string) *leasepb.Result {
	return &leasepb.Result{Grants: []*leasepb.Grant{{Namespace: h.remoteNamespace, Lock: lock, Token: 7, Lease: id[:]}}}
}

// Finish makes an intent a holder. If a Drop arrived before it, the participant would
// remove the intent only, and the answer to the end of the lease would lack the lock.
func TestEndOfALeaseIsSentAfterItsGrants(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Minute, 0)
	id := leaseID(1)
	acquired := h.acquireRemote(id, "a")
	prepare := h.next()
	if prepare.command.GetPrepare() == nil {
		t.Fatalf("sent %v, want Prepare", prepare.command)
	}
	h.answer(prepare, h.vote(id, "a"))
	if !acquired.heard || acquired.code() != leasepb.Code_OK {
		t.Fatalf("acquire: %+v", acquired)
	}
	finish := h.next()
	if finish.command.GetFinish() == nil {
		t.Fatalf("sent %v, want Finish", finish.command)
	}

	ended := h.do(endOf(id))
	h.pass(0)
	if len(h.sent) > 0 {
		t.Fatalf("sent %v before the grant was acknowledged", h.sent[0].command)
	}
	h.answer(finish, &leasepb.Result{})
	drop := h.next()
	if drop.command.GetDropRemoteLease() == nil {
		t.Fatalf("sent %v, want DropRemoteLease", drop.command)
	}
	if ended.heard {
		t.Fatalf("the end was answered before the lock was free: %v", ended.result)
	}
	h.answer(drop, &leasepb.Result{Released: []*leasepb.Grant{{Namespace: h.remoteNamespace, Lock: "a", Token: 7, Lease: id[:]}}})
	if released := ended.result.GetReleased(); len(released) != 1 || released[0].Token != 7 {
		t.Errorf("the end was answered with %v", ended.result)
	}
	if left := h.s.State.Stats(); left.Leases+left.Transactions+left.EndedLeases > 0 {
		t.Errorf("left behind: %+v", left)
	}
}

// R22: a revocation is not confirmed while a group has not removed the lease's locks. All
// other requests are told that the lease does not exist.
func TestUnconfirmedEndOfALeaseIsUnknown(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Minute, 0)
	id := leaseID(1)
	h.acquireRemote(id, "a")
	h.answer(h.next(), h.vote(id, "a"))
	h.answer(h.next(), &leasepb.Result{})

	e, outcome, err := h.s.requests.NewCommand(&leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id[:]}}})
	if err != nil {
		t.Fatal(err)
	}
	if w := e.Step(h.now, h.Status(), routing.RequestEvent{}); !w.Send {
		t.Fatalf("wants %+v", w)
	}
	answered := false
	routing.NewCall(func(proto.Message, error) { answered = true }).Send(h.now, h.rig, nil, e)
	h.pass(0)
	drop := h.next()
	h.pass(routing.ResponseTimeout)
	if w := e.Step(h.now, h.Status(), routing.RequestEvent{}); !w.Done || answered {
		t.Fatalf("wants %+v after %v; answered: %v", w, routing.ResponseTimeout, answered)
	}
	if _, err := outcome(); !errors.Is(err, api.ErrOutcomeUnknown) {
		t.Errorf("answered %v", err)
	}
	if _, alive := h.s.State.Lease(id); alive {
		t.Error("the lease lives on")
	}
	drop.done(routing.ErrNoResponse)
	h.pass(transactionRetryPause)
	h.answer(h.next(), &leasepb.Result{})
	if left := h.s.State.Stats(); left.EndedLeases > 0 {
		t.Errorf("left behind: %+v", left)
	}
}
