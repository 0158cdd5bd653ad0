package sharding

import (
	"context"
	crand "crypto/rand"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/consensus"
	"lockd/internal/testing/soak"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/datagroup"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// world is a group with its possible leaders, as a router sees them. The steps of the
// script answer the router's requests.
type world struct {
	t      *testing.T
	router *Router

	mu      sync.Mutex
	status  consensus.ReplicaStatus
	changed chan struct{}
	script  []step
	asked   []asked
	open    []func(*leasepb.Result, error) // sent, not yet answered
	told    int                            // number of tasks posted to the group's goroutine
}

// step answers one request with a result or an error, or not at all if silent.
type step struct {
	code   leasepb.Code
	err    error
	silent bool
	then   func()        // called before the answer
	after  time.Duration // how long the answer takes
}

// asked is a command that was sent.
type asked struct {
	to   consensus.NodeID
	term uint64
	cmd  *leasepb.Command
}

const (
	here  consensus.NodeID = 1
	there consensus.NodeID = 2
)

func newWorld(t *testing.T, script ...step) *world {
	w := &world{t: t, changed: make(chan struct{}), script: script}
	began := time.Now()
	core := NewCore(CoreConfig{
		Requests:   routing.Config{Self: here, Boot: selfBoot, Now: func() time.Duration { return time.Since(began) }, AfterFunc: afterFunc, WallClock: time.Now, RandomSource: crand.Reader},
		DataGroups: datagroup.Config{ElectionTimeout: election},
	})
	core.AdoptedTopology.Publish(&routing.Topology{ClusterID: "c", ClusterFormat: lease.Format, RingEpoch: 1, LongestTTL: time.Hour, Ring: ring.New([]ring.GroupWeight{{Group: 1, Weight: 1}, {Group: 2, Weight: 1}})})
	core.Peers, core.LocalReplica = w, func(consensus.GroupID) routing.GroupClient { return w }
	w.router = newRouter(core, zerolog.Nop())
	w.leads(there, 5)
	t.Cleanup(func() { // ends the Cancels that continue in the background
		core.Closed.Store(true)
		w.leads(0, 0)
	})
	return w
}

// leads makes a node the leader in a term; node 0 means no leader.
func (w *world) leads(node consensus.NodeID, term uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.status = consensus.ReplicaStatus{Leader: node, Term: term, IsLeading: node == here}
	close(w.changed)
	w.changed = make(chan struct{})
}

func (w *world) ask(to consensus.NodeID, term uint64, command []byte, done func(*leasepb.Result, error)) {
	cmd, err := lease.DecodeCommand(command)
	if err != nil {
		w.t.Errorf("sent a request that cannot be decoded: %v", err)
	}
	w.mu.Lock()
	w.asked = append(w.asked, asked{to, term, cmd})
	if len(w.script) == 0 {
		w.script = []step{{silent: true}}
	}
	st := w.script[0]
	w.script = w.script[1:]
	if st.silent {
		w.open = append(w.open, done)
	}
	w.mu.Unlock()
	if st.then != nil {
		st.then()
	}
	answer := func() {
		if st.err != nil {
			done(nil, st.err)
			return
		}
		done(&leasepb.Result{Code: st.code, Lease: cmd.GetAcquire().GetLease(), Cancelled: cmd.GetCancel() != nil}, nil)
	}
	switch {
	case st.silent:
	case st.after > 0:
		time.AfterFunc(st.after, answer)
	default:
		answer()
	}
}

func (w *world) Propose(p consensus.Proposal) {
	w.ask(here, p.RequiredTerm, p.Data, func(r *leasepb.Result, err error) {
		if err != nil {
			p.Done(nil, err)
			return
		}
		p.Done(r, nil)
	})
}

func (w *world) Call(to consensus.NodeID, payload []byte, done func([]byte, error)) func() {
	var req shardpb.Request
	if err := proto.Unmarshal(payload, &req); err != nil {
		w.t.Error(err)
	}
	w.ask(to, req.Term, req.GetCommand(), func(r *leasepb.Result, err error) {
		if errors.Is(err, consensus.ErrLinkLost) || errors.Is(err, consensus.ErrUnreachable) {
			done(nil, err)
			return
		}
		done(routing.EncodeResponse(r, err), nil)
	})
	return func() {}
}

func (w *world) Query(any, func(any, error)) { w.t.Error("a query") }

func (w *world) ChangeMember(c consensus.MemberChangeRequest) {
	c.Done(consensus.ErrUnknownChange)
}

func (w *world) Progress() []consensus.PeerProgress { return nil }

func (w *world) TransferLeader(consensus.NodeID) error { return nil }

func (w *world) PostTask(func(time.Duration)) { w.told++ }

func (w *world) AppliedIndex() uint64 { return 0 }

func (w *world) Status() consensus.ReplicaStatus {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.status
}

func (w *world) OnStatusChange(f func()) (cancel func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	changed, cancelled := w.changed, make(chan struct{})
	go func() {
		select {
		case <-changed:
			f()
		case <-cancelled:
		}
	}()
	return sync.OnceFunc(func() { close(cancelled) })
}

func (w *world) do(cmd *leasepb.Command) (*leasepb.Result, error) {
	return w.router.ExecuteCommand(context.Background(), cmd)
}

// expect compares the commands that were sent: their kinds, receivers and terms.
func (w *world) expect(want ...asked) {
	w.t.Helper()
	if len(w.asked) != len(want) {
		w.t.Fatalf("asked %d times, want %d: %v", len(w.asked), len(want), w.asked)
	}
	for i, a := range w.asked {
		if a.to != want[i].to || a.term != want[i].term {
			w.t.Errorf("request %d went to node %d for term %d, want %d and %d", i, a.to, a.term, want[i].to, want[i].term)
		}
	}
}

func notLeader(leader consensus.NodeID, term uint64) error {
	return &consensus.NotLeaderError{Group: 1, Leader: leader, Term: term}
}

func withLease(wait time.Duration) *leasepb.Command {
	cmd := oneShot("jobs", "l", time.Minute, wait)
	id := leaseID(1)
	cmd.GetAcquire().OneShot, cmd.GetAcquire().Lease = nil, id[:]
	return cmd
}

func TestRequestGoesToTheLeaderWithItsTerm(t *testing.T) {
	inBubble(t, testRequestGoesToTheLeaderWithItsTerm)
}

func testRequestGoesToTheLeaderWithItsTerm(t *testing.T) {
	for _, leader := range []consensus.NodeID{here, there} {
		w := newWorld(t, step{})
		w.leads(leader, 5)
		if _, err := w.do(oneShot("jobs", "l", time.Minute, 0)); err != nil {
			t.Fatal(err)
		}
		w.expect(asked{to: leader, term: 5})
		a := w.asked[0].cmd.GetAcquire()
		if lease.IDFromBytes(a.Lease).HomeHash() != lease.HashNamespace("jobs") || a.Attempt.Boot != selfBoot || a.Attempt.Id == 0 {
			t.Errorf("sent lease %v, attempt %v", lease.IDFromBytes(a.Lease), a.Attempt)
		}
	}
}

func TestRefusalsAreErrors(t *testing.T) { inBubble(t, testRefusalsAreErrors) }

func testRefusalsAreErrors(t *testing.T) {
	w := newWorld(t, step{code: leasepb.Code_LOCK_HELD}, step{code: leasepb.Code_LEASE_NOT_FOUND})
	var held *lease.LockHeldError
	if _, err := w.do(oneShot("jobs", "l", time.Minute, 0)); !errors.As(err, &held) {
		t.Errorf("lock held: %v", err)
	}
	if _, err := w.do(withLease(0)); !errors.Is(err, lease.ErrLeaseNotFound) {
		t.Errorf("no lease: %v", err)
	}
}

func TestRequestCertainlyNotDoneIsRepeatedAtTheNextLeader(t *testing.T) {
	for name, refusal := range map[string]error{
		"not leader": notLeader(0, 5), "unreachable": consensus.ErrUnreachable, "no group": consensus.ErrNoGroup, "stopping": consensus.ErrStopped,
	} {
		runInBubble(t, name, func(t *testing.T) {
			w := newWorld(t)
			w.script = []step{{err: refusal, then: func() { w.leads(here, 6) }}, {}}
			if _, err := w.do(oneShot("jobs", "l", time.Minute, 0)); err != nil {
				t.Fatal(err)
			}
			w.expect(asked{to: there, term: 5}, asked{to: here, term: 6})
		})
	}
}

func TestHintOfANewerLeaderIsFollowed(t *testing.T) {
	inBubble(t, testHintOfANewerLeaderIsFollowed)
}

func testHintOfANewerLeaderIsFollowed(t *testing.T) {
	w := newWorld(t, step{err: notLeader(3, 7)}, step{})
	if _, err := w.do(oneShot("jobs", "l", time.Minute, 0)); err != nil {
		t.Fatal(err)
	}
	w.expect(asked{to: there, term: 5}, asked{to: 3, term: 7})
}

// A new group gets its ranges by an entry of its first leader, so its earlier refusals are temporary.
func TestRequestIsRepeatedAfterWrongGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, step{code: leasepb.Code_WRONG_GROUP}, step{code: leasepb.Code_WRONG_GROUP}, step{})
		if _, err := w.do(withLease(0)); err != nil {
			t.Fatal(err)
		}
		if len(w.asked) != 3 {
			t.Errorf("asked %d times", len(w.asked))
		}
	})
}

func TestNoLeaderIsUnavailableInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.leads(0, 5)
		began := time.Now()
		_, err := w.do(oneShot("jobs", "l", time.Minute, 0))
		var unavailable *api.UnavailableError
		if !errors.As(err, &unavailable) || unavailable.RetryAfter <= 0 {
			t.Errorf("%v", err)
		}
		if took := time.Since(began); took < routing.LeaderTimeout || took > routing.LeaderTimeout+routing.RetryPause {
			t.Errorf("took %v", took)
		}
	})
}

func TestOverloadedIsUnavailableAtOnce(t *testing.T) {
	inBubble(t, testOverloadedIsUnavailableAtOnce)
}

func testOverloadedIsUnavailableAtOnce(t *testing.T) {
	w := newWorld(t, step{err: consensus.ErrOverloaded})
	_, err := w.do(oneShot("jobs", "l", time.Minute, 0))
	if !errors.As(err, new(*api.UnavailableError)) {
		t.Errorf("%v", err)
	}
	w.expect(asked{to: there, term: 5})
}

// If the outcome of a one-shot acquire is unknown, the next leader gets it under the same
// number, and finds the lease if there is one.
func TestRepeatedOneShotJoinsTheExistingRequest(t *testing.T) {
	for name, unknown := range map[string]error{
		"outcome unknown": consensus.ErrOutcomeUnknown, "link lost": consensus.ErrLinkLost, "queued": routing.ErrLeaderChanged,
	} {
		runInBubble(t, name, func(t *testing.T) {
			w := newWorld(t)
			w.script = []step{{err: unknown, then: func() { w.leads(here, 6) }}, {}}
			if _, err := w.do(oneShot("jobs", "l", time.Minute, time.Minute)); err != nil {
				t.Fatal(err)
			}
			w.expect(asked{to: there, term: 5}, asked{to: here, term: 6})
			first, second := w.asked[0].cmd.GetAcquire(), w.asked[1].cmd.GetAcquire()
			if w.noLeaseMadeTwice(); !proto.Equal(w.asked[1].cmd.Request, second.Attempt) || second.OneShot == nil {
				t.Errorf("asked for %v, then for %v", first, second)
			}
			if first.Attempt.Id != second.Attempt.Id || first.Attempt.SendCount >= second.Attempt.SendCount {
				t.Errorf("attempt %v, then %v: the later try must replace the earlier one", first.Attempt, second.Attempt)
			}
		})
	}
}

// R27: every command is sent again after a lost answer, under its key or its number.
func TestUnknownOutcomes(t *testing.T) {
	id := leaseID(1)
	ref := func(token uint64) *leasepb.Command {
		return release(&leasepb.Grant{Namespace: "jobs", Lock: "l", Lease: id[:], Token: token})
	}
	force := func(token uint64) *leasepb.Command {
		return &leasepb.Command{Op: &leasepb.Command_ForceRelease{ForceRelease: &leasepb.ForceRelease{Lock: &leasepb.LockRef{Namespace: "jobs", Lock: "l"}, Token: token}}}
	}
	keyed := func(cmd *leasepb.Command) *leasepb.Command {
		cmd.Key = &leasepb.IdempotencyKey{Hash: make([]byte, 16), BodyHash: make([]byte, 16)}
		return cmd
	}
	create := &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{
		Lease: id[:], Namespace: "jobs", New: &leasepb.NewLease{TtlMs: 1000}}}}
	all := &leasepb.Command{Op: &leasepb.Command_Release{Release: &leasepb.Release{Lease: id[:], Multi: true, Namespace: "jobs"}}}
	for name, cmd := range map[string]*leasepb.Command{
		"acquire with a lease":            withLease(0),
		"acquire with a key":              keyed(oneShot("jobs", "l", time.Minute, 0)),
		"create a lease":                  create,
		"end a lease":                     {Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id[:]}}},
		"release with a token":            ref(7),
		"release with a key":              keyed(ref(0)),
		"release without a token":         ref(0),
		"release of all that a lease has": all,
		"force-release with a token":      force(7),
		"force-release without a token":   force(0),
	} {
		runInBubble(t, name, func(t *testing.T) {
			w := newWorld(t)
			w.script = []step{{err: consensus.ErrOutcomeUnknown, then: func() { w.leads(here, 6) }}, {}}
			if _, err := w.do(cmd); errors.Is(err, api.ErrOutcomeUnknown) || len(w.asked) != 2 {
				t.Fatalf("%v after %d sends", err, len(w.asked))
			}
			first, again := w.asked[0].cmd, w.asked[1].cmd
			if first.Request == nil || !proto.Equal(first.Key, again.Key) || first.Request.GetId() != again.Request.GetId() {
				t.Errorf("sent %v, then %v", first, again)
			}
			w.noLeaseMadeTwice()
		})
	}
}

// noLeaseMadeTwice checks that no two commands create a lease with the same id.
func (w *world) noLeaseMadeTwice() {
	w.t.Helper()
	made := map[lease.ID]bool{}
	for _, a := range w.asked {
		id := lease.IDFromBytes(a.cmd.GetCreateLease().GetLease())
		if a.cmd.GetAcquire().GetOneShot() != nil {
			id = lease.IDFromBytes(a.cmd.GetAcquire().Lease)
		}
		if id == (lease.ID{}) {
			continue
		}
		if made[id] {
			w.t.Errorf("lease %v was made twice", id)
		}
		made[id] = true
	}
}

// After any sequence of failures, a router has created no lease id twice, has counted the
// sends of one request, and answers in time.
func TestRandomFailures(t *testing.T) {
	seed := soak.Seed(1)
	r := rand.New(rand.NewPCG(seed, 2))
	failures := []error{
		notLeader(0, 5), notLeader(there, 9), consensus.ErrUnreachable, consensus.ErrLinkLost, consensus.ErrOutcomeUnknown, routing.ErrLeaderChanged, consensus.ErrStopped,
	}
	for range 300 {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			for range r.IntN(12) {
				st := step{err: failures[r.IntN(len(failures))]}
				if slow := time.Duration(r.IntN(800)) * time.Millisecond; r.IntN(2) == 0 {
					st.after = slow
				}
				if r.IntN(3) == 0 {
					node, term := consensus.NodeID(r.IntN(3)), uint64(5+r.IntN(4))
					st.then = func() { w.leads(node, max(term, w.Status().Term)) }
				}
				if r.IntN(6) == 0 {
					st = step{code: leasepb.Code_LEASE_NOT_FOUND}
				}
				w.script = append(w.script, st)
			}
			w.script = append(w.script, step{then: nil})
			began, wait := time.Now(), time.Duration(r.IntN(2))*time.Second
			_, err := w.do(oneShot("jobs", "l", time.Minute, wait))
			if took := time.Since(began); took > wait+5*time.Second {
				t.Errorf("seed %d: took %v", seed, took)
			}
			synctest.Wait()
			w.noLeaseMadeTwice()
			var last *leasepb.Acquire
			for _, a := range w.asked {
				acquire := a.cmd.GetAcquire()
				if acquire == nil {
					continue
				}
				if last != nil && (acquire.Attempt.Id != last.Attempt.Id || acquire.Attempt.SendCount <= last.Attempt.SendCount) {
					t.Errorf("seed %d: %v was sent after %v", seed, acquire, last)
				}
				last = acquire
			}
			if t.Failed() {
				t.Logf("seed %d: %v after %v", seed, err, w.asked)
			}
		})
	}
}

func TestRepeatedWaitHasTheRemainingTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.script = []step{{silent: true}, {}}
		go func() {
			time.Sleep(4 * time.Second)
			w.leads(here, 6)
			w.open[0](nil, routing.ErrLeaderChanged)
		}()
		if _, err := w.do(withLease(10 * time.Second)); err != nil {
			t.Fatal(err)
		}
		if left := w.asked[1].cmd.GetAcquire().WaitMs; left != 6000 {
			t.Errorf("%d ms are left of 10 s after 4 s", left)
		}
	})
}

// A request that may be in a queue looks for the next leader until its wait is over.
func TestWaitContinuesWithoutALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.leads(there, 5)
		time.AfterFunc(5*time.Second, func() { w.leads(there, 6) })
		w.script = []step{{err: consensus.ErrLinkLost, then: func() { w.leads(0, 5) }}, {}}
		if _, err := w.do(withLease(10 * time.Second)); err != nil {
			t.Fatal(err)
		}
	})
}

// A waiting request that has never reached a leader fails as early as any other request.
func TestWaitWithoutALeaderIsRefusedSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.leads(0, 5)
		began := time.Now()
		_, err := w.do(withLease(10 * time.Second))
		if took := time.Since(began); !errors.As(err, new(*api.UnavailableError)) || took > routing.LeaderTimeout+routing.RetryPause {
			t.Fatalf("%v after %s", err, took)
		}
	})
}

// If the client disconnects, its queue entries and one-shot leases are removed.
func TestRequestOfADisconnectedClientIsCancelled(t *testing.T) {
	for name, cmd := range map[string]*leasepb.Command{"one-shot": oneShot("jobs", "l", time.Minute, time.Minute), "with a lease": withLease(time.Minute)} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.script = []step{{silent: true}, {err: notLeader(0, 5), then: func() { w.leads(here, 6) }}, {}}
				ctx, cancel := context.WithCancel(context.Background())
				time.AfterFunc(time.Second, cancel)
				_, err := w.router.ExecuteCommand(ctx, cmd)
				if !errors.Is(err, context.Canceled) && !errors.Is(err, api.ErrOutcomeUnknown) {
					t.Errorf("%v", err)
				}
				if len(w.asked) != 3 || w.asked[2].cmd.GetCancel() == nil || w.asked[2].to != here {
					t.Errorf("asked %v", w.asked)
				}
			})
		})
	}
}

// Only the answer to the latest question counts, and none is taken for that to a later request.
func TestLateAnswersAreIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, step{silent: true}, step{silent: true}, step{after: time.Second})
		answerLate := func(question int, r *leasepb.Result, err error) {
			w.mu.Lock()
			answer := w.open[question]
			w.mu.Unlock()
			answer(r, err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		time.AfterFunc(2*time.Second, func() { answerLate(0, &leasepb.Result{}, nil) })
		began := time.Now()
		if _, err := w.router.ExecuteCommand(ctx, withLease(time.Minute)); err == nil || time.Since(began) < routing.GoneWithin {
			t.Errorf("%v after %s: the answer to the acquire was taken for that to its cancellation", err, time.Since(began))
		}
		w.expect(asked{to: there, term: 5}, asked{to: there, term: 5})
		time.AfterFunc(time.Second/2, func() { answerLate(1, nil, consensus.ErrOverloaded) })
		if _, err := w.do(withLease(0)); err != nil {
			t.Errorf("the next request got the answer to the one before: %v", err)
		}
	})
}

// If a namespace moves to another group, a request is abandoned in the group that received
// it, because its queue entry or promise is there.
func TestCancelGoesToTheGroupThatWasAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, to := newWorld(t), newWorld(t, step{})
		from.leads(here, 5)
		to.leads(here, 5)
		ring := func(group consensus.GroupID) *ring.Ring {
			return ring.New([]ring.GroupWeight{{Group: group, Weight: 1}})
		}
		r := from.router
		r.core.LocalReplica = func(id consensus.GroupID) routing.GroupClient {
			if id == 1 {
				return from
			}
			return to
		}
		r.core.AdoptedTopology.Publish(&routing.Topology{ClusterID: "c", ClusterFormat: lease.Format, RingEpoch: 2, Ring: ring(1)})
		ctx, leave := context.WithCancel(t.Context())
		go func() {
			time.Sleep(time.Second)
			r.core.AdoptedTopology.Publish(&routing.Topology{ClusterID: "c", ClusterFormat: lease.Format, RingEpoch: 3, Ring: ring(2)})
			leave()
		}()
		if _, err := r.ExecuteCommand(ctx, withLease(time.Minute)); err == nil {
			t.Error("it was answered")
		}
		if from.told != 1 || to.told != 0 {
			t.Errorf("the group that was asked got %d cancels, the other %d", from.told, to.told)
		}
	})
}

// The status of a stopped replica names its last known leader forever. Waiting requests
// must use the newer status of the group.
func TestRemovedReplicaGivesNoLeaderHint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gone := newWorld(t, step{err: consensus.ErrLinkLost})
		now := newWorld(t, step{})
		now.leads(here, 6)
		var stopped atomic.Bool
		gone.script[0].then = func() { stopped.Store(true) }
		gone.router.core.LocalReplica = func(consensus.GroupID) routing.GroupClient {
			if stopped.Load() {
				return now
			}
			return gone
		}
		began := time.Now()
		if r, err := gone.do(withLease(time.Minute)); err != nil || r.Code != leasepb.Code_OK || time.Since(began) > time.Second {
			t.Errorf("%v, %v after %s", r, err, time.Since(began))
		}
		if len(gone.asked) != 1 || len(now.asked) != 1 {
			t.Errorf("with the old replica's hint it asked %v, with the new one's %v", gone.asked, now.asked)
		}
	})
}

// The leader of a remote group is guessed. If one node does not answer, the router tries
// the next one, which names the leader.
func TestLeaderElsewhereIsFound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const third consensus.NodeID = 3
		w := newWorld(t, step{err: consensus.ErrUnreachable}, step{err: &consensus.NotLeaderError{Group: 1, Leader: there, Term: 9}}, step{}, step{})
		r := w.router
		r.core.AdoptedTopology.Publish(&routing.Topology{ClusterID: "c", ClusterFormat: lease.Format, RingEpoch: 2, Ring: ring.New([]ring.GroupWeight{{Group: 1, Weight: 1}}), DataGroups: []*shardpb.Group{
			{Group: 1, Replicas: []uint64{uint64(here), uint64(there), uint64(third)}},
		}})
		r.core.LocalReplica = func(consensus.GroupID) routing.GroupClient { return nil }
		for range 2 {
			if _, err := w.do(withLease(0)); err != nil {
				t.Fatal(err)
			}
		}
		w.expect(asked{to: there, term: routing.GuessTerm}, asked{to: third, term: routing.GuessTerm}, asked{to: there, term: 9}, asked{to: there, term: 9})
	})
}

// R13: every request is answered at most five seconds after its wait is over.
func TestEveryRequestIsAnsweredInTime(t *testing.T) {
	for name, tc := range map[string]struct {
		cmd  *leasepb.Command
		wait time.Duration
	}{
		"a try":            {oneShot("jobs", "l", time.Minute, 0), 0},
		"a wait":           {oneShot("jobs", "l", time.Minute, time.Minute), time.Minute},
		"a lease's wait":   {withLease(time.Minute), time.Minute},
		"an end of a wait": {&leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: make([]byte, 20)}}}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t) // gives no answers
				began := time.Now()
				_, err := w.do(tc.cmd)
				if !errors.Is(err, api.ErrOutcomeUnknown) {
					t.Errorf("%v", err)
				}
				if took := time.Since(began); took > tc.wait+5*time.Second {
					t.Errorf("took %v", took)
				}
			})
		})
	}
}

func TestWaitsEndWhenTheNodeStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.script = []step{{silent: true}, {}}
		time.AfterFunc(time.Second, func() { close(w.router.stopping) })
		_, err := w.do(oneShot("jobs", "l", time.Minute, time.Minute))
		if err != routing.ErrStopping {
			t.Errorf("%v", err)
		}
		if len(w.asked) != 2 || w.asked[1].cmd.GetCancel() == nil {
			t.Errorf("asked %v", w.asked)
		}
	})
}

// An acquire goes to the home group of its lease, a release to the group of its first lock.
// Locks in several groups are no error.
func TestFirstGroupOfACommand(t *testing.T) {
	w := newWorld(t)
	ring := w.router.core.AdoptedTopology.Current().Ring
	mine, other := "jobs", ""
	for _, name := range []string{"a", "b", "c", "d", "e", "f", "g", "h"} {
		if ring.GroupForHash(lease.HashNamespace(name)) != ring.GroupForHash(lease.HashNamespace(mine)) {
			other = name
		}
	}
	several := oneShot(mine, "l", time.Minute, 0)
	several.GetAcquire().Locks = append(several.GetAcquire().Locks, &leasepb.LockRequest{Namespace: other, Lock: "l", Permits: 1})
	id := lease.NewID(mine, [12]byte{1})
	release := &leasepb.Command{Op: &leasepb.Command_Release{Release: &leasepb.Release{
		Lease: id[:], Locks: []*leasepb.ReleaseRef{{Namespace: other, Lock: "l"}},
	}}}
	for name, c := range map[string]struct {
		cmd   *leasepb.Command
		first string
	}{"locks of two groups": {several, mine}, "a lock elsewhere": {release, other}} {
		e, _, err := w.router.core.NewCommand(c.cmd)
		if err != nil || e.Group() != ring.GroupForHash(lease.HashNamespace(c.first)) {
			t.Errorf("%s goes to group %d: %v", name, e.Group(), err)
		}
	}
}

// The Cancel must name the attempt that may be in the queue, and not a later one.
func TestAbandonCancelsTheQueuedAttempt(t *testing.T) {
	inBubble(t, testAbandonCancelsTheQueuedAttempt)
}

func testAbandonCancelsTheQueuedAttempt(t *testing.T) {
	ctx, gone := context.WithCancel(t.Context())
	w := newWorld(t)
	w.script = []step{
		{err: routing.ErrLeaderChanged, then: func() { w.leads(there, 6) }}, // the first attempt is in the queue
		{err: notLeader(0, 6), then: gone},                                  // the second one is certainly not
		{code: leasepb.Code_OK}, {code: leasepb.Code_OK}, {code: leasepb.Code_OK},
	}
	w.router.ExecuteCommand(ctx, withLease(time.Minute))
	first := w.asked[0].cmd.GetAcquire().Attempt
	for _, a := range w.asked {
		if c := a.cmd.GetCancel(); c != nil && c.Attempt.Id == first.Id && c.Attempt.SendCount >= first.SendCount {
			return
		}
	}
	t.Errorf("no Cancel covers attempt %v", first)
}

// A waiting multi-lock is told only the locks that block it in the requested mode.
func TestBlockingLocks(t *testing.T) {
	held := func(mode leasepb.Mode, limit, permits int64, isOwn bool) *leasepb.LockView {
		return &leasepb.LockView{Mode: mode, Limit: limit, Permits: permits, Found: isOwn, Holders: []*leasepb.Holder{{}}}
	}
	const exclusive, shared, permit = leasepb.Mode_MODE_EXCLUSIVE, leasepb.Mode_MODE_SHARED, leasepb.Mode_MODE_PERMIT
	for name, test := range map[string]struct {
		view *leasepb.LockView
		mode leasepb.Mode
		want bool
	}{
		"free":                             {&leasepb.LockView{}, exclusive, false},
		"held by another":                  {held(exclusive, 0, 1, false), exclusive, true},
		"held by itself":                   {held(exclusive, 0, 1, true), exclusive, false},
		"shared, and an exclusive request": {held(shared, 0, 1, false), exclusive, true},
		"shared":                           {held(shared, 0, 1, false), shared, false},
		"permits left":                     {held(permit, 3, 1, false), permit, false},
		"too few permits left":             {held(permit, 3, 2, false), permit, true},
		"reserved":                         {&leasepb.LockView{Reserved: true}, shared, true},
		"closed":                           {&leasepb.LockView{InLockDelay: true}, shared, true},
		"shared, and others wait":          {&leasepb.LockView{Mode: shared, Holders: []*leasepb.Holder{{}}, QueueLength: 1}, shared, true},
		"held by itself, others wait":      {&leasepb.LockView{Found: true, Holders: []*leasepb.Holder{{}}, QueueLength: 1}, exclusive, false},
	} {
		if got := blocksRequest(test.view, &leasepb.LockRequest{Mode: test.mode, Permits: 2}); got != test.want {
			t.Errorf("%s: %v, want %v", name, got, test.want)
		}
	}
}

// If a part of a grant has ended before its client was told, the rest is taken back.
func TestRefusalEndsWhatAnEarlierAttemptMayHold(t *testing.T) {
	inBubble(t, testRefusalEndsWhatAnEarlierAttemptMayHold)
}

func testRefusalEndsWhatAnEarlierAttemptMayHold(t *testing.T) {
	w := newWorld(t)
	w.script = []step{
		{err: routing.ErrLeaderChanged, then: func() { w.leads(there, 6) }},
		{code: leasepb.Code_NOT_HOLDER},
		{code: leasepb.Code_OK},
	}
	if _, err := w.do(oneShot("jobs", "l", time.Minute, time.Minute)); !errors.Is(err, api.ErrOutcomeUnknown) {
		t.Errorf("answered %v", err)
	}
	if len(w.asked) != 3 || w.asked[2].cmd.GetCancel() == nil {
		t.Errorf("asked %v", w.asked)
	}
}

// A node can be replaced in a group while it is down, or while its replica looks away. The replica
// then names no leader, or its last one for ever, and must not keep requests from the present one.
func TestReplacedReplicaDoesNotRouteRequests(t *testing.T) {
	w := newWorld(t)
	core := w.router.core
	core.AdoptedTopology.Publish(&routing.Topology{Ring: ring.New([]ring.GroupWeight{{Group: 1, Weight: 1}}), DataGroups: []*shardpb.Group{{Group: 1, Replicas: []uint64{uint64(here), uint64(there), 3}}}})
	for _, test := range []struct {
		name             string
		voters, learners []consensus.NodeID
		isRemote         bool
	}{
		{"new", nil, nil, true},
		{"voter", []consensus.NodeID{here, there}, nil, false},
		{"learner", []consensus.NodeID{there}, []consensus.NodeID{here}, false},
		{"replaced", []consensus.NodeID{there, 3}, nil, true},
	} {
		w.status = consensus.ReplicaStatus{Leader: there, Term: 5, Voters: test.voters, Learners: test.learners}
		if _, isRemote := core.FindGroup(1).(routing.RemoteGroup); isRemote != test.isRemote {
			t.Errorf("%s: routed by the remote group: %t", test.name, isRemote)
		}
	}
}

// A replica that does not campaign is never told that it was removed while its node was down.
func TestLeaderlessReplicaRoutesRequestsOnlyIfItCampaigns(t *testing.T) {
	w := newWorld(t)
	core := w.router.core
	both := []consensus.NodeID{here, there}
	for name, test := range map[string]struct {
		status   consensus.ReplicaStatus
		wanted   int // replicas
		isRemote bool
	}{
		"voter":                 {consensus.ReplicaStatus{Voters: both}, 2, false},
		"voter during a change": {consensus.ReplicaStatus{Voters: both, IsChangingMembers: true}, 2, true},
		"voter during a move":   {consensus.ReplicaStatus{Voters: both}, 1, true},
		"learner":               {consensus.ReplicaStatus{Voters: both[1:], Learners: both[:1]}, 2, true},
	} {
		core.AdoptedTopology.Publish(&routing.Topology{
			Ring: ring.New([]ring.GroupWeight{{Group: 1, Weight: 1}}), ReplicationFactor: test.wanted,
			DataGroups: []*shardpb.Group{{Group: 1, Replicas: []uint64{uint64(here), uint64(there)}}},
		})
		w.status = test.status
		if _, isRemote := core.FindGroup(1).(routing.RemoteGroup); isRemote != test.isRemote {
			t.Errorf("%s: routed by the remote group: %t", name, isRemote)
		}
	}
}
