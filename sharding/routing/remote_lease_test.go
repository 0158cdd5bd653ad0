package routing

import (
	"context"
	"crypto/rand"
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/consensus"
	"lockd/internal/formats"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/ring"
	"lockd/sharding/shardpb"
)

// acquireRig runs an acquire of a lock in another group than its lease. The test responds for both groups.
type acquireRig struct {
	t               *testing.T
	now             time.Duration
	home, lockGroup consensus.GroupID
	request         *LeaderRequest
	action          RequestAction
	sent            ReplicaRequest
	result          func() (*leasepb.Result, error)
	// background is the last request that was started beside the acquire.
	background     *LeaderRequest
	backgroundDone func(error)
}

var leading = consensus.ReplicaStatus{IsLeading: true, Leader: here, Term: 5}

func newAcquireRig(t *testing.T, cmd *leasepb.Command) *acquireRig {
	groups := ring.New([]ring.GroupWeight{{Group: 1, Weight: 1}, {Group: 2, Weight: 1}})
	namespace := elsewhere(groups, "jobs")
	cmd.GetAcquire().Locks[0].Namespace = namespace
	r := &acquireRig{
		t: t, now: time.Second,
		home:      groups.GroupForHash(lease.HashNamespace("jobs")),
		lockGroup: groups.GroupForHash(lease.HashNamespace(namespace)),
	}
	core := NewRequests(Config{
		Self: here, Boot: selfBoot, RandomSource: rand.Reader,
		Now: func() time.Duration { return r.now }, WallClock: func() time.Time { return rigToday },
	})
	core.Dispatch = func(request *LeaderRequest, done func(error)) func() {
		r.background, r.backgroundDone = request, done
		return func() {}
	}
	core.AdoptedTopology.Publish(&Topology{Ring: groups, ClusterFormat: lease.Format})
	var err error
	if r.request, r.result, err = core.NewCommand(cmd); err != nil {
		t.Fatal(err)
	}
	r.step(RequestEvent{})
	return r
}

// step gives an event to the request, and lets time pass until it sends something or ends.
func (r *acquireRig) step(ev RequestEvent) {
	for r.action = r.request.Step(r.now, leading, ev); !r.action.Done && !r.action.Send; {
		r.now = max(r.now, r.action.Until)
		r.action = r.request.Step(r.now, leading, RequestEvent{})
	}
	if r.action.Send {
		r.sent = r.request.ReplicaRequest(r.now)
	}
}

// respond delivers a result a millisecond later.
func (r *acquireRig) respond(result *leasepb.Result) {
	r.now += time.Millisecond
	r.step(RequestEvent{HasResponse: true, Response: result})
}

func (r *acquireRig) timeOut() {
	r.now = r.action.Until
	r.step(RequestEvent{})
}

func (r *acquireRig) requireCommand(to consensus.GroupID) *leasepb.Command {
	r.t.Helper()
	cmd, err := lease.DecodeCommand(r.sent.Command)
	if !r.action.Send || r.request.Group() != to || err != nil {
		r.t.Fatalf("%+v: sent %v to group %d, want group %d: %v", r.action, r.sent, r.request.Group(), to, err)
	}
	return cmd
}

// requireRead checks that the lease is read after the grant, with its token.
func (r *acquireRig) requireRead() {
	r.t.Helper()
	q, ok := r.sent.Query.(*shardpb.ConfirmLeaseQuery)
	if !r.action.Send || r.request.Group() != r.home || !ok || q.Grants[0].Token != grantedToken {
		r.t.Fatalf("%+v: sent %v to group %d, want a read at home", r.action, r.sent, r.request.Group())
	}
}

func (r *acquireRig) requireCancel() {
	r.t.Helper()
	if cmd := r.requireCommand(r.lockGroup); !cmd.GetCancel().GetForLockGroup() || cmd.Request == nil {
		r.t.Fatalf("sent %v, want the Cancel for the group of the lock", cmd)
	}
}

func (r *acquireRig) requireEnd(want error) *leasepb.Result {
	r.t.Helper()
	result, err := r.result()
	if !r.action.Done || !errors.Is(err, want) {
		r.t.Fatalf("%+v: the error is %v, want %v", r.action, err, want)
	}
	return result
}

// endEarlyRead lets the home respond to the read that was started with the acquire, or fail with nil.
func (r *acquireRig) endEarlyRead(result *leasepb.Result) {
	r.t.Helper()
	if r.background.Step(r.now, leading, RequestEvent{}); r.background.Group() != r.home {
		r.t.Fatalf("the lease is read in group %d", r.background.Group())
	}
	ev := RequestEvent{HasResponse: true, Response: result}
	if result == nil {
		ev = RequestEvent{Cancelled: context.Canceled}
	}
	r.background.Step(r.now, leading, ev)
	r.backgroundDone(nil)
}

const grantedToken = 7

// remoteGrant returns the grant of a lock that had not changed for some time.
func remoteGrant(unchangedFor time.Duration) *leasepb.Result {
	return &leasepb.Result{
		IsLeaseRemote: true, UnchangedUs: unchangedFor.Microseconds(), Grants: []*leasepb.Grant{{Token: grantedToken}},
	}
}

func aliveFor(millis int64) *leasepb.Result {
	return &leasepb.Result{TtlMs: 60_000, ExpiresInMs: millis}
}

func TestR29FirstAcquireRegisters(t *testing.T) {
	r := newAcquireRig(t, withLease(time.Minute))
	for _, ticket := range []uint64{11, 12} { // the first ticket is void when the acquire returns
		r.requireCommand(r.lockGroup)
		r.respond(&leasepb.Result{Code: leasepb.Code_NEEDS_REGISTRATION, Ticket: ticket})
		r.step(RequestEvent{HasResponse: true, Err: consensus.ErrLinkLost})
		if got := r.requireCommand(r.home).GetRegister(); got.GetTicket() != ticket {
			t.Fatalf("sent %v", got)
		}
		r.respond(&leasepb.Result{Registration: &leasepb.Registration{Ticket: ticket, Number: 3}})
	}
	if a := r.requireCommand(r.lockGroup).GetAcquire(); a.Registration.GetTicket() != 12 || a.Attempt.SendCount != 3 {
		t.Fatalf("sent %v", a)
	}
	r.respond(remoteGrant(time.Hour))
	r.requireRead()
	r.respond(aliveFor(500))
	if got := r.requireEnd(nil); got.ExpiresInMs != 500 || got.Grants[0].Token != grantedToken {
		t.Errorf("got %v", got)
	}
}

func TestR29RegistrationThatFailsIsNotDone(t *testing.T) {
	r := newAcquireRig(t, withLease(0))
	r.respond(&leasepb.Result{Code: leasepb.Code_NEEDS_REGISTRATION})
	r.timeOut()
	r.requireEnd(ErrNoResponse)

	r = newAcquireRig(t, withLease(0))
	r.respond(&leasepb.Result{Code: leasepb.Code_NEEDS_REGISTRATION})
	r.respond(leaseNotFound)
	r.requireEnd(lease.ErrLeaseNotFound)
}

// newAcquireWithKeyAtHome returns an acquire that is sent to the home group, because an older release has stored its
// key there.
func newAcquireWithKeyAtHome(t *testing.T) *acquireRig {
	cmd := withLease(0)
	cmd.Key = aKey(1)
	r := newAcquireRig(t, cmd)
	r.respond(&leasepb.Result{Code: leasepb.Code_NEEDS_REGISTRATION})
	if register := r.requireCommand(r.home); register.Format != formats.Oldest {
		t.Errorf("sent %v, which the home group could apply by older rules", register)
	}
	r.respond(&leasepb.Result{Code: leasepb.Code_NEEDS_TRANSACTION})
	if a := r.requireCommand(r.home).GetAcquire(); a == nil || a.ForLockGroup {
		t.Errorf("sent %v", a)
	}
	return r
}

// R8: the retry of an acquire finds the key that an older release has stored.
func TestR29OldKeysUseTheHomeGroup(t *testing.T) {
	r := newAcquireWithKeyAtHome(t)
	r.respond(&leasepb.Result{})
	r.requireEnd(nil)
}

// R8: if the old key has expired meanwhile, the home refuses it, and the acquire continues in the group of the lock.
func TestR29ExpiredOldKeyContinuesWithTheLock(t *testing.T) {
	r := newAcquireWithKeyAtHome(t)
	r.respond(&leasepb.Result{Code: leasepb.Code_NEEDS_REGISTRATION})
	r.requireCommand(r.home)
	r.respond(&leasepb.Result{Registration: &leasepb.Registration{Number: 7}})
	sent := r.requireCommand(r.lockGroup)
	if a := sent.GetAcquire(); !a.ForLockGroup || a.Registration != nil {
		t.Fatalf("sent %v", sent)
	}
	r.respond(&leasepb.Result{IsLeaseRemote: true, Grants: []*leasepb.Grant{{Token: grantedToken}}})
	r.requireRead()
	r.respond(&leasepb.Result{})
	r.requireEnd(nil)
}

// S6, R24: the read that overlaps an acquire counts only if nothing has happened to the lock since it began.
func TestR29EarlyRead(t *testing.T) {
	for name, c := range map[string]struct {
		took, unchangedFor time.Duration
		read               *leasepb.Result
		confirms           bool
	}{
		"the lock was unchanged":         {10 * time.Millisecond, 12 * time.Millisecond, aliveFor(900), true},
		"the lock has changed meanwhile": {10 * time.Millisecond, 9 * time.Millisecond, aliveFor(900), false},
		"the clocks may differ":          {100 * time.Millisecond, 101 * time.Millisecond, aliveFor(900), false},
		"the acquire has waited":         {0, 0, aliveFor(900), false},
		"the read is too old":            {time.Second, time.Hour, aliveFor(900), false},
		"the lock is listed as lost":     {time.Millisecond, time.Hour, &leasepb.Result{HasLostLock: true}, false},
		"the read has failed":            {time.Millisecond, time.Hour, nil, false},
	} {
		for order, isReadFirst := range map[string]bool{", read first": true, ", grant first": false} {
			t.Run(name+order, func(t *testing.T) {
				r := newAcquireRig(t, withLease(time.Minute))
				if isReadFirst {
					r.endEarlyRead(c.read)
				}
				r.now += c.took
				r.step(RequestEvent{HasResponse: true, Response: remoteGrant(c.unchangedFor)})
				if r.sent.awaited != nil {
					NewCall(func(answer proto.Message, err error) {
						r.step(RequestEvent{HasResponse: true, Response: answer, Err: err})
					}).Send(r.now, nil, nil, r.request)
				}
				if !isReadFirst {
					r.endEarlyRead(c.read)
				}
				want := int64(900)
				if !c.confirms {
					want = 800
					r.requireRead()
					r.respond(aliveFor(want))
				}
				if got := r.requireEnd(nil); got.ExpiresInMs != want {
					t.Errorf("the lease expires in %d ms, want %d", got.ExpiresInMs, want)
				}
			})
		}
	}
}

// R13: a grant that its client will not get is taken back, unless another request with its key may have it.
func TestR29UnconfirmedGrantIsTakenBack(t *testing.T) {
	deliver := func(ev RequestEvent) func(*acquireRig) { return func(r *acquireRig) { r.step(ev) } }
	for name, c := range map[string]struct {
		event func(*acquireRig)
		want  error
	}{
		"the lease has ended":       {func(r *acquireRig) { r.respond(leaseNotFound) }, lease.ErrLeaseNotFound},
		"the home does not respond": {(*acquireRig).timeOut, api.ErrOutcomeUnknown},
		"the client leaves":         {deliver(RequestEvent{Cancelled: context.Canceled}), api.ErrOutcomeUnknown},
		"the node stops":            {deliver(RequestEvent{Stopping: true}), api.ErrOutcomeUnknown},
	} {
		t.Run(name, func(t *testing.T) {
			for _, key := range []*leasepb.IdempotencyKey{nil, aKey(1)} {
				cmd := withLease(time.Hour)
				cmd.Key = key
				r := newAcquireRig(t, cmd)
				r.respond(remoteGrant(0))
				grantedAt := r.now
				r.requireRead()
				c.event(r)
				if key == nil {
					r.requireCancel()
					r.respond(&leasepb.Result{})
				}
				r.requireEnd(c.want)
				if r.now > grantedAt+5*time.Second {
					t.Errorf("the lock was occupied for %s", r.now-grantedAt)
				}
			}
		})
	}
}

// R13: a lease cannot expire while its home is down, so its keyed grant would block the lock for the whole outage.
func TestR29UnconfirmedGrantOfANewKeyIsTakenBack(t *testing.T) {
	cmd, grant := withLease(0), remoteGrant(0)
	cmd.Key = aKey(1)
	grant.NewKey = &leasepb.RememberedKeyRef{Hash: cmd.Key.Hash, Index: 8}
	r := newAcquireRig(t, cmd)
	r.respond(grant)
	r.requireRead()
	r.timeOut()
	if cancel := r.requireCommand(r.lockGroup).GetCancel(); !proto.Equal(cancel.GetUnclaimedKey(), grant.NewKey) {
		t.Fatalf("sent %v, want the Cancel of the key", cancel)
	}
	r.respond(&leasepb.Result{})
	r.requireEnd(api.ErrOutcomeUnknown)
}

// A lease that has ended gets the same refusal wherever it lived.
func TestR29RefusalIsConfirmedToo(t *testing.T) {
	r := newAcquireRig(t, withLease(0))
	r.respond(&leasepb.Result{Code: leasepb.Code_LOCK_HELD, IsLeaseRemote: true})
	r.respond(leaseNotFound)
	r.requireEnd(lease.ErrLeaseNotFound)
}

func TestR13CancelOfAOneShotAcquireOutlivesItsRequest(t *testing.T) {
	r := newAcquireRig(t, oneShot("jobs", "l", time.Hour, time.Second))
	r.timeOut()
	cancel := r.requireCommand(r.lockGroup)
	r.timeOut()
	r.requireEnd(api.ErrOutcomeUnknown)
	if r.request = r.background; r.request == nil {
		t.Fatal("the Cancel is given up")
	}
	unreachable := RequestEvent{HasResponse: true, Err: consensus.ErrUnreachable}
	for r.step(RequestEvent{}); r.now < 30*time.Second; r.step(unreachable) {
		if again := r.requireCommand(r.lockGroup); !proto.Equal(again, cancel) {
			t.Fatalf("sent %v, and then %v", cancel, again)
		}
	}
	r.respond(cancelled)
	r.requireEnd(api.ErrOutcomeUnknown)
}
