package datagroup

import (
	"math"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// rig runs one shard as its group would. The test sets the clock and commits the entries of the log.
type rig struct {
	t           testing.TB
	s           *Shard
	now         time.Duration
	index, term uint64
	log         []consensus.Proposal // proposed, not yet committed
	proposed    []*leasepb.Command   // proposed by the shard since the test's last check
	attempts    uint64

	transferredTo consensus.NodeID
}

const (
	selfBoot  = 100
	otherBoot = 200
	election  = 500 * time.Millisecond
)

// rigToday is the time of day in every rig.
var rigToday = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// newRig returns a shard that leads term 1 and owns all ranges.
func newRig(t testing.TB) *rig {
	r := &rig{t: t, now: time.Second}
	requests := routing.NewRequests(routing.Config{
		Now: func() time.Duration { return r.now }, WallClock: func() time.Time { return rigToday },
	})
	r.s = NewShard(1, []*leasepb.HashRange{{First: 0, Last: math.MaxUint64}}, Config{ElectionTimeout: election}, requests)
	requests.AdoptedTopology.Publish(&routing.Topology{ClusterFormat: lease.Format, DataGroups: []*shardpb.Group{{Group: 1}}})
	r.elect()
	r.pass(0)
	return r
}

// elect makes the shard the leader of a new term.
func (r *rig) elect() {
	r.index++
	r.term++
	r.s.StartLeading(r.now, r.term)
}

// depose ends the shard's leadership. Entries that are not committed are lost.
func (r *rig) depose() {
	r.s.StopLeading()
	r.refuse()
}

func (r *rig) refuse() {
	log := r.log
	r.log = nil
	for _, p := range log {
		p.Done(nil, &consensus.NotLeaderError{Group: 1, Term: r.term})
	}
}

// turn collects the commands that the shard proposes now, and returns them.
func (r *rig) turn(resumed time.Duration) []*leasepb.Command {
	proposals, _ := r.s.CollectProposals(r.now, resumed)
	r.log = append(r.log, proposals...)
	var cmds []*leasepb.Command
	for _, p := range proposals {
		cmd, err := lease.DecodeCommand(p.Data)
		if err != nil {
			r.t.Fatal(err)
		}
		if p.RequiredTerm != r.term || cmd.Term != r.term {
			r.t.Fatalf("proposed %v for term %d, in term %d: R-time", cmd, p.RequiredTerm, r.term)
		}
		cmds = append(cmds, cmd)
	}
	r.proposed = append(r.proposed, cmds...)
	return cmds
}

// commit applies all entries of the log.
func (r *rig) commit() { r.commitAt(r.now) }

// commitAt applies the entries that were proposed up to now at a later time.
func (r *rig) commitAt(at time.Duration) {
	proposed := r.now
	r.now = at
	for len(r.log) > 0 {
		p := r.log[0]
		r.log = r.log[1:]
		r.index++
		p.Done(r.s.Apply(r.now, consensus.Entry{Index: r.index, Term: r.term, Data: p.Data, ProposedAt: proposed}), nil)
	}
}

// pass advances the clock, and applies all commands that become due.
func (r *rig) pass(d time.Duration) {
	r.now += d
	for range 1000 {
		r.turn(0)
		if len(r.log) == 0 {
			return
		}
		r.commit()
	}
	r.t.Fatal("the shard proposes for ever")
}

// reply is the answer to a request.
type reply struct {
	heard  bool
	result *leasepb.Result
	err    error
}

// code returns the code of the result. A reply without a result has none of the defined codes: the
// zero value would pass for OK.
func (r *reply) code() leasepb.Code {
	if r.result == nil {
		return -1
	}
	return r.result.Code
}

// propose proposes a command as the router of this node does.
func (r *rig) propose(cmd *leasepb.Command) *reply {
	rep := &reply{}
	c := &routing.ReplicaCall{Replica: r, Respond: func(answer proto.Message, err error) {
		rep.result, _ = answer.(*leasepb.Result)
		rep.err, rep.heard = err, true
	}}
	r.log = append(r.log, consensus.Proposal{Data: shardpb.MustMarshal(cmd), Done: c.Applied})
	return rep
}

// do proposes and commits a command.
func (r *rig) do(cmd *leasepb.Command) *reply {
	rep := r.propose(cmd)
	r.commit()
	return rep
}

// serve sends a command as another node does. The reply's heard is true when the answer was sent.
func (r *rig) serve(cmd *leasepb.Command) (rep *reply, cancel func()) {
	rep, cancelOrLose := r.serveOverLink(cmd)
	return rep, func() { cancelOrLose(false) }
}

// serveOverLink is serve for tests in which the link to the other node is lost.
func (r *rig) serveOverLink(cmd *leasepb.Command) (rep *reply, cancel func(linkLost bool)) {
	rep = &reply{}
	cancel = r.s.ServeCommand(r, shardpb.MustMarshal(cmd), 0, func(answer proto.Message, err error) {
		rep.result, _ = answer.(*leasepb.Result)
		rep.err, rep.heard = err, true
	})
	return rep, cancel
}

// The methods below implement Group.

func (r *rig) Propose(p consensus.Proposal) {
	if result := r.s.ScreenProposal(p.Data); result != nil {
		p.Done(result, nil)
		return
	}
	r.log = append(r.log, p)
}

func (r *rig) Query(q any, done func(any, error)) {
	done(r.s.Query(r.now, r.now, q), nil)
}

func (r *rig) PostTask(f func(time.Duration)) { f(r.now) }

func (r *rig) Status() consensus.ReplicaStatus {
	return consensus.ReplicaStatus{IsLeading: true, Term: r.term}
}

func (r *rig) ChangeMember(c consensus.MemberChangeRequest) {
	c.Done(consensus.ErrUnknownChange)
}

func (r *rig) Progress() []consensus.PeerProgress {
	return []consensus.PeerProgress{{Node: 2, CanTakeOver: true}, {Node: 3}}
}

func (r *rig) TransferLeader(to consensus.NodeID) error {
	r.transferredTo = to
	return nil
}

func (r *rig) OnStatusChange(func()) (cancel func()) { return func() {} }

func (r *rig) AppliedIndex() uint64 { return r.index }

func (r *rig) attempt(boot uint64) *leasepb.Attempt {
	r.attempts++
	return &leasepb.Attempt{Boot: boot, Id: r.attempts}
}

// acquire returns an acquire of a lock in the namespace "jobs". With ttl it creates a
// one-shot lease.
func (r *rig) acquire(n int, lock string, ttl, wait time.Duration) *leasepb.Command {
	id := leaseID(n)
	a := &leasepb.Acquire{
		Lease: id[:], WaitMs: wait.Milliseconds(), Attempt: r.attempt(selfBoot),
		Locks: []*leasepb.LockRequest{{Namespace: "jobs", Lock: lock, Permits: 1}},
	}
	if ttl > 0 {
		a.OneShot = &leasepb.NewLease{TtlMs: ttl.Milliseconds()}
	}
	return &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: a}}
}

func (r *rig) create(n int, ttl, delay time.Duration) {
	r.t.Helper()
	id := leaseID(n)
	rep := r.do(&leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{
		Lease: id[:], Namespace: "jobs", New: &leasepb.NewLease{TtlMs: ttl.Milliseconds(), LockDelayMs: delay.Milliseconds()},
	}}})
	if rep.code() != leasepb.Code_OK {
		r.t.Fatalf("create: %v", rep.result)
	}
}

func (r *rig) release(n int, lock string) {
	id := leaseID(n)
	r.do(&leasepb.Command{Op: &leasepb.Command_Release{Release: &leasepb.Release{
		Lease: id[:], Locks: []*leasepb.ReleaseRef{{Namespace: "jobs", Lock: lock}},
	}}})
}

// grant acquires a lock that must be free.
func (r *rig) grant(n int, lock string, ttl time.Duration) {
	r.t.Helper()
	rep := r.do(r.acquire(n, lock, ttl, 0))
	if !rep.heard || rep.err != nil || rep.code() != leasepb.Code_OK {
		r.t.Fatalf("acquire %s: %+v", lock, rep)
	}
}

// renew sends a keepalive that is confirmed at once.
func (r *rig) renew(n int) renewal { return r.renewReceived(n, r.now) }

// keepAlive sends a keepalive until it is answered, as the router does.
func (r *rig) keepAlive(n int) renewal {
	if r.renew(n).Outcome == shardpb.Renewed_RENEWED_EXPIRING {
		r.pass(0)
	}
	return r.renew(n)
}

// renewal is the answer to a keepalive.
type renewal struct {
	Outcome        shardpb.Renewed
	Ttl, ExpiresIn time.Duration
}

func keepaliveOf(n int) *shardpb.KeepaliveQuery {
	id := leaseID(n)
	return &shardpb.KeepaliveQuery{Leases: id[:]}
}

func (r *rig) renewReceived(n int, received time.Duration) renewal {
	o := r.s.Query(r.now, received, keepaliveOf(n)).(*shardpb.Renewals).Renewals[0]
	return renewal{o.Outcome, time.Duration(o.TtlMs) * time.Millisecond, time.Duration(o.ExpiresInMs) * time.Millisecond}
}

func (r *rig) view(lock string) *leasepb.LockView {
	return r.s.Query(r.now, r.now, &shardpb.LockQuery{Namespace: "jobs", Lock: lock}).(*leasepb.LockView)
}

// loseOutcomes answers all proposals as if the leader did not know whether they were committed.
func (r *rig) loseOutcomes() {
	for _, p := range r.log {
		p.Done(nil, consensus.ErrOutcomeUnknown)
	}
	r.log = nil
}
