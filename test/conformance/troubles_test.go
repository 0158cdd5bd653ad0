//go:build conformance

package conformance

import (
	"errors"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"lockd/client"
	"lockd/test/internal/adapter"
)

const troubleTTL = 10 * time.Second

// A trouble befalls a holder's process, or its way to the cluster, right after the grant. The holder keeps its lock,
// and is still told if it loses it.
type trouble struct {
	name string
	// begin starts the trouble, and returns the function that ends it.
	begin func(*scene, *adapter.Process) (end func())
	// isAtProxy gives the client one address, at the proxy. Otherwise it reaches the nodes directly.
	isAtProxy bool
	// mayCostLock accepts that the client gives the lock up, if it tells the work.
	mayCostLock bool
	// exempt says why some clients do not meet the trouble.
	exempt map[adapter.Client]string
}

const (
	diesWithoutMemory = "the runtime exits if its heap cannot grow"
	runsNoOtherCode   = "the application runs in another process"
)

var troubles = []trouble{
	{name: "full-proxy-slow-renewal", begin: atFullProxy(delayRenewal), isAtProxy: true},
	{name: "full-proxy-refused-renewal", begin: atFullProxy(refuseRenewal), isAtProxy: true},
	{name: "gateway-broken", begin: breakGateway(502, 504, 503, 500), isAtProxy: true},
	{name: "gateway-refuses", begin: breakGateway(404, 403, 400, 401, 429), isAtProxy: true},
	{name: "gateway-full", begin: failAtFullGateway, isAtProxy: true},
	{name: "gateway-election", begin: electBehindGateway, isAtProxy: true},
	{name: "no-descriptor", begin: (*scene).useUpDescriptors},
	{name: "no-thread", begin: (*scene).forbidThreads, exempt: map[adapter.Client]string{
		adapter.Go: "Go's runtime exits if the application needs a thread that it cannot start",
	}},
	{name: "no-memory", begin: inAdapter(adapter.NoMemory), mayCostLock: true, exempt: map[adapter.Client]string{
		adapter.Go: diesWithoutMemory, adapter.Run: diesWithoutMemory, adapter.Hold: diesWithoutMemory,
		adapter.JavaScript: diesWithoutMemory,
	}},
	{name: "busy-pools", begin: inAdapter(adapter.BusyPools), exempt: map[adapter.Client]string{
		adapter.Go: "goroutines are preempted, and need no pool", adapter.Run: runsNoOtherCode,
		adapter.Hold: runsNoOtherCode, adapter.Python: "the blocking client shares no pool with the application",
	}},
}

// troubleScenarios has each trouble with open nodes, and with three secured ones.
func troubleScenarios() (all []scenario) {
	plain := slices.Clone(firstRenewalScenarios)
	for _, tr := range troubles {
		plain = append(plain, scenario{name: tr.name, run: tr.run, exempt: tr.exempt})
	}
	for _, sc := range plain {
		sc.name, sc.needsCalm = "trouble-"+sc.name, true
		all = append(all, sc)
		sc.name, sc.isEncrypted = sc.name+"-secured", true
		all = append(all, sc)
	}
	return all
}

func (tr trouble) run(s *scene) {
	addrs := s.cluster.urls
	if tr.isAtProxy {
		addrs = s.proxy.addrs[:1]
	}
	c := s.startClientAt(addrs, troubleTTL, s.cluster.credentialFiles(s.t)...)
	holder := s.enter("the holder", c.Begin(adapter.Acquire(adapter.Forever, s.lock)))
	end := tr.begin(s, c)

	// The lock has to outlast the TTL of a renewal that was slow.
	_, err := s.rival(3*troubleTTL/2, longTTL).Lock(s.ctx, client.Exclusive(s.lock))
	if err == nil && !tr.mayCostLock {
		s.t.Fatalf("the client does not keep the lock: a rival has got it")
	}
	if err != nil && !errors.Is(err, client.ErrHeld) {
		s.t.Fatalf("the rival: %v", err)
	}
	if !tr.mayCostLock && !s.isHeld(holder.Call) {
		s.t.Fatalf("the client does not keep the lock: %v", holder.Release(s.ctx))
	}
	if err != nil {
		s.takeAwayFromClient(holder)
	}
	if err := holder.AwaitLoss(s.ctx); err != nil {
		s.t.Fatalf("the client does not report the loss: %v", err)
	}

	end()
	s.leaveLost(holder)
	s.release(s.acquire(c, adapter.Forever, s.other), s.other)
}

// takeAwayFromClient takes s.lock away, unless the client has just given it up.
func (s *scene) takeAwayFromClient(holder block) {
	s.t.Helper()
	body := map[string]any{"reason": "the holder hangs", "token": holder.tokens[0], "lock_delay": "0s"}
	if err := s.cluster.try(s.t, post(s.path(s.lock)+"/force-release", body), nil); err != nil && s.isHeldByClient(s.lock) {
		s.t.Fatalf("take the lock away: %v", err)
	}
}

// atFullProxy leaves new connections unanswered, and applies a fault to the next renewal.
func atFullProxy(f fault) func(*scene, *adapter.Process) func() {
	return func(s *scene, _ *adapter.Process) func() {
		s.proxy.isFull.Store(true)
		var isMet atomic.Bool
		s.proxy.inject(func(r request, forward handler) (response, error) {
			if r.is("keepalive") && !isMet.Swap(true) {
				return f(r, forward)
			}
			return forward(r)
		})
		return func() {
			if !isMet.Load() {
				s.t.Errorf("no renewal has met the fault")
			}
			s.proxy.isFull.Store(false)
		}
	}
}

func delayRenewal(r request, forward handler) (response, error) {
	time.Sleep(3 * time.Second)
	return forward(r)
}

func refuseRenewal(request, handler) (response, error) {
	return errorPage(http.StatusServiceUnavailable), nil
}

// inAdapter has the adapter cause a trouble, as the application would.
func inAdapter(kind adapter.Trouble) func(*scene, *adapter.Process) func() {
	return func(s *scene, c *adapter.Process) func() {
		set := func(kind adapter.Trouble) {
			if err := c.Begin(adapter.Command{Op: adapter.OpTrouble, Trouble: kind}).Wait(s.ctx); err != nil {
				s.t.Fatalf("set the trouble %s: %v", kind, err)
			}
		}
		set(kind)
		return func() { set(adapter.NoTrouble) }
	}
}

// Work that blocks its thread for longer than its TTL, as with execSync, keeps its lock.
func holderBlocksItsThread(s *scene) {
	command := adapter.Acquire(adapter.Forever, s.lock)
	command.BusyMillis = (shortTTL + 2*time.Second).Milliseconds()
	call := s.startClient(shortTTL).Begin(command)
	s.requireGrant(call, s.lock)
	s.requireKept(call, s.lock)
	s.release(call, s.lock)
}

// A job that blocks its thread for longer than its TTL, as with execSync, is not reported dead by other hosts.
func jobBlocksItsThread(s *scene) {
	const ttl = 6 * time.Second
	c, otherHost := s.startClient(ttl), s.startClient(longTTL)
	command := s.jobThat(adapter.Returns)
	command.BusyMillis = (2 * ttl).Milliseconds()
	run := s.startJob(c, command)
	time.Sleep(time.Until(run.startedAt.Add(ttl + time.Second))) // from then on, a silent holder would count as dead
	s.requireSkipped(otherHost, run.lock)
	s.finishJob(run)
}
