package users

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"lockd/test/internal/history"
)

// grantingCluster grants every request, but loses every tenth answer. It counts the kinds of requests.
type grantingCluster struct {
	threads sync.WaitGroup
	mu      sync.Mutex
	counts  map[string]int
	sent    int64
}

func (c *grantingCluster) Now() time.Duration    { return time.Duration(time.Now().UnixNano()) }
func (c *grantingCluster) Sleep(d time.Duration) { time.Sleep(d) }

func (c *grantingCluster) Fork(f func(Cluster)) (wait func()) {
	ended := make(chan struct{})
	c.threads.Go(func() {
		defer close(ended)
		f(c)
	})
	return func() { <-ended }
}

func (c *grantingCluster) Send(r *Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sent++
	if r.Supersedes && r.IsRepeated && r.IdempotencyKey == "" {
		c.counts["unsafe retries"]++
	}
	op := &r.Operations[0]
	for name, isAsked := range map[string]bool{
		string(op.Kind):                        true,
		"stale read":                           op.IsStale,
		"lock-delay":                           r.Lease.LockDelay > 0,
		"several locks":                        len(r.Operations) > 1,
		"a lease for the locks alone":          op.IsOneShot,
		"a lock outside the lease's namespace": op.Kind == history.KindAcquire && op.Namespace != r.Lease.Home,
		fmt.Sprint("mode ", op.Requested.Mode): true,
		"slots":                                op.WantsSlots && op.Pool == nil,
		"permits without slots":                op.Requested.Mode == history.ModePermit && !op.WantsSlots,
		"pool":                                 op.Pool != nil,
		"supersede":                            op.Supersedes,
		"retried supersede":                    op.Supersedes && r.IsRepeated,
		"rank":                                 op.Rank != 0,
		"any lock":                             op.IsAlternative,
		"forced end of a lease":                r.IsForced,
		"wait":                                 r.Wait > 0,
		"an attempt for " + TryLock:            op.Kind == history.KindAcquire && op.Lock == TryLock && r.Wait == 0,
		"early end of the connection":          r.LeavesAfter > 0,
		"twin":                                 r.HasTwin,
		"repeated with an idempotency key":     r.IsRepeated && r.IdempotencyKey != "",
		"repeated without one":                 r.IsRepeated && r.IdempotencyKey == "",
	} {
		if isAsked {
			c.counts[name]++
		}
	}
	r.Outcome = history.OutcomeDone
	switch {
	case c.sent%10 == 0:
		r.Outcome = history.OutcomeUnknown
	case op.Kind == history.KindCreate:
		r.Lease.ID = fmt.Sprint("lease-", c.sent)
	case op.Kind == history.KindAcquire:
		r.Outcome, r.Lease.ID = history.OutcomeGranted, fmt.Sprint("lease-", c.sent)
		for i := range r.Operations {
			r.Operations[i].Token = c.sent
		}
	}
}

// Users must send every kind of request with all of its options. Otherwise the tests that use them
// would exercise less than they seem to.
func TestUsersSendEveryKindOfRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &grantingCluster{counts: make(map[string]int)}
		world := &World{Namespaces: []string{"jobs", "deploy", "storage"}, Pause: 100 * time.Millisecond, History: &history.OperationLog{}}
		u := &User{Cluster: c, Rand: rand.New(rand.NewPCG(1, 1)), World: world, ID: 1}
		// Threads that wake together run in any order, so the counts vary. The rarest kind has about 30 requests.
		const steps = 5000
		for range steps {
			u.Step()
		}
		c.threads.Wait()
		for _, name := range []string{
			"acquire", "release", "force-release", "read", "verify", "list", "create", "keepalive", "revoke", "stale read", "lock-delay",
			"withdraw", "slots", "permits without slots", "pool", "supersede", "retried supersede",
			"forced end of a lease", "rank", "clear-rank", "any lock",
			"several locks", "a lease for the locks alone", "a lock outside the lease's namespace", "mode exclusive", "mode shared", "mode permit",
			"wait", "an attempt for " + TryLock, "early end of the connection", "twin", "repeated with an idempotency key", "repeated without one",
		} {
			if c.counts[name] < 5 {
				t.Errorf("%d requests of %d steps: %s", c.counts[name], steps, name)
			}
		}
		if n := c.counts["unsafe retries"]; n > 0 {
			t.Errorf("%d superseding requests were retried without a key", n)
		}
		if writes := world.WriteCounts(); writes.AcceptedWrites < 100 {
			t.Errorf("%+v", writes)
		}
	})
}
