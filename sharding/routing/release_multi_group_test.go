package routing

import (
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/ring"
)

// releaseRig runs a release that concerns several groups. The test answers for the groups.
type releaseRig struct {
	t       *testing.T
	ring    *ring.Ring
	now     time.Duration
	request *LeaderRequest
	action  RequestAction
	asked   *leasepb.Command // the last request; nil for a query of the lease
	result  func() (*leasepb.Result, error)
	// parts are the requests that run beside this one, and onDone is called when such a request has completed.
	parts  []*releaseRig
	onDone func(error)
}

// newReleaseRig starts the release of some locks of a lease, each written as place/lock or
// place/lock:token. Without locks, it is a release of all. A place is a namespace as in
// homeRig; the place "far" is in a third group.
func newReleaseRig(t *testing.T, key *leasepb.IdempotencyKey, locks ...string) *releaseRig {
	r := &releaseRig{t: t, now: time.Second, ring: ring.New([]ring.GroupWeight{{Group: 1, Weight: 1}, {Group: 2, Weight: 1}, {Group: 3, Weight: 1}})}
	core := NewRequests(Config{
		Self: here, Boot: selfBoot, RandomSource: rand.Reader,
		Now: func() time.Duration { return r.now }, WallClock: func() time.Time { return rigToday },
	})
	core.Dispatch = func(request *LeaderRequest, done func(error)) func() {
		part := &releaseRig{t: t, ring: r.ring, now: r.now, request: request, onDone: done}
		r.parts = append(r.parts, part)
		part.step(RequestEvent{})
		return func() {}
	}
	core.AdoptedTopology.Publish(&Topology{Ring: r.ring, ClusterFormat: lease.Format})
	id := leaseID(1)
	op := &leasepb.Release{Lease: id[:], Multi: len(locks) != 1, Namespace: "jobs"}
	for _, text := range locks {
		ref := &leasepb.ReleaseRef{}
		name, token, _ := strings.Cut(text, ":")
		namespace, lock, _ := strings.Cut(name, "/")
		ref.Namespace, ref.Lock = r.namespaceNamed(namespace), lock
		fmt.Sscan(token, &ref.Token)
		op.Locks = append(op.Locks, ref)
	}
	var err error
	r.request, r.result, err = core.NewCommand(&leasepb.Command{Key: key, Op: &leasepb.Command_Release{Release: op}})
	if err != nil {
		t.Fatal(err)
	}
	r.step(RequestEvent{})
	return r
}

func (r *releaseRig) namespaceNamed(name string) string {
	home := r.ring.GroupForHash(lease.HashNamespace("jobs"))
	for i := 0; name != "jobs"; i++ {
		far := r.ring.GroupForHash(lease.HashNamespace(fmt.Sprint(name, i)))
		if other := home%3 + 1; name != "far" && far == other || name == "far" && far != other && far != home {
			return fmt.Sprint(name, i)
		}
	}
	return name
}

// step gives events to the request until it sends a message or waits.
func (r *releaseRig) step(ev RequestEvent) {
	for {
		r.action = r.request.Step(r.now, consensus.ReplicaStatus{IsLeading: true, Leader: here, Term: 5}, ev)
		if !r.action.Moved {
			break
		}
		ev = RequestEvent{}
	}
	if r.action.Done && r.onDone != nil {
		r.onDone(nil)
	}
	if r.action.Send {
		q := r.request.job.buildRequest(r.now, r.request.target)
		if q.awaited != nil {
			q.awaited.then(func() { r.step(RequestEvent{HasResponse: true}) })
			return
		}
		if r.asked = nil; q.Query != nil {
			return
		}
		var err error
		if r.asked, err = lease.DecodeCommand(q.Command); err != nil {
			r.t.Fatal(err)
		}
	}
}

// expect returns the message that is sent now, and compares its kind and locks.
func (r *releaseRig) expect(want string) *leasepb.Command {
	r.t.Helper()
	for r.action.AwaitLeader && !r.action.Done {
		r.now = r.action.Until
		r.step(RequestEvent{})
	}
	if r.action.Done || !r.action.Send {
		result, err := r.result()
		r.t.Fatalf("answered %v, %v; want it to %s", result, err, want)
	}
	op := r.asked.GetRelease()
	got, group := "release", r.ring.GroupForHash(lease.HashNamespace("jobs"))
	switch {
	case r.asked == nil:
		got = "read the lease"
	case op.Withdraw:
		got = "withdraw"
	case op.Namespace != "":
		group = r.ring.GroupForHash(lease.HashNamespace(op.Namespace))
		if len(op.Locks) == 0 {
			got += " all of " + namespaceLabel(op.Namespace)
		}
	}
	if op.GetWaitForIntents() {
		got += " patiently"
	}
	for _, ref := range op.GetLocks() {
		got += fmt.Sprintf(" %s/%s", namespaceLabel(ref.Namespace), ref.Lock)
		if ref.Token != 0 {
			got += fmt.Sprint(":", ref.Token)
		}
	}
	if got != want || r.request.Group() != group {
		r.t.Fatalf("asked group %d to %q, want group %d to %q", r.request.Group(), got, group, want)
	}
	return r.asked
}

func (r *releaseRig) hears(result *leasepb.Result) {
	r.step(RequestEvent{HasResponse: true, Response: result})
}

func (r *releaseRig) fails(err error) { r.step(RequestEvent{HasResponse: true, Err: err}) }

// findsNoLeader refuses each send until the request gives up.
func (r *releaseRig) findsNoLeader() {
	for i := 0; i < 1000 && !r.action.Done; i++ {
		if r.action.Send {
			r.fails(consensus.ErrUnreachable)
			continue
		}
		r.now = r.action.Until
		r.step(RequestEvent{})
	}
}

// released returns a group's answer that it has released locks.
func (r *releaseRig) released(locks ...string) *leasepb.Result {
	result := &leasepb.Result{}
	for _, name := range locks {
		namespace, lock, _ := strings.Cut(name, "/")
		result.Released = append(result.Released, &leasepb.Grant{Namespace: r.namespaceNamed(namespace), Lock: lock})
	}
	return result
}

func (r *releaseRig) notHeld(name string) *leasepb.LockRef {
	namespace, lock, _ := strings.Cut(name, "/")
	return &leasepb.LockRef{Namespace: r.namespaceNamed(namespace), Lock: lock}
}

var (
	notHolder     = &leasepb.Result{Code: leasepb.Code_NOT_HOLDER}
	reserved      = &leasepb.Result{Code: leasepb.Code_RESERVED}
	cancelled     = &leasepb.Result{Cancelled: true}
	leaseNotFound = &leasepb.Result{Code: leasepb.Code_LEASE_NOT_FOUND}
)

func (r *releaseRig) done() (*leasepb.Result, error) {
	r.t.Helper()
	if !r.action.Done {
		r.t.Fatalf("not done: %+v", r.action)
	}
	return r.result()
}

// expectReleased compares the answer that the client gets.
func (r *releaseRig) expectReleased(want, wantNotHeld []string, wantCancelled bool) {
	r.t.Helper()
	result, err := r.done()
	var got, notHeld []string
	for _, g := range result.GetReleased() {
		got = append(got, namespaceLabel(g.Namespace)+"/"+g.Lock)
	}
	for _, ref := range result.GetNotHeld() {
		notHeld = append(notHeld, namespaceLabel(ref.Namespace)+"/"+ref.Lock)
	}
	if err != nil || !slices.Equal(got, want) || !slices.Equal(notHeld, wantNotHeld) || result.GetCancelled() != wantCancelled {
		r.t.Errorf("got %v, %v", result, err)
	}
}

// Unless all tokens are known, the home group is asked first. If the lease has ended, no other group is asked.
func TestReleaseOverSeveralGroups(t *testing.T) {
	r := newReleaseRig(t, nil, "a/x", "jobs/x", "far/x", "a/y:7")
	r.expect("release jobs/x")
	r.hears(r.released("jobs/x"))
	r.expect("release a/x a/y:7")
	r.hears(r.released("a/x", "a/y"))
	r.expect("release far/x")
	r.hears(r.released("far/x"))
	r.expectReleased([]string{"jobs/x", "a/x", "a/y", "far/x"}, nil, false)
}

func TestReleaseOfALeaseThatIsOver(t *testing.T) {
	r := newReleaseRig(t, nil, "a/x", "jobs/x")
	r.expect("release jobs/x")
	r.hears(leaseNotFound)
	if _, err := r.done(); !errors.Is(err, lease.ErrLeaseNotFound) {
		t.Errorf("got %v", err)
	}
	r = newReleaseRig(t, nil, "a/x")
	r.expect("release a/x")
	r.hears(notHolder)
	r.expect("withdraw a/x")
	r.hears(leaseNotFound)
	if _, err := r.done(); !errors.Is(err, lease.ErrLeaseNotFound) {
		t.Errorf("answered %v, although only the home group knows that the lease has ended", err)
	}
}

// R10: a transaction may be asking for a lock that is not held. The home group aborts it,
// which cancels its queue entry.
func TestR10ReleaseOfAQueueEntry(t *testing.T) {
	r := newReleaseRig(t, nil, "a/x")
	r.expect("release a/x")
	r.hears(notHolder)
	if cmd := r.expect("withdraw a/x"); cmd.Key != nil {
		t.Error("the withdrawal is remembered under a key")
	}
	r.hears(cancelled)
	r.expectReleased(nil, nil, true)
}

// A token means a granted lock. A late release with an earlier token must not cancel the
// lease's present request. The home group is asked whether the lease exists nevertheless.
func TestReleaseUnderATokenCancelsNothing(t *testing.T) {
	for _, c := range []struct {
		lease proto.Message
		err   error
		want  error
	}{{&leasepb.LeaseView{}, nil, lease.ErrNotHolder}, {nil, lease.ErrLeaseNotFound, lease.ErrLeaseNotFound}} {
		r := newReleaseRig(t, nil, "a/x:7")
		r.expect("release a/x:7")
		r.hears(notHolder)
		r.expect("read the lease")
		r.step(RequestEvent{HasResponse: true, Response: c.lease, Err: c.err})
		if _, err := r.done(); !errors.Is(err, c.want) {
			t.Errorf("got %v, want %v", err, c.want)
		}
	}
	r := newReleaseRig(t, nil, "a/x:7", "a/y", "far/x:8")
	r.expect("release a/x:7 a/y")
	r.hears(notHolder)
	r.expect("withdraw a/y")
	r.hears(notHolder)
	r.expect("release far/x:8") // the home group has confirmed the lease
	r.hears(notHolder)
	if _, err := r.done(); !errors.Is(err, lease.ErrNotHolder) {
		t.Errorf("got %v", err)
	}
}

func TestReleaseOfALockThatIsNotHeld(t *testing.T) {
	r := newReleaseRig(t, nil, "a/x")
	r.expect("release a/x")
	r.hears(notHolder)
	r.expect("withdraw a/x")
	r.hears(notHolder)
	if _, err := r.done(); !errors.Is(err, lease.ErrNotHolder) {
		t.Errorf("got %v", err)
	}
	r = newReleaseRig(t, nil, "a/x", "a/y", "jobs/x", "far/x")
	r.expect("release jobs/x")
	r.hears(r.released("jobs/x"))
	r.expect("release a/x a/y")
	some := r.released("a/x")
	some.NotHeld = []*leasepb.LockRef{r.notHeld("a/y")}
	r.hears(some)
	r.expect("withdraw a/y")
	r.hears(notHolder)
	r.expect("release far/x")
	r.hears(notHolder)
	r.expect("withdraw far/x")
	r.hears(cancelled)
	r.expectReleased([]string{"jobs/x", "a/x"}, []string{"a/y", "far/x"}, true)
}

// R10, R4: if a transaction has reserved the lock, the home group aborts it, and then the
// group of the lock is asked again. The lock can still be held, because the transaction was
// committed or the lease had the lock before.
func TestR10ReleaseBlockedByAnIntentInAnotherGroup(t *testing.T) {
	for _, withdrawn := range []*leasepb.Result{cancelled, notHolder} {
		r := newReleaseRig(t, nil, "a/x:7")
		r.expect("release a/x:7")
		r.hears(reserved)
		r.expect("withdraw a/x:7")
		r.hears(withdrawn)
		r.expect("release patiently a/x:7")
		r.hears(r.released("a/x"))
		r.expectReleased([]string{"a/x"}, nil, false)
	}

	r := newReleaseRig(t, nil, "a/x")
	r.expect("release a/x")
	r.hears(reserved)
	r.expect("withdraw a/x")
	r.hears(cancelled)
	r.expect("release patiently a/x")
	r.hears(notHolder)
	r.expectReleased(nil, nil, true)

	r = newReleaseRig(t, nil, "a/x")
	r.expect("release a/x")
	r.hears(reserved)
	r.expect("withdraw a/x")
	r.hears(notHolder)
	r.expect("release patiently a/x")
	r.hears(notHolder)
	if _, err := r.done(); !errors.Is(err, lease.ErrNotHolder) {
		t.Errorf("got %v", err)
	}
}

// R4: a release ends after a limited time, even if new transactions reserve the lock again and again.
func TestR4ReleaseBlockedByAnIntentForTooLong(t *testing.T) {
	again := func(r *releaseRig) {
		r.expect("release a/x")
		r.hears(reserved)
		r.expect("withdraw a/x")
		r.hears(notHolder)
		r.expect("release patiently a/x")
	}
	r := newReleaseRig(t, nil, "a/x")
	again(r)
	r.fails(ErrReserved)
	if _, err := r.done(); err != ErrReserved {
		t.Errorf("got %v", err)
	}
	r = newReleaseRig(t, nil, "a/x")
	again(r)
	for began := r.now; r.now < began+LeaderTimeout; r.now += 100 * time.Millisecond {
		r.expect("release patiently a/x")
		r.fails(ErrSettled)
	}
	r.fails(ErrSettled)
	if _, err := r.done(); err != ErrReserved {
		t.Errorf("got %v", err)
	}
}

// A leader that has lost its leadership can apply a part that met an intent. It released no
// lock, so the part is sent again.
func TestReleaseAppliedByALeaderThatSteppedDown(t *testing.T) {
	r := newReleaseRig(t, nil)
	r.expect("release")
	home := r.released("jobs/x")
	home.RemoteNamespaces = []string{r.namespaceNamed("a")}
	r.hears(home)
	r.expect("release all of a")
	r.hears(reserved)
	r.expect("release all of a")
	r.hears(r.released("a/x"))
	r.expectReleased([]string{"jobs/x", "a/x"}, nil, false)

	r = newReleaseRig(t, nil, "jobs/x", "a/x")
	r.hears(r.released("jobs/x"))
	r.expect("release a/x")
	r.hears(reserved)
	r.expect("release a/x")
	r.hears(notHolder)
	r.expect("withdraw a/x")
	r.hears(notHolder)
	r.expectReleased([]string{"jobs/x"}, []string{"a/x"}, false)
}

// The home group names the other groups in which a release of all continues.
func TestReleaseOfAll(t *testing.T) {
	r := newReleaseRig(t, nil)
	r.expect("release")
	home := r.released("jobs/x")
	home.RemoteNamespaces = []string{r.namespaceNamed("a"), r.namespaceNamed("far")}
	r.hears(home)
	r.expect("release all of a")
	r.hears(notHolder)
	r.expect("release all of far")
	r.hears(r.released("far/x"))
	r.expectReleased([]string{"jobs/x", "far/x"}, nil, false)

	r = newReleaseRig(t, nil)
	r.expect("release")
	r.hears(notHolder)
	if _, err := r.done(); !errors.Is(err, lease.ErrNotHolder) {
		t.Errorf("got %v", err)
	}

	r = newReleaseRig(t, nil)
	r.expect("release")
	r.hears(leaseNotFound)
	if _, err := r.done(); !errors.Is(err, lease.ErrLeaseNotFound) {
		t.Errorf("got %v", err)
	}
}

// If the lease ends during the release, the answer contains the locks that were released before.
func TestReleaseDuringWhichTheLeaseEnds(t *testing.T) {
	r := newReleaseRig(t, nil, "jobs/x", "a/x")
	r.expect("release jobs/x")
	r.hears(r.released("jobs/x"))
	r.expect("release a/x")
	r.hears(notHolder)
	r.expect("withdraw a/x")
	r.hears(leaseNotFound)
	r.expectReleased([]string{"jobs/x"}, []string{"a/x"}, false)
}

// S6: a release with an unknown outcome must not be reported as refused. If one group has
// released its locks and another one is unavailable, the outcome of the whole is unknown.
func TestS6ReleaseWhoseOutcomeIsUnknown(t *testing.T) {
	r := newReleaseRig(t, nil, "a/x")
	r.expect("release a/x")
	r.fails(consensus.ErrOutcomeUnknown)
	r.expect("release a/x")
	r.fails(ErrReserved)
	if _, err := r.done(); !errors.Is(err, api.ErrOutcomeUnknown) {
		t.Errorf("without an answer to the repeat it got %v", err)
	}

	r = newReleaseRig(t, nil, "a/x:7")
	r.expect("release a/x:7")
	r.fails(consensus.ErrOutcomeUnknown)
	r.expect("release a/x:7")
	r.hears(r.released("a/x"))
	r.expectReleased([]string{"a/x"}, nil, false)

	unavailable := func(locks ...string) (*releaseRig, error) {
		r := newReleaseRig(t, nil, locks...)
		if len(locks) > 1 {
			r.hears(r.released(locks[0]))
		}
		r.findsNoLeader()
		_, err := r.done()
		return r, err
	}
	var down *api.UnavailableError
	if _, err := unavailable("a/x:7"); !errors.As(err, &down) {
		t.Errorf("nothing was done, and it got %v", err)
	}
	if _, err := unavailable("jobs/x", "a/x:7"); !errors.Is(err, api.ErrOutcomeUnknown) {
		t.Errorf("one of two was released, and it got %v", err)
	}
}

// R8: a release whose key was stored without steps continues without them. Each group stores the key with
// its part. Withdrawals carry no key, because their answers are not part of the client's answer.
func TestR8KeyedReleaseOverSeveralGroups(t *testing.T) {
	key := &leasepb.IdempotencyKey{Hash: make([]byte, 16), BodyHash: make([]byte, 16)}
	r := newReleaseRig(t, key, "jobs/x", "a/x")
	r.expect("release jobs/x a/x")
	r.hears(&leasepb.Result{HasKeyWithoutSteps: true})
	if cmd := r.expect("release jobs/x"); cmd.Key == nil {
		t.Error("the home group does not get the key")
	}
	r.hears(r.released("jobs/x"))
	if cmd := r.expect("release a/x"); cmd.Key == nil {
		t.Error("the other group does not get the key")
	}
	r.hears(notHolder)
	if cmd := r.expect("withdraw a/x"); cmd.Key != nil {
		t.Error("the withdrawal is remembered under the key")
	}
	r.hears(notHolder)
	r.expectReleased([]string{"jobs/x"}, []string{"a/x"}, false)
}

// A release of all asks each group once, even if the lease has locks in several of its namespaces.
func TestReleaseOfAllAsksAGroupOnce(t *testing.T) {
	r := newReleaseRig(t, nil)
	r.expect("release")
	home := r.released("jobs/x")
	home.RemoteNamespaces = []string{r.namespaceNamed("a"), r.namespaceNamed("b"), r.namespaceNamed("far")}
	r.hears(home)
	r.expect("release all of a")
	r.hears(r.released("a/x", "b/x"))
	r.expect("release all of far")
	r.hears(notHolder)
	r.expectReleased([]string{"jobs/x", "a/x", "b/x"}, nil, false)
}

// R8: a release must not report success while a part has stored no outcome, because a late copy would carry it out.
func TestR8ReleaseInStepsNeedsEveryPart(t *testing.T) {
	full := &leasepb.Result{Code: leasepb.Code_QUOTA_EXCEEDED}
	r := newReleaseRig(t, aKey(1), "jobs/x", "a/x")
	home := r.released("jobs/x")
	home.ReleaseNumber, home.RemoteNamespaces = 7, []string{r.namespaceNamed("a")}
	r.hears(home)
	if part := r.asked.GetRelease(); part.ReleaseNumber != 7 || !slices.Equal(part.Namespaces, home.RemoteNamespaces) {
		t.Fatalf("sent %v", part)
	}
	r.hears(full)
	if _, err := r.done(); !errors.Is(err, api.ErrOutcomeUnknown) {
		t.Errorf("several locks: got %v", err)
	}

	r = newReleaseRig(t, aKey(1), "a/x")
	r.hears(notHolder)
	if r.expect("withdraw a/x").Key == nil {
		t.Error("a second copy of the withdrawal could abort a later transaction")
	}
	r.hears(cancelled)
	r.expect("release patiently a/x")
	r.hears(full)
	if _, err := r.done(); !errors.Is(err, api.ErrOutcomeUnknown) {
		t.Errorf("one lock: got %v", err)
	}
}
