package routing

import (
	"crypto/rand"
	"errors"
	"testing"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/ring"
)

// S6: after a lost answer, a refusal of the next attempt does not prove that the first
// was not applied. The outcome is unknown.
func TestS6ReservedResultAfterALostAnswer(t *testing.T) {
	for name, c := range map[string]struct {
		lost bool
		want error
	}{"the first attempt": {false, ErrReserved}, "a repeat": {true, api.ErrOutcomeUnknown}} {
		j := newCommand(routingCore(nil), &leasepb.Command{Op: &leasepb.Command_ForceRelease{ForceRelease: &leasepb.ForceRelease{
			Lock: &leasepb.LockRef{Namespace: "jobs", Lock: "x"}, Token: 5,
		}}}, 0)
		s := newSearch()
		if c.lost && j.handleResponse(0, s, newResponse(Target{Node: here, Term: 1}, nil, consensus.ErrOutcomeUnknown)) {
			t.Fatalf("%s: not sent again", name)
		}
		j.handleResponse(time.Second, s, newResponse(Target{Node: there, Term: 2}, nil, ErrReserved))
		if _, err := j.answer(); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

// S6: if the grants of a replay cannot be confirmed, the outcome is unknown. "Not done"
// would be wrong: the home group has remembered that the request was granted.
func TestS6UnconfirmedReplayIsNotReturned(t *testing.T) {
	ring := ring.New([]ring.GroupWeight{{Group: 1, Weight: 1}, {Group: 2, Weight: 1}})
	home := lease.HashNamespace("jobs")
	core := routingCore(ring)
	cmd := withLease(0)
	cmd.Key = aKey(1)
	j := newCommand(core, cmd, 0)
	s := &leaderSearch{deadline: time.Hour, requests: core}
	s.moveTo(home)
	replay := &leasepb.Result{HasIdempotencyKey: true, Replayed: true, Grants: []*leasepb.Grant{{Namespace: elsewhere(ring, "jobs"), Lock: "x", Token: 1}}}
	if j.handleResponse(0, s, newResponse(Target{}, replay, nil)) || s.group == ring.GroupForHash(home) {
		t.Fatal("the other group was not asked about the lease")
	}
	if !j.handleResponse(time.Second, s, timedOut) {
		t.Error("there is nothing to undo")
	}
	if _, err := j.answer(); !errors.Is(err, api.ErrOutcomeUnknown) {
		t.Errorf("got %v", err)
	}
}

func newSearch() *leaderSearch { return &leaderSearch{requests: routingCore(nil), deadline: time.Hour} }

// timedOut is the end of a request whose leader has not responded.
var timedOut = response{kind: interrupted, err: ErrNoResponse}

// routingCore returns the Requests of a node that routes by a ring.
func routingCore(ring *ring.Ring) *Requests {
	c := NewRequests(Config{Self: here, Boot: selfBoot, RandomSource: rand.Reader})
	c.AdoptedTopology.Publish(&Topology{Ring: ring, ClusterFormat: lease.Format})
	return c
}

// elsewhere returns a namespace that is in another group than the given one.
func elsewhere(ring *ring.Ring, than string) string {
	namespace := "a"
	for ring.GroupForHash(lease.HashNamespace(namespace)) == ring.GroupForHash(lease.HashNamespace(than)) {
		namespace += "a"
	}
	return namespace
}

// R20: a refusal is the answer only if no earlier send, whose answer was lost, may have left locks.
func TestR20RefusalAfterAnAttemptWithUnknownOutcome(t *testing.T) {
	for name, c := range map[string]struct {
		isLost    bool
		code      leasepb.Code
		isUnknown bool
	}{
		"no answer was lost":            {code: leasepb.Code_NOT_HOLDER},
		"the group remembers no grant":  {isLost: true, code: leasepb.Code_LOCK_HELD},
		"the lease has ended":           {isLost: true, code: leasepb.Code_LEASE_NOT_FOUND},
		"a part of the grant has ended": {isLost: true, code: leasepb.Code_NOT_HOLDER, isUnknown: true},
		"it is granted (again)":         {isLost: true, code: leasepb.Code_OK},
	} {
		j, s := newCommand(routingCore(nil), withLease(time.Second), 0), newSearch()
		j.buildRequest(0, Target{})
		if c.isLost {
			j.handleResponse(0, s, newResponse(Target{}, nil, ErrLeaderChanged))
			j.buildRequest(0, Target{})
		}
		isDone := j.handleResponse(0, s, newResponse(Target{}, &leasepb.Result{Code: c.code}, nil))
		if isDone == c.isUnknown || (j.state == cancelling) != c.isUnknown {
			t.Errorf("%s: done: %t, in state %d", name, isDone, j.state)
		}
	}
}

// R20: a request that gives up is cancelled with all its locks. It is certainly not done only if the group
// says that it was never granted.
func TestR20AbortAfterAnAttemptWithUnknownOutcome(t *testing.T) {
	for wasGranted, want := range map[bool]error{false: ErrNoResponse, true: api.ErrOutcomeUnknown} {
		j, s := newCommand(routingCore(nil), withLease(time.Second), 0), newSearch()
		j.acquire.Locks = []*leasepb.LockRequest{{Namespace: "far", Lock: "x"}, {Namespace: "far", Lock: "y"}}
		j.buildRequest(0, Target{})
		if j.handleResponse(time.Second, s, timedOut) {
			t.Fatal("the acquire is not cancelled")
		}
		cmd := sentCommand(t, j, Target{})
		if c := cmd.GetCancel(); cmd.Request == nil || c.Attempt.SendCount != 1 || len(c.OtherLocks) != 1 {
			t.Errorf("sent %v", cmd)
		}
		if j.handleResponse(time.Second, s, newResponse(Target{}, &leasepb.Result{Grants: []*leasepb.Grant{{}}}, nil)) {
			t.Error("done, although no leader has told the other groups")
		}
		isDone := j.handleResponse(time.Second, s, newResponse(Target{}, &leasepb.Result{Cancelled: !wasGranted}, nil))
		if _, err := j.answer(); !isDone || !errors.Is(err, want) {
			t.Errorf("answered %v, want %v", err, want)
		}
	}
}

func sentCommand(t *testing.T, j job, to Target) *leasepb.Command {
	t.Helper()
	cmd, err := lease.DecodeCommand(j.buildRequest(0, to).Command)
	if err != nil {
		t.Fatal(err)
	}
	return cmd
}

// R27: the next command to a group reports the requests that it has answered, except those that an
// earlier send or its Cancel may still follow.
func TestR27OnlyRequestsWithoutALostAnswerAreHeard(t *testing.T) {
	for failure, want := range map[error]int{consensus.ErrUnreachable: 1, consensus.ErrLinkLost: 0, ErrNamespaceMoving: 0} {
		core, s, leader := routingCore(nil), newSearch(), Target{Group: 1}
		j := newCommand(core, withLease(0), 0)
		first := sentCommand(t, j, leader)
		j.handleResponse(0, s, newResponse(leader, nil, failure))
		if again := sentCommand(t, j, leader); again.Request.Id != first.Request.Id || again.Request.SendCount != 2 {
			t.Errorf("%v: sent %v, and then %v", failure, first, again)
		}
		j.handleResponse(0, s, newResponse(leader, &leasepb.Result{}, nil))
		heardBy := func(group consensus.GroupID) []*leasepb.HeardRequest {
			return sentCommand(t, newCommand(core, withLease(0), 0), Target{Group: group}).Heard
		}
		other, heard, later := heardBy(2), heardBy(1), heardBy(1)
		if len(other)+len(later) > 0 || len(heard) != want || want > 0 && (heard[0].Id != first.Request.Id || heard[0].HomeHash != lease.HashNamespace("jobs")) {
			t.Errorf("%v: reported %v to the group, then %v, and %v to another one", failure, heard, later, other)
		}
	}
}

// R27: a process that was paused for long does not repeat a request that its group may have forgotten.
func TestR27NoRepeatAfterALongPause(t *testing.T) {
	id, leader := leaseID(1), consensus.ReplicaStatus{Leader: there, Term: 2}
	j := newCommand(routingCore(nil), &leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id[:]}}}, 0)
	e := &LeaderRequest{job: j, search: leaderSearch{requests: j.requests, deadline: ResponseTimeout}}
	e.Step(0, leader, RequestEvent{})
	leader.Term++
	if a := e.Step(lease.KeyRetention, leader, RequestEvent{HasResponse: true, Err: consensus.ErrLinkLost}); !a.Done || !errors.Is(j.err, api.ErrOutcomeUnknown) {
		t.Errorf("%+v, %v", a, j.err)
	}
	j = newCommand(routingCore(nil), withLease(0), 0)
	j.handleResponse(lease.KeyRetention, &e.search, timedOut)
	j.handleResponse(lease.KeyRetention, &e.search, newResponse(Target{}, cancelled, nil))
	if !errors.Is(j.err, api.ErrOutcomeUnknown) {
		t.Errorf("an acquire that the group does not know any more: %v", j.err)
	}
}

// A client gets its grants in the order of its own request, even if an earlier attempt of
// the lease had another order.
func TestGrantsAreInTheOrderAskedFor(t *testing.T) {
	cmd := withLease(time.Minute)
	cmd.GetAcquire().Locks = []*leasepb.LockRequest{{Namespace: "jobs", Lock: "b"}, {Namespace: "jobs", Lock: "a"}, {Namespace: "deploy", Lock: "b"}}
	j := newCommand(routingCore(nil), cmd, 0)
	j.result = &leasepb.Result{Grants: []*leasepb.Grant{{Namespace: "deploy", Lock: "b"}, {Namespace: "jobs", Lock: "a"}, {Namespace: "jobs", Lock: "b"}}}
	r, err := j.answer()
	if err != nil {
		t.Fatal(err)
	}
	for i, l := range cmd.GetAcquire().Locks {
		if g := r.Grants[i]; g.Namespace != l.Namespace || g.Lock != l.Lock {
			t.Errorf("grant %d is of %s/%s", i, g.Namespace, g.Lock)
		}
	}
}

// R27: no group remembers a direct acquire. If the leader of the home group sent it twice, the first
// send could be granted after the release of the second.
func TestR27DirectAcquireIsNotSentTwice(t *testing.T) {
	m, s := &Message{Command: withLease(0)}, newSearch()
	if m.handleResponse(0, s, newResponse(Target{}, nil, consensus.ErrUnreachable)) ||
		!m.handleResponse(0, s, newResponse(Target{}, nil, consensus.ErrLinkLost)) {
		t.Error("it must be sent again only if it was certainly not applied")
	}
}
