//go:build chaos

package e2e

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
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

const (
	bankGroups     = 4
	openingBalance = 1000
	bankTellers    = 16
	bankAuditors   = 2
	bankTTL        = 2 * time.Second
	// auditWait is long, because an auditor needs all locks while the tellers use them in
	// pairs.
	auditWait = 10 * time.Second
)

var (
	// freeLimit is the time within which a lock without a holder must be available.
	freeLimit = promised(2 * time.Second)
	// One of this many transfers writes too late, and one does not release its locks.
	mishapOdds = soak.Size(100, 200)
)

// TestChaosBank moves money between accounts while faults happen, and checks that no
// money is created or lost. Each account has a lock in its own namespace, and the
// namespaces are in several groups. Tellers transfer money between two accounts under
// one multi-lock. Auditors lock all accounts at once and add up the balances. In the
// end, the total must be unchanged and every lock available.
//
//	go test -tags chaos ./test/e2e -run ChaosBank -timeout 0 -v -chaos.duration 8h
func TestChaosBank(t *testing.T) {
	parallelUnlessTimed(t)
	seed, n := newSeed(t), newNemesis(t, bankGroups)
	b := newBank(t, n, seed)
	n.cluster.SpreadLeaders(bankGroups) // so that the first faults meet Prepares between nodes
	stop := b.open()
	b.awaitTransfers(b.now())
	for round := 0; !n.over(round, b.coverage()); round++ {
		for _, f := range b.deal(t, soak.Size(leaderFaults, everyFault)) {
			if n.over(round, b.coverage()) {
				break
			}
			b.strike(f)
		}
	}
	stop()
	b.settle()
	b.report()
}

func (l *ledger) total() (sum int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, a := range l.accounts {
		sum += a.balance
	}
	return sum
}

// oldest returns the time of the earliest of the accounts' latest successful acquires.
func (l *ledger) oldest() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	at := l.accounts[0].asked
	for _, a := range l.accounts {
		at = min(at, a.asked)
	}
	return at
}

func (l *ledger) countsNow() ledgerCounts {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.counts
}

// bank is the test, with the accounts, the clients and the faults.
type bank struct {
	*testing.T
	*service
	nemesis
	ledger ledger
	seed   uint64
	groups map[string]int64 // data group by namespace

	struck  map[string]int
	elected int64
	slowest time.Duration // longest time from the end of a fault until every account had a transfer

	mu       sync.Mutex
	audits   int
	outcomes map[history.Outcome]int // of acquires
	wrong    []string                // violations, with which the test fails
}

// Send implements users.Cluster.
func (b *bank) Send(r *users.Request) {
	b.service.Send(r)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.outcomes[r.Outcome]++
}

func newBank(t *testing.T, n nemesis, seed uint64) *bank {
	t.Helper()
	n.Rand = rand.New(rand.NewPCG(seed, 0))
	b := &bank{T: t, nemesis: n, seed: seed, struck: map[string]int{}, outcomes: map[history.Outcome]int{}}
	var namespaces []string
	namespaces, b.groups = spread(t, n.cluster.Nodes[0].URL, fmt.Sprintf("bank-%d", seed%1000), bankAccounts, bankGroups)
	b.service = newService(n.cluster, namespaces)
	// A multi-lock takes several commits. If a busy machine makes the clerks abandon their requests, the locks of
	// these requests block all others until their leases expire.
	b.Patience = soak.Size(10*time.Second, userPatience)
	for i := range b.ledger.accounts {
		b.ledger.accounts[i].balance = openingBalance
	}
	return b
}

// spread returns the requested number of namespaces, evenly distributed over the given
// number of groups, and the group of each.
func spread(t *testing.T, url, prefix string, namespaces, groups int) (chosen []string, of map[string]int64) {
	t.Helper()
	of = map[string]int64{}
	used := map[int64]int{}
	for i := 0; len(chosen) < namespaces; i++ {
		if i == 100*namespaces {
			t.Fatalf("%d namespaces give only %v, want %d groups", i, of, groups)
		}
		namespace := fmt.Sprintf("%s-%d", prefix, i)
		group := proc.GetJSON(url, "/v1/cluster/ring?namespace="+namespace).RequireStatus(t, 200).NumberField("group")
		if used[group] == namespaces/groups || (used[group] == 0 && len(used) == groups) {
			continue
		}
		used[group]++
		chosen, of[namespace] = append(chosen, namespace), group
	}
	return chosen, of
}

// open starts the tellers and auditors. They work until stop is called.
func (b *bank) open() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var clerks sync.WaitGroup
	for i := range bankTellers + bankAuditors {
		c := &clerk{b.newUser(i, b.seed), b}
		c.Cluster = b
		work := c.transfer
		if i >= bankTellers {
			work = c.audit
		}
		clerks.Go(func() {
			for ctx.Err() == nil {
				work(ctx)
			}
		})
	}
	b.Cleanup(func() { cancel(); clerks.Wait() })
	return func() {
		b.Helper()
		cancel()
		stopped := make(chan struct{})
		go func() { clerks.Wait(); close(stopped) }()
		select {
		case <-stopped:
		case <-time.After(promised(2 * auditWait)):
			b.Fatalf("a clerk is still waiting for an answer %s after the last fault", promised(2*auditWait))
		}
	}
}

// clerk is a teller or an auditor.
type clerk struct {
	*users.User
	bank *bank
}

// grant is a granted multi-lock.
type grant struct {
	lease   users.Lease
	entries []entry       // tokens only; the accounts are not read yet
	asked   int64         // time of the acquire, on the history's clock
	until   time.Duration // until then, the clerk can rely on the locks
}

// acquire acquires the locks of the accounts, about half of the time with an Idempotency-Key.
func (c *clerk) acquire(accounts []int, wait time.Duration) (g grant, ok bool) {
	var locks []history.Operation
	for _, account := range accounts {
		locks = append(locks, users.ExclusiveLock(c.Namespaces[account], "account"))
	}
	options := users.AcquireOptions{Owner: c.NewOwner(), Wait: wait}
	if c.Chance(0.5) {
		options.IdempotencyKey = options.Owner
	}
	g.lease = users.Lease{Home: locks[0].Namespace, TTL: bankTTL}
	held := c.Acquire(&g.lease, locks, options)
	if held == nil {
		return g, false
	}
	for i, account := range accounts {
		g.entries = append(g.entries, entry{account: account, token: held[i].Token})
	}
	g.asked, g.until = held[0].CalledAt, time.Duration(held[0].CalledAt)+held[0].TTL*98/100-100*time.Millisecond
	return g, true
}

// release repeats the release until the lock is certainly free.
func (c *clerk) release(g grant) {
	for range 20 {
		ctx, cancel := context.WithTimeout(context.Background(), c.bank.Patience)
		a := proc.SendRequest(ctx, "POST", c.bank.NodeURLs[c.IntN(len(c.bank.NodeURLs))], "/v1/multilock/release", m{"lease": g.lease.Secret}, "")
		cancel()
		if outcome := history.OutcomeOfProblem(a.ProblemCode); a.StatusCode == 200 || outcome != history.OutcomeUnknown && outcome != history.OutcomeNotDone {
			return
		}
		linger(context.Background(), 20*time.Millisecond)
	}
}

// transfer moves money between two accounts. Sometimes it writes too late, or does not
// release the locks.
func (c *clerk) transfer(ctx context.Context) {
	linger(ctx, time.Duration(c.IntN(soak.Size(800, 20)))*time.Millisecond)
	from := c.IntN(bankAccounts)
	to := (from + 1 + c.IntN(bankAccounts-1)) % bankAccounts
	wait := time.Duration(c.IntN(4)) * 500 * time.Millisecond
	g, ok := c.acquire([]int{from, to}, wait)
	if !ok {
		return
	}
	a, b := &g.entries[0], &g.entries[1]
	if c.read(a, g) && c.read(b, g) {
		pause := time.Duration(c.IntN(20)) * time.Millisecond
		if c.IntN(mishapOdds) == 0 {
			pause = bankTTL + time.Second // the teller is paused until its lease has expired
		}
		linger(ctx, pause)
		across := c.bank.groups[c.Namespaces[from]] != c.bank.groups[c.Namespaces[to]]
		if !c.bank.ledger.transfer(*a, *b, 1+c.IntN(100), across, g.asked) {
			c.refused("write", g)
		}
	}
	if c.IntN(mishapOdds) > 0 {
		c.release(g)
	}
}

// read reads an account under a grant, and reports whether the account accepted the
// token.
func (c *clerk) read(e *entry, g grant) bool {
	if !c.bank.ledger.read(e) {
		c.refused("read", g)
		return false
	}
	linger(context.Background(), time.Duration(c.IntN(3))*time.Millisecond)
	return true
}

// refused is called when an account has seen a newer token. If the clerk's lease could
// not have expired yet, the lock had two holders at once.
func (c *clerk) refused(name string, g grant) {
	if at := c.Now(); at < g.until {
		c.bank.complain("a %s with %v was refused %s before its lease could have ended", name, g.entries, g.until-at)
	}
}

// audit adds up all balances while it holds the locks of all accounts.
func (c *clerk) audit(ctx context.Context) {
	linger(ctx, time.Duration(300+c.IntN(700))*time.Millisecond)
	g, ok := c.acquire(c.Perm(bankAccounts), auditWait)
	if !ok {
		return
	}
	sum, complete := 0, true
	for i := range g.entries {
		if complete = c.read(&g.entries[i], g); !complete {
			break
		}
		sum += g.entries[i].balance
	}
	if complete {
		c.bank.audited(sum)
	}
	c.release(g)
}

func (b *bank) audited(sum int) {
	if sum != bankAccounts*openingBalance {
		b.complain("an audit added up %d, not %d", sum, bankAccounts*openingBalance)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.audits++
}

// complain records a violation, with which the test soon fails.
func (b *bank) complain(format string, args ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.wrong = append(b.wrong, fmt.Sprintf(format, args...))
}

// complaints returns all violations and all responses that no client should get.
func (b *bank) complaints() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Concat(b.wrong, b.UnexpectedAnswers())
}

func (b *bank) failOnComplaints() {
	b.Helper()
	if all := b.complaints(); len(all) > 0 {
		b.Fatalf("%d violations, the first: %v", len(all), all[:min(len(all), 5)])
	}
}

// strike causes one fault and waits until every account has had a transfer again.
func (b *bank) strike(f fault) {
	b.Helper()
	b.namespace = b.Namespaces[b.IntN(bankAccounts)]
	before := b.terms("")
	b.hasEffect = nil
	if f.effect == faults.Deposes {
		b.hasEffect = func() bool { return b.electedSince(before, b.pausedURL) > 0 }
	}
	if err := f.strike(&b.nemesis); err != nil {
		b.Fatalf("%s: %v", f.name, err)
	}
	b.network.HealLinks()
	took := b.awaitTransfers(b.now())
	elected := b.electedSince(before, "")
	if f.effect == faults.Deposes && elected <= 0 {
		b.Fatalf("%s: no leader was elected", f.name)
	}
	b.Logf("%s: %d new terms, transfers everywhere %s after it", f.name, elected, took.Round(time.Millisecond))
	b.struck[f.name]++
	b.elected += elected
	b.slowest = max(b.slowest, took)
}

// awaitTransfers waits until every account has had a transfer with an acquire after the
// given time.
func (b *bank) awaitTransfers(after int64) time.Duration {
	b.Helper()
	began := time.Now()
	for b.ledger.oldest() <= after {
		b.failOnComplaints()
		if time.Since(began) > progressLimit {
			b.mu.Lock()
			outcomes := maps.Clone(b.outcomes)
			b.mu.Unlock()
			b.Fatalf("no transfer of every account within %s of %s: the latest common one was requested at %s; %+v, %v",
				progressLimit, time.Duration(after), time.Duration(b.ledger.oldest()), b.ledger.countsNow(), outcomes)
		}
		last(5 * time.Millisecond) // between two checks
	}
	return time.Since(began)
}

// settle waits until the leases of lost responses have expired. Then every lock must be
// available, alone and together with all others, and no lock may be reserved.
func (b *bank) settle() {
	b.Helper()
	last(bankTTL)
	var locks []m
	var longest time.Duration
	had := func(path string, body m, release string) {
		b.Helper()
		began := time.Now()
		got := proc.PostJSON(b.NodeURLs[b.IntN(len(b.NodeURLs))], path, body)
		took := time.Since(began)
		if longest = max(longest, took); got.StatusCode != 200 || took > freeLimit {
			b.Fatalf("%s %v: %d %v %v after %s", path, body, got.StatusCode, got.Body, got.Err, took)
		}
		proc.PostJSON(b.NodeURLs[0], release, m{"lease": got.StringField("lease")}).RequireStatus(b, 200)
	}
	for _, namespace := range b.Namespaces {
		locks = append(locks, m{"namespace": namespace, "lock": "account"})
		had(acquirePath(namespace, "account"), m{"ttl": "1m", "wait": freeLimit.String()}, releasePath(namespace, "account"))
	}
	had("/v1/multilock/acquire", m{"locks": locks, "ttl": "1m", "wait": freeLimit.String()}, "/v1/multilock/release")
	for _, namespace := range b.Namespaces {
		for _, url := range b.NodeURLs {
			for _, query := range []string{"", "?consistency=stale"} {
				proc.Eventually(b, progressLimit, url+" shows no held or reserved lock in "+namespace+query, func() bool {
					a := proc.GetJSON(url, lockPath(namespace, "account")+query)
					reserved := a.Body["reserved"]
					return a.StatusCode == 200 && a.Body["held"] == false && len(holders(a)) == 0 && a.NumberField("queue_length") == 0 && (reserved == nil || reserved == false)
				})
			}
		}
	}
	b.failOnComplaints()
	b.Logf("at the end every lock was acquired within %s", longest.Round(time.Millisecond))
}

// report logs the results. The test fails if it exercised too little, or if the total has
// changed.
func (b *bank) report() {
	b.Helper()
	counts := b.ledger.countsNow()
	b.Logf("transfers: %+v; %d audits; %d new terms; transfers everywhere at most %s after a fault", counts, b.audits, b.elected, b.slowest)
	b.Logf("faults: %v", b.struck)
	b.Logf("outcomes: %v", b.outcomes)
	if total := b.ledger.total(); total != bankAccounts*openingBalance || counts.Lost > 0 {
		b.Errorf("%d in all accounts, not %d; %d updates were lost", total, bankAccounts*openingBalance, counts.Lost)
	}
	b.coverage().require(b.T)
}

func (b *bank) coverage() coverage {
	counts := b.ledger.countsNow()
	b.mu.Lock()
	defer b.mu.Unlock()
	return coverage{
		"money was moved":               counts.Applied > 100,
		"money was moved across groups": counts.Across > 0,
		"audits were completed":         b.audits > 0,
		"late writers were refused":     counts.Stale > 0,
		"faults happened":               len(b.struck) > 0,
		"leaders were elected":          b.elected > 0,
		"answers were lost":             b.outcomes[history.OutcomeUnknown] > 0,
		"requests were refused":         b.outcomes[history.OutcomeRefused]+b.outcomes[history.OutcomeBlocked] > 0,
	}
}
