//go:build chaos

package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
	"lockd/test/internal/faults"
	"lockd/test/internal/history"
	"lockd/test/internal/users"
)

var (
	chaosClients = soak.Size(24, 48)
	// progressLimit is the time after a fault within which every group must grant locks
	// again. It includes an election and the reconnection of the clients.
	progressLimit = promised(10 * time.Second)
	// checkLimit is the time limit for checking the history of one round.
	checkLimit = promised(30 * time.Second)
)

// TestChaosHistory records every response to the clients of three real processes while
// faults happen. Afterwards, the history must be linearizable: one order of all operations
// must explain all responses. All nodes must also have the same state.
//
// In each round, every fault happens once, in an order that depends on the seed. Each round
// uses new namespaces. Rounds are repeated for -chaos.duration:
//
//	go test -tags chaos ./test/e2e -run ChaosHistory -timeout 0 -v -chaos.duration 8h
//
// -chaos.seed determines the faults and the operations of the clients, but not the timing
// of the processes. The same seed may therefore give another history.
func TestChaosHistory(t *testing.T) {
	parallelUnlessTimed(t)
	seed, n := newSeed(t), newNemesis(t, 2)
	var total totals
	for round := 0; !n.over(round, total.coverage()); round++ {
		r := newRound(t, n, seed, round)
		r.run(&total)
		if t.Failed() {
			return
		}
	}
	total.report(t)
}

// totals has the sums over all rounds.
type totals struct {
	faults  map[string]int
	counts  map[string]int // of outcomes
	events  map[history.EventType]int
	guards  history.FencedWriteCounts
	ops     int
	elected int64
	slowest time.Duration // longest time from the end of a fault until every namespace had a grant
	checked time.Duration
}

type round struct {
	*testing.T
	*service
	nemesis
	seed     uint64
	number   int
	watchers []*users.EventWatcher
	faulty   []fault
}

func newRound(t *testing.T, n nemesis, seed uint64, number int) *round {
	n.Rand = rand.New(rand.NewPCG(seed, uint64(number)<<32))
	var namespaces []string
	for i := range 3 {
		namespaces = append(namespaces, fmt.Sprintf("chaos-%d-%d-%d", seed%1000, number, i))
	}
	r := &round{T: t, service: newService(n.cluster, namespaces), nemesis: n, seed: seed, number: number}
	r.History = &history.OperationLog{}
	r.faulty = n.deal(t, everyFault)
	for _, namespace := range r.Namespaces {
		r.watchers = append(r.watchers, users.NewEventWatcher(r.RESTCluster, r.History, namespace))
	}
	return r
}

func (r *round) run(total *totals) {
	r.Helper()
	watching, stopWatching := context.WithCancel(context.Background())
	working, cancelWork := context.WithCancel(context.Background())
	stopWorking := func() { cancelWork(); r.close() }
	var watchers, clients sync.WaitGroup
	waitForClients := func() { clients.Wait(); r.WaitForThreads() }
	defer func() {
		stopWorking()
		stopWatching()
		waitForClients()
		watchers.Wait()
	}()
	for _, w := range r.watchers {
		watchers.Go(func() { w.Run(watching) })
		select {
		case <-w.FirstStream:
		case <-time.After(progressLimit):
			r.fail("no event stream of %s was opened", w.Namespace)
		}
	}
	for i := range chaosClients {
		clients.Go(func() {
			for u := r.newUser(i, r.seed+uint64(r.number)); working.Err() == nil; {
				u.Step()
			}
		})
	}
	for i, namespace := range r.Namespaces {
		clients.Go(func() {
			u := r.newUser(chaosClients+i, r.seed+uint64(r.number))
			u.World = &users.World{Pause: r.Pause} // without a history
			for working.Err() == nil {
				takeUncontended(u, namespace)
			}
		})
	}
	r.awaitGrants(r.now())
	for _, f := range r.faulty {
		if r.over(r.number, total.coverage()) {
			break
		}
		r.strike(f, total)
	}
	stopWorking()
	stopped := make(chan struct{})
	go func() { waitForClients(); close(stopped) }()
	select {
	case <-stopped:
	case <-time.After(proc.Patience):
		r.fail("a client is still waiting for an answer long after the last fault")
	}
	r.drain()
	stopWatching()
	watchers.Wait()
	r.check(total)
}

// takeUncontended takes a lock that no other user wants, and releases it. It fails only if the
// namespace is not served.
func takeUncontended(u *users.User, namespace string) {
	owner, l := u.NewOwner(), users.Lease{Home: namespace, TTL: time.Second}
	if held := u.Acquire(&l, []history.Operation{users.ExclusiveLock(namespace, users.UnrecordedPrefix+owner)}, users.AcquireOptions{Owner: owner}); held != nil {
		u.Release(l, held)
	}
	u.Sleep(soak.Size(200*time.Millisecond, 20*time.Millisecond))
}

// strike causes one fault and waits until every namespace has had a grant again.
func (r *round) strike(f fault, total *totals) {
	r.Helper()
	r.namespace = r.Namespaces[r.IntN(len(r.Namespaces))]
	before, began := r.terms(""), r.now()
	if f.forgets() {
		for _, w := range r.watchers {
			w.MayMissEvents.Store(true)
		}
	}
	switch f.effect {
	case faults.Deposes:
		r.hasEffect = func() bool { return r.electedSince(before, r.pausedURL) > 0 }
	case faults.Spares:
		r.hasEffect = func() bool { return r.latestGrant(r.namespace) > began }
	default:
		r.hasEffect = nil
	}
	if err := f.strike(&r.nemesis); err != nil {
		r.fail("%s: %v", f.name, err)
	}
	granted := r.latestGrant(r.namespace)
	r.network.HealLinks()
	healed := r.now()
	took := r.awaitGrants(healed)
	elected := r.electedSince(before, "")
	switch {
	case f.effect == faults.Deposes && elected <= 0:
		r.fail("%s: no leader was elected", f.name)
	case f.effect == faults.Spares && granted <= began:
		r.fail("%s: no grant in %s, which it should not have disturbed", f.name, r.namespace)
	}
	r.Logf("%s: %d new terms, grants everywhere %s after it", f.name, elected, took.Round(time.Millisecond))
	if total.faults == nil {
		total.faults = map[string]int{}
	}
	total.faults[f.name]++
	total.elected += elected
	total.slowest = max(total.slowest, took)
}

// awaitGrants waits until every namespace has had a grant with an acquire after the given
// time.
func (r *round) awaitGrants(after int64) time.Duration {
	r.Helper()
	began := time.Now()
	for slices.ContainsFunc(r.Namespaces, func(namespace string) bool { return r.latestGrant(namespace) <= after }) {
		if time.Since(began) > progressLimit {
			var latest []time.Duration
			for _, namespace := range r.Namespaces {
				latest = append(latest, time.Duration(r.latestGrant(namespace)))
			}
			r.fail("no grant in every namespace within %s of %s: the latest were requested at %v", progressLimit, time.Duration(after), latest)
		}
		last(5 * time.Millisecond) // between two checks
	}
	return time.Since(began)
}

// terms returns the raft term of each group, as the most advanced node knows it. It skips the node with the URL
// except, because a paused node does not respond.
func (s *service) terms(except string) map[float64]float64 {
	newest := map[float64]float64{}
	for _, url := range s.NodeURLs {
		if url == except {
			continue
		}
		groups, _ := proc.GetJSON(url, "/v1/cluster").Body["groups"].([]any)
		for _, one := range groups {
			group := one.(m)
			id, term := group["id"].(float64), group["term"].(float64)
			newest[id] = max(newest[id], term)
		}
	}
	return newest
}

// electedSince returns the number of terms since before. It ignores groups that were
// added or removed in between.
func (s *service) electedSince(before map[float64]float64, except string) (terms int64) {
	for id, term := range s.terms(except) {
		if earlier, ok := before[id]; ok {
			terms += int64(term - earlier)
		}
	}
	return terms
}

// isInUse reports whether a listed lock has more than a rank, which stays for a day.
func isInUse(listed any) bool {
	l := listed.(map[string]any)
	isFree := l["held"] == false && l["queue_length"] == 0.0 && l["closed_for_ms"] == nil && l["reserved"] == nil
	return !isFree || l["rank"] == nil
}

// drain waits until each namespace has no locks in use, all events have arrived, and all nodes have
// the same state.
func (r *round) drain() {
	r.Helper()
	for _, w := range r.watchers {
		r.await(promised(2*users.MaxAbandonedTime), w.Namespace+" is empty", func() bool {
			locks, listed := proc.GetJSON(r.NodeURLs[0], "/v1/namespaces/"+w.Namespace+"/locks").Body["locks"].([]any)
			return listed && !slices.ContainsFunc(locks, isInUse)
		})
		ctx, cancel := context.WithTimeout(context.Background(), progressLimit)
		if err := w.CatchUp(ctx); err != nil {
			r.fail("the events of %s: %v", w.Namespace, err)
		}
		cancel()
		for _, lock := range users.LockNames() {
			r.awaitSameView(w.Namespace, lock)
		}
	}
}

// awaitSameView waits until the replicas of all nodes show the same state of a lock as
// the leader.
func (r *round) awaitSameView(namespace, lock string) {
	r.Helper()
	view := func(url, query string) string {
		a := proc.GetJSON(url, lockPath(namespace, lock)+query)
		if a.StatusCode != 200 {
			return ""
		}
		return fmt.Sprint(a.Body["held"], holders(a), a.NumberField("last_token"), a.NumberField("index"), a.NumberField("queue_length"))
	}
	var views []string
	r.await(progressLimit, fmt.Sprintf("all nodes show %s/%s alike", namespace, lock), func() bool {
		views = views[:0]
		for _, url := range r.NodeURLs {
			views = append(views, view(url, ""), view(url, "?consistency=stale"))
		}
		slices.Sort(views)
		return views[0] != "" && len(slices.Compact(slices.Clone(views))) == 1
	})
}

func (r *round) await(limit time.Duration, description string, condition func() bool) {
	r.Helper()
	deadline := time.Now().Add(limit)
	for !condition() {
		if time.Now().After(deadline) {
			r.fail("not within %s: %s", limit, description)
		}
		last(50 * time.Millisecond) // between two checks
	}
}

func (r *round) check(total *totals) {
	r.Helper()
	for _, w := range r.watchers {
		if wrong := w.Violations(); len(wrong) > 0 {
			r.fail("the events of %s: %v", w.Namespace, wrong)
		}
	}
	if answers := r.UnexpectedAnswers(); len(answers) > 0 {
		r.fail("answers that no user should get: %v", answers)
	}
	counts := r.WriteCounts()
	if counts.LostUpdates > 0 {
		r.fail("S1, S2: the stores guarded by locks lost %d updates", counts.LostUpdates)
	}
	total.guards = total.guards.Plus(counts)
	ops := r.History.Operations()
	began := time.Now()
	checked, err := history.CheckLocks(ops, checkLimit)
	if err != nil {
		var v *history.Violation
		if errors.As(err, &v) && v.Lock != "" {
			defer r.visualize(ops, v)
		}
		r.fail("%v", err)
	}
	total.add(r, ops, checked, time.Since(began))
}

// fail ends the test and saves the history.
func (r *round) fail(format string, args ...any) {
	r.Helper()
	ops := r.History.Operations()
	file, err := os.Create(filepath.Join(r.evidence(), "history.json"))
	if err == nil {
		err = errors.Join(history.WriteJSON(file, ops), file.Close())
	}
	if err != nil {
		r.Errorf("save the history: %v", err)
	}
	for _, node := range r.cluster.Nodes {
		if err := os.WriteFile(filepath.Join(r.evidence(), node.Name+".log"), []byte(node.OutputTail()), 0o644); err != nil {
			r.Errorf("save the log of %s: %v", node.Name, err)
		}
	}
	r.Fatalf("-chaos.seed=%d, round %d, history and logs in %s: %s", r.seed, r.number, r.evidence(), fmt.Sprintf(format, args...))
}

func (r *round) evidence() string {
	dir := filepath.Join(os.TempDir(), fmt.Sprintf("lockd-chaos-%d-%d", r.seed, r.number))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		r.Errorf("make a directory for the history and the logs: %v", err)
	}
	return dir
}

func (r *round) visualize(ops []history.Operation, v *history.Violation) {
	page := filepath.Join(r.evidence(), "history.html")
	switch err := history.VisualizeFile(page, ops, v.Namespace, v.Lock); {
	case errors.As(err, &v):
		r.Log("no visualization: the violation was found without a search")
	case err != nil:
		r.Errorf("save the visualization: %v", err)
	}
}

func (total *totals) add(r *round, ops []history.Operation, checked history.Counts, took time.Duration) {
	if total.counts == nil {
		total.counts, total.events = map[string]int{}, map[history.EventType]int{}
	}
	for _, op := range ops {
		total.counts[fmt.Sprint(op.Kind, " ", op.Outcome)]++
	}
	for _, w := range r.watchers {
		for kind, n := range w.Counts() {
			total.events[kind] += n
		}
	}
	total.ops += len(ops)
	for name, n := range checked {
		total.counts["checked "+name] += n
	}
	total.checked += took
	r.Logf("round %d: %d operations checked in %s: %+v", r.number, len(ops), took.Round(time.Millisecond), checked)
}

// report logs the results. The test fails if it exercised too little.
func (total *totals) report(t *testing.T) {
	t.Logf("%d operations, checked in %s; %d new terms; grants everywhere at most %s after a fault", total.ops, total.checked.Round(time.Millisecond), total.elected, total.slowest)
	t.Logf("faults: %v", total.faults)
	t.Logf("outcomes: %v", total.counts)
	t.Logf("events: %v; guarded updates: %+v", total.events, total.guards)
	total.coverage().require(t)
}

func (total *totals) coverage() coverage {
	return coverage{
		"leaders were elected":                   total.elected > 0,
		"answers were lost":                      total.counts["acquire unknown"] > 10 && total.counts["release unknown"] > 0,
		"grants were made whose answer was lost": total.counts["checked lost grants"] > 0,
		"leases expired":                         total.events[history.EventExpired] > 0,
		"locks were force-released":              total.events[history.EventForced] > 0,
		"requests queued and were granted":       total.events["queued"] > 20,
		"keepalives were answered":               total.counts["keepalive done"] > 10,
		"guarded updates were made":              total.guards.AcceptedWrites > 100,
		"late writers were refused":              total.guards.StaleReads+total.guards.StaleWrites > 0,
		"refusals were checked":                  total.counts["checked refusals"] > 10,
		"reads were checked":                     total.counts["checked reads"] > 100,
	}
}
