//go:build conformance

package conformance

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/test/internal/adapter"
)

// A scenario is one rule for a client, such as those of docs/any-language.md, as its users would notice it.
type scenario struct {
	name           string
	run            func(*scene)
	isSecured      bool // it needs the secured cluster
	rotatesKey     bool // it needs the cluster whose lease key can be rotated
	isForLibraries bool // it does not apply to lockd run and lockd hold
	isForScripts   bool // it also applies to with-lock and run-job
	isLong         bool // it waits for longer than all others take, so it starts first
	isEncrypted    bool // it needs three secured nodes, with TLS
	needsCalm      bool // it leaves a correct client little time, so it starts when the others have ended

	exempt map[adapter.Client]string // why it does not apply to some clients

	only []adapter.Client // if set, no other client has what it needs
}

var (
	withGenerators = []adapter.Client{adapter.Python, adapter.Asyncio, adapter.JavaScript}
	withEventLoop  = []adapter.Client{adapter.Asyncio, adapter.JavaScript}
	// inheritingContexts are those in which a task inherits the enclosing locks without naming them.
	inheritingContexts = []adapter.Client{adapter.Go, adapter.Python, adapter.Asyncio, adapter.JavaScript}
	// librariesExceptGo are those in which a job can report by itself, and an acquire has a limit for outages.
	librariesExceptGo = []adapter.Client{adapter.Python, adapter.Asyncio, adapter.JavaScript, adapter.Java}

	withoutSecondRelease = map[adapter.Client]string{adapter.Java: "it does not retry a release without its report"}
)

// appliesTo reports whether a client has what the scenario needs. A custom client counts as a library.
func (sc scenario) appliesTo(c adapter.Client) bool {
	switch {
	case sc.only != nil:
		return slices.Contains(sc.only, c)
	case sc.isForLibraries:
		return c != adapter.Run && c != adapter.Hold
	}
	return c != adapter.Hold || !strings.HasPrefix(sc.name, "job-")
}

// scenarios lists all scenarios. The comment of each function says what a correct client does.
var scenarios = append(troubleScenarios(), []scenario{
	{name: "contention", run: contention},
	{name: "lost-acquire-response", run: lostAcquireResponse},
	{name: "outage-hides-grant", run: outageHidesGrant},
	{name: "outage-hides-multilock", run: outageHidesMultilock},
	{name: "outage-hides-any", run: outageHidesAny},
	{name: "withdrawal-fails", run: withdrawalFails},
	{name: "lost-keepalive-responses", run: lostKeepaliveResponses},
	{name: "late-renewals", run: lateRenewals, isLong: true},
	{name: "late-renewal-counts-from-request", run: lateRenewalCountsFromRequest},
	{name: "late-renewal-after-loss", run: lateRenewalAfterLoss},
	{name: "background-renewal", run: backgroundRenewal, only: adapter.Clients},
	{name: "mostly-failing-balancer", run: mostlyFailingBalancer, isForLibraries: true},
	{name: "lost-release", run: lostRelease},
	{name: "one-node-hangs", run: oneNodeHangs},
	{name: "address-of-name-hangs", run: addressOfNameHangs},
	{name: "all-nodes-hang", run: allNodesHang},
	{name: "slow-grant", run: slowGrant},
	{name: "late-grant", run: lateGrant},
	{name: "grant-before-deadline", run: grantBeforeDeadline},
	{name: "grant-after-deadline", run: grantAfterDeadline},
	{name: "aged-grant", run: agedGrant},
	{name: "forced-release", run: forcedRelease},
	{name: "forced-release-of-one-lock", run: forcedReleaseOfOneLock},
	{name: "wait-ended-by-operator", run: waitEndedByOperator},
	{name: "cancelled-wait", run: cancelledWait},
	{name: "cancelled-as-granted", run: cancelledAsGranted},
	{name: "cancelled-behind-proxy", run: cancelledBehindProxy},
	{name: "cancelled-before-arrival", run: cancelledBeforeArrival},
	{name: "closed-during-wait", run: closedDuringWait},
	{name: "proxy-times-out", run: proxyTimesOut},
	{name: "one-address-left", run: oneAddressLeft},
	{name: "dead-waiters", run: deadWaiters},
	{name: "living-waiters", run: livingWaiters},
	{name: "nested-borrowing", run: nestedBorrowing, only: inheritingContexts},
	{name: "nested-lifetime", run: nestedLifetime, only: inheritingContexts},
	{name: "nested-limits", run: nestedLimits, only: inheritingContexts},
	{name: "nested-outliving", run: nestedOutliving, only: inheritingContexts},
	{name: "nested-mutexes", run: nestedMutexes, only: []adapter.Client{adapter.Python}},
	{name: "nested-runs", run: nestedRuns, only: []adapter.Client{adapter.Run}},
	{name: "decoding-proxy", run: decodingProxy},
	{name: "any", run: anyOne},
	{name: "any-is-shuffled", run: anyIsShuffled},
	{name: "any-cancelled", run: anyCancelled},
	{name: "slots", run: slots},
	{name: "pool", run: pool},
	{name: "superseded", run: superseded},
	{name: "superseded-lost-response", run: supersededLostResponse},
	{name: "superseding-late-grant", run: supersedingLateGrant},
	{name: "superseding-in-order", run: supersedingInOrder, isForLibraries: true},
	{name: "superseded-at-hung-node", run: supersededAtHungNode, isForLibraries: true},
	{name: "wait-ends-after-retry", run: waitEndsAfterRetry},
	{name: "crowd", run: crowd, isForLibraries: true},
	{name: "many-waits-at-frozen-node", run: manyWaitsAtFrozenNode, isForLibraries: true},
	{name: "short-limit-at-hung-node", run: shortLimitAtHungNode, only: librariesExceptGo},
	{name: "slow-node", run: slowNode},
	{name: "slow-cluster", run: slowCluster, isForLibraries: true, needsCalm: true},
	{name: "outage", run: outage},
	{name: "own-terms", run: ownTerms},
	{name: "hold", run: hold},
	{name: "hold-after-crash", run: holdAfterCrash, isForLibraries: true},
	{name: "hold-loses-one-lock", run: holdLosesOneLock},
	{name: "release-names-tokens", run: releaseNamesTokens},
	{name: "report", run: report},
	{name: "report-of-library", run: reportOfLibrary, isForLibraries: true},
	{name: "report-refused", run: reportRefused, exempt: withoutSecondRelease},
	{name: "report-refused-in-retry", run: reportRefusedInRetry, exempt: withoutSecondRelease},
	{name: "report-after-loss", run: reportAfterLoss},
	{name: "bare-report-after-loss", run: bareReportAfterLoss, isForLibraries: true},
	{name: "job-runs-once", run: jobRunsOnce},
	{name: "job-shortens-lease", run: jobShortensLease},
	{name: "job-needs-hold", run: jobNeedsHold, isForLibraries: true},
	{name: "job-overdue-after", run: jobOverdueAfter, isForLibraries: true},
	{name: "job-once-in-any-zone", run: jobOnceInAnyZone, isForScripts: true},
	{name: "job-keeps-own-due-time", run: jobKeepsOwnDueTime, isForLibraries: true},
	{name: "job-fails", run: jobFails},
	{name: "job-passes-on-refusal", run: jobPassesOnRefusal, isForLibraries: true},
	{name: "job-reports-itself", run: jobReportsItself, only: librariesExceptGo},
	{name: "job-returns-generator", run: jobReturnsGenerator, only: withGenerators},
	{name: "job-retryable", run: jobRetryable},
	{name: "job-blocks-its-thread", run: jobBlocksItsThread, only: withEventLoop, needsCalm: true},
	{name: "job-cancelled", run: jobCancelled},
	{name: "job-returns-when-cancelled", run: jobReturnsWhenCancelled, isForLibraries: true},
	{name: "job-loses-lock", run: jobLosesLock},
	{name: "job-loses-lock-unnoticed", run: jobLosesLockUnnoticed},
	{name: "job-after-other-runs", run: jobAfterOtherRuns},
	{name: "job-behind-silent-holder", run: jobBehindSilentHolder},
	{name: "job-behind-waiter", run: jobBehindWaiter},
	{name: "job-behind-long-lease", run: jobBehindLongLease},
	{name: "job-behind-retirement", run: jobBehindRetirement},
	{name: "job-behind-outsider", run: jobBehindOutsider},
	{name: "job-behind-pause", run: jobBehindPause},
	{name: "job-after-earlier-period", run: jobAfterEarlierPeriod},
	{name: "job-with-new-verdict", run: jobWithNewVerdict},
	{name: "job-without-verdict", run: jobWithoutVerdict},
	{name: "job-awaits-renewal", run: jobAwaitsRenewal},
	{name: "job-awaits-result", run: jobAwaitsResult},
	{name: "job-after-crash", run: jobAfterCrash},
	{name: "job-after-unrecorded-run", run: jobAfterUnrecordedRun},
	{name: "job-recheck-in-outage", run: jobRecheckInOutage},
	{name: "job-recheck-gives-up", run: jobRecheckGivesUp},
	{name: "job-recheck-cancelled", run: jobRecheckCancelled},
	{name: "job-outage-after-grant", run: jobOutageAfterGrant},
	{name: "job-cancelled-before-start", run: jobCancelledBeforeStart},
	{name: "job-outage-at-start", run: jobOutageAtStart},
	{name: "job-outage-hides-grant", run: jobOutageHidesGrant},
	{name: "job-forgotten-key", run: jobForgottenKey, isLong: true},
	{name: "job-withdraws-late", run: jobWithdrawsLate, isForLibraries: true},
	{name: "job-gives-up", run: jobGivesUp},
	{name: "job-max-outage", run: jobMaxOutage, isForLibraries: true},
	{name: "job-outage-outlasts-hold", run: jobOutageOutlastsHold, isForLibraries: true},
	{name: "job-cancelled-in-outage", run: jobCancelledInOutage},
	{name: "job-outage-at-release", run: jobOutageAtRelease},
	{name: "job-outage-during-release", run: jobOutageDuringRelease},
	{name: "job-freeze-at-release", run: jobFreezeAtRelease},
	{name: "job-unconfirmed-release", run: jobUnconfirmedRelease},
	{name: "job-promise-outage", run: jobOutageAfterHold, needsCalm: true},
	{name: "job-promise-blocked-thread", run: jobBlockedInOutageAfterHold, only: withEventLoop, needsCalm: true},
	{name: "job-promise-cut-off", run: jobCutOffAfterExtension, needsCalm: true},
	{name: "job-promise-lost", run: jobExtensionIsLost, needsCalm: true},
	{name: "job-promise-shortening-fails", run: jobRetriesShortening, needsCalm: true},
	{name: "job-promise-arrives-late", run: jobExtensionArrivesLate, needsCalm: true},
	{name: "job-promise-is-bounded", run: jobPromiseIsBounded, needsCalm: true},
	{name: "holder-blocks-its-thread", run: holderBlocksItsThread, only: withEventLoop, needsCalm: true},
	{name: "outside-block", run: outsideBlock, isForLibraries: true},
	{name: "leader-address", run: leaderAddress, isForLibraries: true},
	{name: "many-holders", run: manyHolders, isForLibraries: true},
	{name: "standby-metadata", run: standbyMetadata, isForLibraries: true},
	{name: "leader-keeps-returning", run: leaderKeepsReturning, isForLibraries: true},
	{name: "leader-stops-early", run: leaderStopsEarly, isForLibraries: true, isLong: true},
	{name: "leader-releases-after-margin", run: leaderReleasesAfterMargin, isForLibraries: true, isLong: true},
	{name: "leader-with-short-ttl", run: leaderWithShortTTL, isForLibraries: true, needsCalm: true},
	{name: "token-argument", run: tokenArgument, isSecured: true, isForLibraries: true},
	{name: "other-cluster", run: otherCluster},
	{name: "other-cluster-behind-balancer", run: otherClusterBehindBalancer},
	{name: "only-other-clusters", run: onlyOtherClusters},
	{name: "unnamed-cluster", run: unnamedCluster},
	{name: "malformed-cluster-id", run: malformedClusterID},
	{name: "two-clusters", run: twoClusters},
	{name: "rotated-key", run: rotatedKey, rotatesKey: true},
	{name: "messy-token", run: messyToken, isSecured: true},
	{name: "malformed-token", run: malformedToken, isSecured: true},
	{name: "directory", run: directory, isEncrypted: true, isForScripts: true},
	{name: "directory-of-open-cluster", run: directoryOfOpenCluster, isForScripts: true},
	{name: "directory-precedence", run: directoryPrecedence, isEncrypted: true, isForScripts: true},
	{name: "directory-token-argument", run: directoryTokenArgument, isEncrypted: true, isForLibraries: true},
	{name: "directory-errors", run: directoryErrors, isEncrypted: true, isForScripts: true},
	{name: "directory-in-utf16", run: directoryInUTF16, isEncrypted: true},
	{name: "directory-without-tls", run: directoryWithoutTLS, isSecured: true, isForScripts: true},
	{name: "directory-in-secret", run: directoryInSecret, isEncrypted: true, isForScripts: true},
	{name: "directory-reread", run: directoryReread, isEncrypted: true, isForLibraries: true},
	{name: "directory-reread-keeps", run: directoryRereadKeeps, isEncrypted: true, isForLibraries: true},
	{name: "directory-new-nodes", run: directoryNewNodes, isEncrypted: true, isForLibraries: true},
	{name: "directory-new-nodes-blocked", run: directoryNewNodesWhileBlocked, only: withEventLoop, needsCalm: true},
	{name: "directory-of-next-cluster", run: directoryOfNextCluster, isEncrypted: true, isForLibraries: true},
	{name: "directory-of-two-clusters", run: directoryOfTwoClusters, isEncrypted: true, isForLibraries: true},
	{name: "directory-in-run", run: directoryInRun, isEncrypted: true, isForScripts: true},
	{name: "directory-in-run-argument", run: directoryInRunWithArgument, isEncrypted: true, only: librariesExceptGo},
	{name: "jwt", run: jwt, isSecured: true},
	{name: "jwt-expires-in-wait", run: jwtExpiresInWait, isSecured: true},
	{name: "jwt-expires-in-hold", run: jwtExpiresInHold, isSecured: true},
	{name: "jwt-source-fails", run: jwtSourceFails, isSecured: true},
	{name: "jwt-expires-in-retry", run: jwtExpiresInRetry, isSecured: true},
}...)

// Without faults, a client is refused while a rival holds one of its locks, and gets all of them afterwards.
func contention(s *scene) {
	c := s.startClient(longTTL)
	release := s.rivalTakes(s.other)
	for _, wait := range []time.Duration{0, time.Second} {
		err := s.requireNoGrant(c.Begin(adapter.Acquire(wait, s.lock, s.other)))
		if adapter.OutcomeOf(err) != adapter.Refused {
			s.t.Fatalf("a wait of %v ends with %v, want the outcome %s", wait, err, adapter.Refused)
		}
	}
	release()
	s.release(s.acquire(c, adapter.Forever, s.other, s.lock), s.other, s.lock)
}

// A client that does not wait is not refused because of its own first attempt.
func lostAcquireResponse(s *scene) {
	s.injectInTurn("acquire", dropResponse, dropResponse)
	s.release(s.acquire(s.startClient(longTTL), 0, s.lock), s.lock)
}

// A client keeps its lock although responses to its keepalives are lost.
func lostKeepaliveResponses(s *scene) {
	s.injectInTurn("keepalive", dropResponse, dropResponse)
	call := s.acquire(s.startClient(shortTTL), adapter.Forever, s.lock)
	s.requireKept(call, s.lock)
	s.release(call, s.lock)
}

// A client lets its regular renewals share the cluster's heartbeats.
func backgroundRenewal(s *scene) {
	var isMarked atomic.Bool
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if r.url.Path == "/v1/leases/keepalive" && r.header.Get(api.BackgroundHeader) == "true" {
			isMarked.Store(true)
		}
		return forward(r)
	})
	call := s.acquire(s.startClient(shortTTL), adapter.Forever, s.lock)
	s.await("a renewal has the header "+api.BackgroundHeader, isMarked.Load)
	s.release(call, s.lock)
}

// In a partition, a balancer sends each retry to some node, and most nodes may be unable to serve it. The client needs
// more attempts than pauses of a thirtieth of the TTL would allow. It keeps the lock.
func mostlyFailingBalancer(s *scene) {
	const refusals, ttl = 24, 2 * shortTTL
	var keepalives atomic.Int64
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if r.is("keepalive") && keepalives.Add(1) <= refusals {
			return errorPage(http.StatusServiceUnavailable), nil
		}
		return forward(r)
	})
	call := s.acquire(s.startClient(ttl), adapter.Forever, s.lock)
	s.await("a keepalive is served, or the client gives up", func() bool {
		return keepalives.Load() > refusals || call.IsDone()
	})
	s.release(call, s.lock)
}

// A release is retried, and the retry of one that has taken effect does not report a loss.
func lostRelease(s *scene) {
	s.injectInTurn("release", dropRequest, dropResponse)
	s.release(s.acquire(s.startClient(longTTL), adapter.Forever, s.lock), s.lock)
}

// A node that accepts connections and then hangs stops neither an acquire, nor renewals, nor a release.
func oneNodeHangs(s *scene) {
	s.proxy.inject(hangNodeOf("acquire"))
	call := s.acquire(s.startClient(shortTTL), adapter.Forever, s.lock)
	s.proxy.inject(hangNodeOf("keepalive"))
	s.requireKept(call, s.lock)
	s.proxy.inject(hangNodeOf("release"))
	s.release(call, s.lock)
}

// A client that cannot renew reports the loss before a rival gets the lock.
func allNodesHang(s *scene) {
	call := s.acquire(s.startClient(shortTTL), adapter.Forever, s.lock)
	s.proxy.inject(hang)
	s.requireStopsFirst(call, s.lock)
}

// The time that a grant has spent on its way counts against it. The client reports the loss before a rival gets the
// lock.
func slowGrant(s *scene) {
	s.proxy.inject(delayGrantsAndHang)
	s.requireStopsFirst(s.acquire(s.startClient(shortTTL), adapter.Forever, s.lock), s.lock)
}

// A grant that arrives after a rival has got the lock is not used. The client waits for another one.
func lateGrant(s *scene) {
	g := newGate()
	s.proxy.inject(g.withhold)
	call := s.startClient(shortTTL).Begin(adapter.Acquire(adapter.Forever, s.lock))
	s.await("the cluster has granted the lock", func() bool { return s.state(s.lock).Held })
	release := s.rivalTakes(s.lock)
	g.open()
	s.awaitQueued(call, s.lock)
	release()
	s.requireGrant(call, s.lock)
}

// An operator takes the lock away with the TTL as its lock-delay, as lockd take does. The client reports the loss
// before the lock-delay is over.
func forcedRelease(s *scene) {
	call := s.acquire(s.startClient(shortTTL), adapter.Forever, s.lock)
	s.forceRelease(s.lock)
	s.requireStopsFirst(call, s.lock)
}

// The lease survives with its other lock, so its keepalives still succeed. The client still reports the loss before the
// lock-delay is over.
func forcedReleaseOfOneLock(s *scene) {
	call := s.acquire(s.startClient(shortTTL), adapter.Forever, s.lock, s.other)
	s.forceRelease(s.other)
	s.requireStopsFirst(call, s.other)
	s.rivalTakes(s.lock)
}

func (s *scene) forceRelease(lock string) {
	body := api.ForceReleaseRequest{Reason: "the holder hangs", LockDelay: shortTTL.String()}
	s.cluster.do(s.t, post(s.path(lock)+"/force-release", body), nil)
}

// A cancelled wait leaves nothing behind, even if the lock becomes free while the cluster still keeps its place. The
// client remains usable.
func cancelledWait(s *scene) {
	c := s.startClient(longTTL)
	release := s.rivalTakes(s.lock)
	call := s.enqueue(c, s.lock)
	call.Cancel()
	s.requireNoGrant(call)
	release()
	s.rivalTakes(s.lock)()
	s.release(s.acquire(c, adapter.Forever, s.lock), s.lock)
}

// A wait is cancelled while its grant is on the way. Nobody has to wait for the TTL of that grant.
func cancelledAsGranted(s *scene) {
	s.cancelAsGranted(noFault, adapter.Acquire(adapter.Forever, s.lock))
}

func (s *scene) cancelAsGranted(node fault, acquire adapter.Command) {
	g := newGate()
	s.proxy.inject(func(r request, forward handler) (response, error) {
		return g.withhold(r, func(r request) (response, error) { return node(r, forward) })
	})
	call := s.startClient(longTTL).Begin(acquire)
	s.await("the cluster has granted the lock", func() bool { return s.isHeldByClient(s.lock) })
	call.Cancel()
	s.await("the client has given up", func() bool { return g.abandoned.Load() || call.IsDone() })
	g.open()
	s.requireNoGrant(call)
	s.rivalTakes(s.lock)
}

// A cancelled wait leaves the queue even if the proxy does not pass on closed connections, and the program exits.
func cancelledBehindProxy(s *scene) {
	s.proxy.inject(s.proxy.keepOpen)
	c := s.startClient(longTTL)
	release := s.rivalTakes(s.lock)
	s.cancelAndExit(c, s.enqueue(c, s.lock))
	release()
	s.rivalTakes(s.lock)
}

// An acquire that a proxy delivers after its client has given up is not granted.
func cancelledBeforeArrival(s *scene) {
	var held atomic.Pointer[request]
	s.proxy.inject(func(r request, forward handler) (response, error) {
		isRetriedBatch := r.isBatch() && held.Load() != nil // which takes the place of a withdrawal
		if r.is("acquire") && !r.isWithdrawal() && !isRetriedBatch {
			held.CompareAndSwap(nil, &r)
			return hang(r, forward)
		}
		return forward(r)
	})
	c := s.startClient(longTTL)
	call := c.Begin(adapter.Acquire(adapter.Forever, s.lock))
	s.await("the proxy has the acquire", func() bool { return held.Load() != nil })
	s.cancelAndExit(c, call)
	if _, err := s.proxy.keepOpen(*held.Load(), s.proxy.forward); err != nil {
		s.t.Fatalf("deliver the acquire: %v", err)
	}
	s.rivalTakes(s.lock)
}

func (s *scene) cancelAndExit(c *adapter.Process, call *adapter.Call) {
	s.t.Helper()
	call.Cancel()
	s.requireNoGrant(call)
	if err := c.Close(s.ctx); err != nil {
		s.t.Fatalf("close the client: %v", err)
	}
	c.Stop()
}

// Closing ends the waits and releases the locks. The program may exit immediately afterwards.
func closedDuringWait(s *scene) {
	c := s.startClient(longTTL)
	release := s.rivalTakes(s.other)
	holding, waiting := s.acquire(c, adapter.Forever, s.lock), s.enqueue(c, s.other)
	if err := c.Close(s.ctx); err != nil {
		s.t.Fatalf("close the client: %v", err)
	}
	s.requireNoGrant(waiting)
	if err := holding.Wait(s.ctx); adapter.OutcomeOf(err) == "" {
		s.t.Fatalf("the work under the lock does not end: %v", err)
	}
	c.Stop()
	release()
	s.rivalTakes(s.other)
	s.rivalTakes(s.lock)
}

// A wait outlasts several time-outs of a proxy, and stays ahead of a rival that came later.
func proxyTimesOut(s *scene) {
	var timeouts atomic.Int64
	s.proxy.inject(s.proxy.timeOutAfter(5*time.Second, &timeouts))
	c := s.startClient(longTTL)
	release := s.rivalTakes(s.lock)
	call := s.enqueue(c, s.lock)

	s.requireStaysAhead(call, release, func() {
		before := timeouts.Load()
		s.await("the proxy has ended four requests", func() bool {
			s.requireWaiting(call)
			return timeouts.Load() >= before+4
		})
	})
}

// Behind a proxy that changes paths, a name still means the same lock. A rival holds the lock that the proxy would
// turn the first three names into.
func decodingProxy(s *scene) {
	const subPath = "/tools/lockd"
	s.proxy.inject(decodeUnder(subPath))
	c := s.startClientAt([]string{s.proxy.addrs[0] + subPath, s.proxy.addrs[1] + subPath + "/"}, shortTTL)
	s.rivalTakes(s.namespace + "/data/x")
	for _, name := range []string{"/data/x", "data//x", "old/../data/x", "100%2F é+?#"} {
		lock := s.namespace + "/" + name
		call := s.acquire(c, 0, lock)
		want := []uint64{s.state(lock).LastToken}
		if holders, err := c.State(s.ctx, lock); err != nil || !slices.Equal(holders, want) {
			s.t.Fatalf("the client reads the holders of %q as %v, %v, want %v", lock, holders, err, want)
		}
		if name == "/data/x" { // renewals do not depend on the name
			s.requireKept(call, lock)
		}
		s.release(call, lock)
	}
}

// A lock outlives the key that signed its lease's first secret.
func rotatedKey(s *scene) {
	call := s.acquire(s.startClient(shortTTL, "LOCKD_TOKEN="+s.cluster.token), adapter.Forever, s.lock)
	var witness struct{ Lease string } // has a secret of the same key, or of a newer one
	s.cluster.do(s.t, post("/v1/leases", map[string]string{"ttl": shortTTL.String()}), &witness)
	s.rotateLeaseKey()
	s.await("the cluster refuses the old key", func() bool {
		return errors.Is(s.cluster.try(s.t, post("/v1/leases/"+witness.Lease+"/keepalive", nil), nil), client.ErrLost)
	})
	s.requireKept(call, s.lock)
	s.release(call, s.lock)
}

var rotation sync.Mutex // a cluster refuses concurrent rotations

func (s *scene) rotateLeaseKey() {
	rotation.Lock()
	defer rotation.Unlock()
	s.cluster.do(s.t, post("/v1/access/rotate-lease-key", map[string]string{"grace": shortTTL.String()}), nil)
}

// A token works as people paste it, or as an editor saves it. It may have a BOM, quotes, "Bearer" and a newline.
func messyToken(s *scene) {
	c := s.startClient(shortTTL, "LOCKD_TOKEN=\ufeff \"bearer "+s.cluster.token+"\"\r\n")
	s.release(s.acquire(c, adapter.Forever, s.lock), s.lock)
}

// A token that cannot be repaired fails even an endless wait. The error names the variable, and hides its value. No
// request is sent.
func malformedToken(s *scene) {
	half := len(s.cluster.token) / 2
	head, tail := s.cluster.token[:half], s.cluster.token[half:]
	c := s.startClient(shortTTL, "LOCKD_TOKEN="+head+"\n"+tail)
	text := s.requireNoGrant(c.Begin(adapter.Acquire(adapter.Forever, s.lock))).Error()
	if !strings.Contains(text, "LOCKD_TOKEN") || strings.Contains(text, head) || strings.Contains(text, tail) {
		s.t.Fatalf("the error must name LOCKD_TOKEN, and not show its value: %s", text)
	}
	if s.proxy.requests.Load() > 0 {
		s.t.Fatalf("the client has sent a request without its token")
	}
}
