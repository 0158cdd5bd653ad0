package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// A locker acquires all named locks for one worker, and waits while others hold them. A name is NAMESPACE/LOCK.
type locker func(ctx context.Context, names []string) (grant, error)

type grant struct {
	tokens  []uint64 // one for each lock; nil if the service has no fencing tokens
	release func() error
	renew   func() error // only for a workload with isRenewal or isLikeCurl
}

// lockWorkload describes the pairs that each worker repeats. It is the same for all services.
type lockWorkload struct {
	locksPerPair int
	commonLocks  int // how many locks all workers choose from; 0: each worker has its own
	holdTime     time.Duration
	ttl          time.Duration // for the Go clients of lockd and etcd; 0: their default
	isSeparate   bool          // each worker has its own client
	isPython     bool          // the clients are Python processes
	isJava       bool          // the workers are threads of one Java client
	// isHandOff excludes Redis. Without a queue, the worker that releases the lock would mostly get it again.
	isHandOff bool
	// isLockdOnly excludes etcd and Redis, because the hold would give all services the same rate.
	isLockdOnly bool
	// isOneNamespace puts all own locks of a worker into one namespace.
	isOneNamespace bool
	// isRenewal replaces the pairs with the renewals of one lock. It excludes Redis.
	isRenewal bool
	// usesGateway sends the requests for etcd to its JSON gateway. It excludes Redis.
	usesGateway bool
	// isLikeCurl adds one renewal to each pair, and opens a new connection for each request.
	isLikeCurl bool
	// isPlainREST replaces lockd's Go client with the minimal HTTP client, whose requests have a wait and an
	// idempotency key, as the manual's do. It excludes Redis.
	isPlainREST bool
	// ignoresLeader keeps each such worker at one node, as a load balancer does.
	ignoresLeader bool
	// isRecorded adds an exit status to lockd's releases, so that each pair becomes an entry in the history.
	isRecorded bool
	// isOrdinary keeps the Go clients from using batches, which they do even for a lone call.
	isOrdinary bool
}

// These are the only lockWorkloads whose results are costs.
const (
	curlWorkload = "curl"
	slowWorkload = "slow"
)

// These two are compared with each other instead of with other servers.
const (
	javaWorkload     = "java"
	ordinaryWorkload = "ordinary"
)

var lockWorkloads = map[string]lockWorkload{
	"pair":       {locksPerPair: 1},
	"hot":        {locksPerPair: 1, commonLocks: 1000, holdTime: time.Millisecond},
	"contend":    {locksPerPair: 1, commonLocks: 1, isHandOff: true},
	"multi":      {locksPerPair: 3},
	"transfer":   {locksPerPair: 2, commonLocks: 1000, holdTime: time.Millisecond},
	"hold":       {locksPerPair: 3, holdTime: 500 * time.Millisecond, isLockdOnly: true},
	"python":     {locksPerPair: 1, isSeparate: true, isPython: true},
	javaWorkload: {locksPerPair: 1, isJava: true},

	"multi-same":      {locksPerPair: 3, isOneNamespace: true},
	"grant-keepalive": {locksPerPair: 1, isSeparate: true, isRenewal: true},
	"json-keepalive":  {locksPerPair: 1, isSeparate: true, isRenewal: true, usesGateway: true},
	"rest":            {locksPerPair: 1, isSeparate: true, isPlainREST: true},
	"restany":         {locksPerPair: 1, isSeparate: true, isPlainREST: true, ignoresLeader: true},
	"recorded":        {locksPerPair: 1, isRecorded: true},
	ordinaryWorkload:  {locksPerPair: 1, isSeparate: true, isOrdinary: true},
	curlWorkload:      {locksPerPair: 1, isSeparate: true, isLikeCurl: true, usesGateway: true},
	slowWorkload:      {locksPerPair: 1, isSeparate: true, holdTime: 1100 * time.Millisecond},
}

// separateSuffix in the name of a workload gives each worker its own client.
const separateSuffix = "-separate"

// findLockWorkload looks up a name of lockWorkloads. It may end in separateSuffix.
func findLockWorkload(name string) (w lockWorkload, found bool) {
	name, isSeparate := strings.CutSuffix(name, separateSuffix)
	w, found = lockWorkloads[name]
	if isSeparate && w.isJava { // its process has only one client
		return lockWorkload{}, false
	}
	w.isSeparate = w.isSeparate || isSeparate
	return w, found
}

func (w lockWorkload) collides() bool { return w.commonLocks > 0 }

func (w lockWorkload) runsOnRedis() bool {
	return !w.isHandOff && !w.isPython && !w.isRenewal && !w.usesGateway && !w.isPlainREST && !w.isSlow()
}

// isSlow reports whether the holds are so long that a separate client of lockd opens no stream.
func (w lockWorkload) isSlow() bool { return w.holdTime > time.Second }

const (
	// namespacePrefix begins the name of every namespace, also in lockd bench. The clients may lock nothing else.
	namespacePrefix = "bench-"
	// spreadNamespaces is the number of namespaces for common locks and multi-locks: four in each group.
	spreadNamespaces = 16
	// ownNames is the number of names that a worker uses in turn for its own locks.
	ownNames = 64
)

func namespaceName(i int) string { return namespacePrefix + strconv.Itoa(i) }

// pairRunner runs the pairs of all workers of one round.
type pairRunner struct {
	lockWorkload
	namespaces []string
	checkers   []exclusionChecker // by the number of a common lock

	mu        sync.Mutex
	stillHeld []grant // the locks that are being renewed
}

func newPairRunner(w lockWorkload, namespaces []string) *pairRunner {
	return &pairRunner{lockWorkload: w, namespaces: namespaces, checkers: make([]exclusionChecker, w.commonLocks)}
}

// namespacesOf returns the namespaces that a worker uses.
func (r *pairRunner) namespacesOf(worker int) (namespaces []string) {
	if r.collides() {
		return r.namespaces[:min(r.commonLocks, len(r.namespaces))]
	}
	if r.isOneNamespace {
		return slices.Repeat([]string{r.namespaces[worker%len(r.namespaces)]}, r.locksPerPair)
	}
	for i := range r.locksPerPair {
		namespaces = append(namespaces, r.namespaces[(worker+i)%len(r.namespaces)])
	}
	return namespaces
}

// pairFunc returns the function that a worker calls for each pair.
func (r *pairRunner) pairFunc(worker int, lock locker) func(context.Context) error {
	if r.collides() {
		return func(ctx context.Context) error { return r.useCommonLocks(ctx, lock) }
	}
	namespaces, prefix, turn := r.namespacesOf(worker), "/w"+strconv.Itoa(worker)+"-", 0
	if r.isRenewal {
		return r.renewalFunc(namespaces[0]+prefix+"renewed", lock)
	}
	return func(ctx context.Context) error {
		names := make([]string, len(namespaces))
		for i, namespace := range namespaces {
			turn++
			names[i] = namespace + prefix + strconv.Itoa(turn%ownNames)
		}
		if r.isLikeCurl {
			return lockRenewAndRelease(ctx, lock, names)
		}
		return lockAndRelease(ctx, lock, names, r.holdTime)
	}
}

func lockAndRelease(ctx context.Context, lock locker, names []string, holdTime time.Duration) error {
	g, err := lock(ctx, names)
	if err != nil {
		return err
	}
	time.Sleep(holdTime)
	return g.release()
}

// useCommonLocks holds random locks, and fails if they were not exclusive.
func (r *pairRunner) useCommonLocks(ctx context.Context, lock locker) error {
	numbers, names := make([]int, 0, r.locksPerPair), make([]string, 0, r.locksPerPair)
	for len(numbers) < r.locksPerPair {
		if n := rand.IntN(r.commonLocks); !slices.Contains(numbers, n) {
			numbers, names = append(numbers, n), append(names, r.namespaces[n%len(r.namespaces)]+"/c"+strconv.Itoa(n))
		}
	}
	g, err := lock(ctx, names)
	if err != nil {
		return err
	}
	for i, n := range numbers {
		var token uint64
		if g.tokens != nil {
			token = g.tokens[i]
		}
		if violation := r.checkers[n].enter(token); violation != nil {
			err = fmt.Errorf("%s: %w", names[i], violation)
		}
	}
	time.Sleep(r.holdTime)
	for _, n := range numbers {
		r.checkers[n].leave()
	}
	return errors.Join(err, g.release())
}

// exclusionChecker observes the holders of one lock. Two holders seldom overlap if the lock is held for no time, so it
// also checks that they arrive in the order of their tokens.
type exclusionChecker struct {
	mu        sync.Mutex
	holders   int
	lastToken uint64
}

// enter counts a holder, even if it returns an error. The token is 0 if the service has none.
func (c *exclusionChecker) enter(token uint64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.holders++
	if c.holders > 1 {
		return errors.New("two workers hold the lock")
	}
	if token != 0 && token <= c.lastToken {
		return fmt.Errorf("token %d was granted after token %d", token, c.lastToken)
	}
	c.lastToken = token
	return nil
}

func (c *exclusionChecker) leave() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.holders--
}
