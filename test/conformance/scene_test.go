//go:build conformance

package conformance

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/internal/testing/proc"
	"lockd/test/internal/adapter"
)

const (
	// shortTTL is for scenarios that wait for an expiry, or outlast one. A client that has met its faults still has
	// about three seconds to spare, for a loaded machine.
	shortTTL = 12 * time.Second
	// longTTL outlasts the test: a lock that becomes free was released.
	longTTL = 10 * time.Minute
	// rivalWait is how long a rival waits for a lock that should become free. It only guards against hanging.
	rivalWait = 30 * time.Second
)

// A scene is one run of a scenario: a client with its own proxy and namespace, in a shared cluster. Its methods fail
// the test if the promise that they name is broken.
type scene struct {
	t           proc.T
	ctx         context.Context
	cluster     *cluster
	stranger    *cluster // another one, which the client must not use
	commandLine []string
	proxy       *proxy
	log         *log.Logger // shown after a failure
	transcript  *syncBuffer // the log, and the standard error of the client
	stderr      syncBuffer  // of the client alone
	startsFirst bool        // its client does not wait for one of the startSlots

	namespace   string
	lock, other string // two locks in the namespace
}

const clientOwner = "client under test"

var sceneCount atomic.Int64

func newScene(t proc.T, c, stranger *cluster, commandLine []string, flaw fault) *scene {
	ctx, cancel := context.WithCancel(context.Background())
	namespace, transcript := fmt.Sprint("scene", sceneCount.Add(1)), new(syncBuffer)
	s := &scene{
		t: t, ctx: ctx, cluster: c, commandLine: commandLine, log: log.New(transcript, "", log.Lmicroseconds),
		namespace: namespace, lock: namespace + "/lock", other: namespace + "/other",
		stranger: stranger, transcript: transcript,
	}
	s.proxy = startProxy(c, flaw, s.log)
	t.Cleanup(func() {
		cancel()
		s.proxy.close()
		if t.Failed() {
			t.Logf("transcript:\n%s", transcript)
		}
	})
	return s
}

// startSlots spreads out the starts of the adapters, which are most of the suite's work. Otherwise they would slow
// down the scenes that have begun.
var startSlots = make(chan struct{}, 2)

// startClient starts the client under test. env has variables such as "LOCKD_TOKEN=...".
func (s *scene) startClient(ttl time.Duration, env ...string) *adapter.Process {
	return s.startClientAt(s.proxy.addrs, ttl, env...)
}

func (s *scene) startClientAt(addrs []string, ttl time.Duration, env ...string) *adapter.Process {
	if !s.startsFirst {
		startSlots <- struct{}{}
		defer func() { <-startSlots }()
	}
	return adapter.Start(s.t, adapter.Options{
		CommandLine: s.commandLine, Addrs: addrs, Owner: clientOwner, TTL: ttl, Env: env,
		Stderr: io.MultiWriter(s.log.Writer(), &s.stderr), IsOneOfMany: true,
	})
}

// acquire has the client take locks.
func (s *scene) acquire(c *adapter.Process, wait time.Duration, locks ...string) *adapter.Call {
	s.t.Helper()
	call := c.Begin(adapter.Acquire(wait, locks...))
	s.requireGrant(call, locks...)
	return call
}

// requireGrant waits for the client's grant, and checks that the cluster has the same holder and tokens.
func (s *scene) requireGrant(call *adapter.Call, locks ...string) {
	s.t.Helper()
	tokens, err := call.AwaitGrant(s.ctx)
	if err != nil {
		s.t.Fatalf("the client does not get the lock: %v", err)
	}
	s.log.Printf("the client reports a grant with %v", tokens)
	var want []uint64
	for _, lock := range locks {
		for _, holder := range s.state(lock).Holders {
			if holder.Owner == clientOwner {
				want = append(want, holder.Token)
			}
		}
	}
	if !slices.Equal(tokens, want) {
		s.t.Fatalf("the client reports a grant that it does not have: tokens %v, in the cluster %v", tokens, want)
	}
}

// enqueue has the client wait for a lock that is held.
func (s *scene) enqueue(c *adapter.Process, lock string) *adapter.Call {
	s.t.Helper()
	call := c.Begin(adapter.Acquire(adapter.Forever, lock))
	s.awaitQueued(call, lock)
	return call
}

func (s *scene) awaitQueued(call *adapter.Call, lock string) {
	s.t.Helper()
	s.await("the client is in the queue", func() bool {
		s.requireWaiting(call)
		return slices.Contains(s.queue(lock), clientOwner)
	})
}

func (s *scene) requireWaiting(call *adapter.Call) {
	s.t.Helper()
	if call.WasGranted() {
		s.t.Fatalf("the client reports a grant while a rival holds the lock")
	}
	if call.IsDone() {
		s.t.Fatalf("the client has stopped waiting: %v", call.Wait(s.ctx))
	}
}

// requireNoGrant waits for the end of a call that must not get the locks, and returns its error.
func (s *scene) requireNoGrant(call *adapter.Call) error {
	s.t.Helper()
	_, err := call.AwaitGrant(s.ctx)
	if err == nil {
		s.t.Fatalf("the client reports a grant, want an error")
	}
	if adapter.OutcomeOf(err) == "" {
		s.t.Fatalf("the client's call does not end: %v", err)
	}
	return err
}

func (s *scene) isHeld(call *adapter.Call) bool {
	s.t.Helper()
	isHeld, err := call.IsHeld(s.ctx)
	if err != nil {
		s.t.Fatalf("check the lock: %v", err)
	}
	return isHeld
}

// requireKept checks that the client keeps a lock with shortTTL for longer than that, and knows it.
func (s *scene) requireKept(call *adapter.Call, lock string) {
	s.t.Helper()
	if _, err := s.rival(shortTTL+time.Second, shortTTL).Lock(s.ctx, client.Exclusive(lock)); err == nil {
		s.t.Fatalf("the client does not keep the lock: a rival has got it")
	} else if !errors.Is(err, client.ErrHeld) {
		s.t.Fatalf("the rival: %v", err)
	}
	if !s.isHeld(call) {
		s.t.Fatalf("the client does not keep the lock: %v", call.Release(s.ctx))
	}
}

// requireStopsFirst lets a rival get a lock that the client cannot keep. By then the client must know, and it must
// notify its user without being asked.
func (s *scene) requireStopsFirst(call *adapter.Call, lock string) {
	s.t.Helper()
	s.rivalTakes(lock)
	s.requireHasStopped(call)
}

// requireHasStopped is the rest of requireStopsFirst, once a rival has the lock.
func (s *scene) requireHasStopped(call *adapter.Call) {
	s.t.Helper()
	if s.isHeld(call) {
		s.t.Fatalf("two holders: the client believes that it holds the lock, and a rival has it")
	}
	if err := call.AwaitLoss(s.ctx); err != nil {
		s.t.Fatalf("the client does not report the loss: %v", err)
	}
	if err := call.Release(s.ctx); adapter.OutcomeOf(err) != adapter.Lost {
		s.t.Fatalf("the work ends with %v, want the outcome %s", err, adapter.Lost)
	}
}

// release has the client release its locks, and checks that they are free when it says so.
func (s *scene) release(call *adapter.Call, locks ...string) {
	s.t.Helper()
	if err := call.Release(s.ctx); err != nil {
		s.t.Fatalf("the client's release fails: %v", err)
	}
	for _, lock := range locks {
		if s.isHeldByClient(lock) {
			s.t.Fatalf("the client has not released %s", lock)
		}
	}
}

// rival returns a client that reaches the nodes directly.
func (s *scene) rival(wait, ttl time.Duration) *client.Client {
	c := s.cluster.newClient()
	c.Owner, c.MaxWait, c.TTL = "rival", wait, ttl
	s.t.Cleanup(func() {
		if err := c.Close(); err != nil {
			s.t.Errorf("close the rival: %v", err)
		}
	})
	return c
}

// rivalTakes has a rival wait for a lock. It returns the function that releases it.
func (s *scene) rivalTakes(lock string) (release func()) {
	s.t.Helper()
	return s.rivalHolds(client.Exclusive(lock))
}

// rivalHolds is rivalTakes for any mode.
func (s *scene) rivalHolds(want client.Want) (release func()) {
	s.t.Helper()
	lock := want.Name
	l, err := s.rival(rivalWait, longTTL).Lock(s.ctx, want)
	if err != nil {
		s.t.Fatalf("the lock does not become free: %v", err)
	}
	s.log.Printf("a rival holds %s", lock)
	return func() {
		s.t.Helper()
		if err := l.Unlock(); err != nil {
			s.t.Fatalf("the rival's release: %v", err)
		}
		s.log.Printf("the rival has released %s", lock)
	}
}

func (s *scene) path(lock string) string {
	s.t.Helper()
	name, err := client.ParseName(lock)
	if err != nil {
		s.t.Fatal(err)
	}
	return name.Path()
}

// state reads a lock from the cluster.
func (s *scene) state(lock string) (state api.LockState) {
	s.t.Helper()
	s.cluster.do(s.t, client.Request{Method: http.MethodGet, Path: s.path(lock)}, &state)
	return state
}

func (s *scene) isHeldByClient(lock string) bool {
	s.t.Helper()
	return slices.ContainsFunc(s.state(lock).Holders, func(h api.Holder) bool { return h.Owner == clientOwner })
}

// queue returns the owners that wait for a lock, in order.
func (s *scene) queue(lock string) (owners []string) {
	s.t.Helper()
	for _, waiter := range s.state(lock).Queue {
		owners = append(owners, waiter.Owner)
	}
	return owners
}

func (s *scene) await(description string, condition func() bool) {
	s.t.Helper()
	await(s.t, description, condition)
	s.log.Print(description)
}

// await polls less often than proc.Eventually, because dozens of scenes do so at the same time.
func await(t proc.T, description string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(proc.Patience); !condition(); time.Sleep(250 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("not within %v: %s", proc.Patience, description)
		}
	}
}

type syncBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *syncBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *syncBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}
