//go:build upgrade

package upgrade

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"lockd/client"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
)

// load has clients that acquire and release locks at random nodes, and check that no other client has the same lock.
type load struct {
	t     *testing.T
	urls  []string
	locks [24]loadLock // each in a namespace of its own
	pairs atomic.Int64 // acquires with their releases
	stop  func()       // returns when the clients have finished

	multiPairs    atomic.Int64 // of multi-locks
	goPairs       atomic.Int64 // of Go clients; pairs has those of plain requests
	servedBatches atomic.Int64
}

type loadLock struct {
	holders   atomic.Int32
	lastToken atomic.Int64
}

func startLoad(c *cluster) *load {
	l := &load{t: c.t, urls: c.NodeURLs()}
	ctx, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	seed := soak.Seed(1)
	c.t.Logf("seed of the load: %d", seed)
	single, multi := l.acquireAndRelease, l.acquireAndReleaseSeveral
	goProgram := func(random *rand.Rand) { l.runGoProgram(ctx, random) }
	for i, work := range []func(*rand.Rand){single, single, single, single, multi, multi, goProgram} {
		random := rand.New(rand.NewPCG(seed, uint64(i)))
		clients.Go(func() {
			for ctx.Err() == nil && !l.t.Failed() {
				work(random)
				time.Sleep(20 * time.Millisecond) // leaves the processors to the nodes of other tests
			}
		})
	}
	l.stop = func() {
		cancel()
		clients.Wait()
	}
	c.t.Cleanup(l.stop)
	return l
}

func (l *load) acquireAndRelease(random *rand.Rand) {
	i := random.IntN(len(l.locks))
	path := lockPath(fmt.Sprint("load-", i), "x")
	acquire := withRandomKey(random, post(path+"/acquire", object{"ttl": "10m", "wait": "1m"}))
	hasOwnLease := random.IntN(2) == 0
	if hasOwnLease { // in the namespace default, so that most locks are in another group
		created, _ := l.send(random, withRandomKey(random, post("/v1/leases", object{"ttl": "10m"})))
		if created.StatusCode/100 != 2 {
			l.t.Errorf("create a lease: %+v", created)
			return
		}
		acquire.Body = object{"lease": created.StringField("lease"), "wait": "1m"}
		if random.IntN(2) == 0 {
			acquire.IdempotencyKey = ""
		}
	}
	grant, _ := l.send(random, acquire)
	if grant.StatusCode != 200 {
		l.t.Errorf("%s: acquire: %+v", path, grant)
		return
	}
	token := grant.NumberField("token")
	l.checkHolder(i, token)
	release := post(path+"/release", object{"lease": grant.StringField("lease"), "token": token})
	if hasOwnLease {
		release = remove("/v1/leases/" + grant.StringField("lease"))
	}
	response, wasRetried := l.send(random, withRandomKey(random, release))
	if isReleased := response.StatusCode == 200 || wasRetried && response.StatusCode == 404; !isReleased {
		l.t.Errorf("%s: release of token %d: %+v", path, token, response)
	}
	l.pairs.Add(1)
}

// acquireAndReleaseSeveral takes a multi-lock that creates its lease. Such a request changes its protocol when the
// format is raised (R44).
func (l *load) acquireAndReleaseSeveral(random *rand.Rand) {
	var locks []object
	indexes := map[string]int{}
	for _, i := range random.Perm(len(l.locks))[:2+random.IntN(2)] {
		namespace := fmt.Sprint("load-", i)
		indexes[namespace] = i
		locks = append(locks, object{"namespace": namespace, "lock": "x"})
	}
	acquire := post("/v1/multilock/acquire", object{"locks": locks, "ttl": "10m", "wait": "1m"})
	response, _ := l.send(random, withRandomKey(random, acquire))
	grants := objects(response.Body["grants"])
	if response.StatusCode != 200 || len(grants) != len(locks) {
		l.t.Errorf("%v: acquire: %+v", locks, response)
		return
	}
	var held []object
	for _, grant := range grants {
		token := int64(grant["token"].(float64))
		l.checkHolder(indexes[grant["namespace"].(string)], token)
		held = append(held, object{"namespace": grant["namespace"], "lock": "x", "token": token})
	}
	release := post("/v1/multilock/release", object{"lease": response.StringField("lease"), "locks": held})
	response, wasRetried := l.send(random, withRandomKey(random, release))
	if isReleased := response.StatusCode == 200 || wasRetried && response.StatusCode == 404; !isReleased {
		l.t.Errorf("%v: release: %+v", held, response)
	}
	l.multiPairs.Add(1)
}

// checkHolder is what a client does while it holds the lock with an index.
func (l *load) checkHolder(i int, token int64) {
	lock := &l.locks[i]
	if lock.holders.Add(1) != 1 {
		l.t.Errorf("load-%d/x has two holders", i)
	}
	if last := lock.lastToken.Swap(token); token <= last {
		l.t.Errorf("load-%d/x: token %d after %d", i, token, last)
	}
	time.Sleep(time.Millisecond) // gives a second holder the time to show
	lock.holders.Add(-1)
}

func withRandomKey(random *rand.Rand, r client.Request) client.Request {
	r.IdempotencyKey = fmt.Sprint("load-", random.Uint64())
	return r
}

func (l *load) send(random *rand.Rand, r client.Request) (response proc.Response, wasRetried bool) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return sendToAny(ctx, random, l.urls, r)
}

// sendToAny sends a request to random nodes, until the response allows no retry.
func sendToAny(ctx context.Context, random *rand.Rand, urls []string, r client.Request,
) (response proc.Response, wasRetried bool) {
	for ; ; wasRetried = true {
		response = proc.SendAs(ctx, "", urls[random.IntN(len(urls))], r)
		mayRetry := response.Err != nil || response.StatusCode == 503 || response.StatusCode == 504
		if !mayRetry || ctx.Err() != nil {
			return response, wasRetried
		}
		time.Sleep(20 * time.Millisecond) // similar to Retry-After
	}
}

func (l *load) awaitProgress() {
	l.t.Helper()
	n := int64(len(l.locks))
	goal, multiGoal, goGoal := l.pairs.Load()+2*n, l.multiPairs.Load()+n/2, l.goPairs.Load()+n
	proc.Eventually(l.t, patience, "clients continue", func() bool {
		return l.pairs.Load() > goal && l.multiPairs.Load() > multiGoal && l.goPairs.Load() > goGoal
	})
}
