package virtual

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"lockd/internal/testing/soak"
	"lockd/internal/testing/virtualnet"
	"lockd/test/internal/faults"
	"lockd/test/internal/history"
	"lockd/test/internal/users"
)

var (
	seedFlag = flag.Uint64("virtual.seed", soak.Seed(1), "`seed` of the first run under faults")
	runsFlag = flag.Uint64("virtual.runs", soak.Size(size[uint64](1, 3), 20),
		"how many runs under faults, each with the next seed")
)

// size returns thorough with the tag slow, and quick otherwise.
func size[T any](quick, thorough T) T {
	if isThorough {
		return thorough
	}
	return quick
}

// inBubble runs a test in virtual time and logs how much of it has passed.
func inBubble(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	began := time.Now()
	var passed time.Duration
	synctest.Test(t, func(t *testing.T) {
		// A bubble starts in 2000, and no cluster is created with such a clock.
		time.Sleep(time.Until(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)))
		began := time.Now()
		test(t)
		passed = time.Since(began)
	})
	took := time.Since(began)
	t.Logf("%v of virtual time in %v, %.0f times as fast", passed, took.Round(time.Millisecond), passed.Seconds()/took.Seconds())
}

// clusterFault is a fault that virtualCluster.repair ends.
type clusterFault struct {
	name string
	// within is the time in which another leader must serve, 0 if there may be none.
	within time.Duration
	begin  func(c *virtualCluster, leader *virtualNode)
}

// CrashNodes implements faults.Cluster.
func (c *virtualCluster) CrashNodes(isChosen func(*virtualNode) bool) {
	for _, n := range c.nodes {
		if isChosen(n) {
			n.crashProcess(false)
		}
	}
}

// CutLinks implements faults.Cluster.
func (c *virtualCluster) CutLinks(isChosen func(from, to *virtualNode) bool) {
	for _, from := range c.nodes {
		for _, to := range c.otherNodes(from) {
			c.network.SetCondition(from.name, to.name, virtualnet.RouteCondition{IsCut: isChosen(from, to)})
		}
	}
}

// commonFaults returns the faults of package faults.
func commonFaults() (common []clusterFault) {
	for _, f := range faults.Catalogue {
		var within time.Duration
		switch {
		case f == faults.LeaderDeaf:
			// The followers still get heartbeats, so none campaigns before the leader steps down,
			// within two election timeouts.
			within = 2500 * time.Millisecond
		case f.Effect == faults.Deposes && f != faults.AllKilled:
			within = 2 * time.Second
		}
		common = append(common, clusterFault{f.Name, within, func(c *virtualCluster, leader *virtualNode) {
			faults.Inject(c, f, leader, c.otherNodes(leader)[0])
		}})
	}
	return common
}

// clusterFaults are all faults of virtual nodes.
var clusterFaults = slices.Concat(commonFaults(), []clusterFault{
	{"without power", 2 * time.Second, func(_ *virtualCluster, leader *virtualNode) { leader.crashProcess(true) }},
	{"disk hangs", 2 * time.Second, func(_ *virtualCluster, leader *virtualNode) { leader.disk.hangSyncs() }},
	{"disk fails", 2 * time.Second, func(c *virtualCluster, leader *virtualNode) {
		leader.disk.failNextSync()
		last := c.newClient("last")
		c.endingProcesses.Go(func() {
			last.acquireLock(context.Background(), leader, lockName("unwatched", "last"), "", requestBody{})
		})
		select {
		case err := <-leader.currentProcess().fatalError:
			if !errors.Is(err, syscall.EIO) {
				c.t.Errorf("the node reports %v", err)
			}
		case <-time.After(time.Minute):
			c.t.Error("the node reports nothing")
		}
		leader.crashProcess(true)
	}},
	{"power loss of all", 0, func(c *virtualCluster, _ *virtualNode) {
		for _, n := range c.nodes {
			n.crashProcess(true)
		}
	}},
	{"two swap addresses", 0, func(c *virtualCluster, leader *virtualNode) {
		rotateAddresses(leader, c.otherNodes(leader)[0])
	}},
	{"all addresses rotate", 0, func(c *virtualCluster, _ *virtualNode) { rotateAddresses(c.nodes...) }},
	{"slow disk", 0, func(_ *virtualCluster, leader *virtualNode) { leader.disk.delaySyncs(100 * time.Millisecond) }},
	{"very slow disks, and the leader dies", 0, func(c *virtualCluster, leader *virtualNode) {
		for _, n := range c.nodes {
			n.disk.delaySyncs(500 * time.Millisecond)
		}
		leader.crashProcess(true)
	}},
	{"slow links", 0, func(c *virtualCluster, leader *virtualNode) {
		for _, o := range c.otherNodes(leader) {
			c.network.SetCondition(leader.name, o.name, virtualnet.RouteCondition{ExtraDelay: 50 * time.Millisecond})
		}
	}},
	{"answers lost", 0, func(c *virtualCluster, _ *virtualNode) {
		for _, n := range c.nodes {
			for i := range userCount / 2 {
				c.network.SetCondition(n.name, fmt.Sprint("user-", i), virtualnet.RouteCondition{IsCut: true})
			}
		}
	}},
})

// repair ends all faults, and returns when all nodes are ready.
func (c *virtualCluster) repair() {
	c.t.Helper()
	c.network.HealRoutes()
	for _, n := range c.nodes {
		n.disk.delaySyncs(usualSyncTime)
		n.disk.resumeSyncs()
		if n.currentProcess() == nil {
			n.startProcess()
		}
	}
	c.awaitReady(10 * time.Second)
}

const userCount = 12

// Users take locks, and release or forget them, while machines, disks and links fail. One
// order of all requests must explain all answers. After the faults, every lock must soon be
// granted again.
func TestUnderFaults(t *testing.T) {
	for seed := *seedFlag; seed < *seedFlag+*runsFlag; seed++ {
		t.Logf("again: go test ./test/internal/virtual -run TestUnderFaults -virtual.seed %d -virtual.runs 1", seed)
		world := &users.World{Namespaces: namespaces, Pause: 300 * time.Millisecond, History: &history.OperationLog{}}
		kept := make([][]history.Operation, userCount)
		inBubble(t, func(t *testing.T) {
			c, began, closing := newVirtualCluster(t, seed), time.Now(), make(chan struct{})
			newHost := func(name string, closing <-chan struct{}) *users.RESTCluster {
				return &users.RESTCluster{Client: c.newClient(name).restClient, NodeURLs: c.restAddresses(), BeganAt: began, Patience: responseTimeout, Closing: closing}
			}
			newUser := func(name string, id int, closing <-chan struct{}) *users.User {
				rest := newHost(name, closing)
				t.Cleanup(func() {
					rest.WaitForThreads()
					if answers := rest.UnexpectedAnswers(); len(answers) > 0 {
						t.Errorf("answers that no user should get: %v", answers)
					}
				})
				return &users.User{Cluster: rest, Rand: rand.New(rand.NewPCG(seed, uint64(id))), World: world, ID: id}
			}
			watching, stopWatching := context.WithCancel(t.Context())
			var watches sync.WaitGroup
			var watchers []*users.EventWatcher
			for _, namespace := range namespaces {
				w := users.NewEventWatcher(newHost("watcher of "+namespace, nil), world.History, namespace)
				w.MayMissEvents.Store(true) // a node that starts from a snapshot has no earlier events
				watchers = append(watchers, w)
				watches.Go(func() { w.Run(watching) })
			}
			ctx, cancel := context.WithCancel(t.Context())
			var working sync.WaitGroup
			for i := range userCount {
				u := newUser(fmt.Sprint("user-", i), i, closing)
				working.Go(func() {
					for ctx.Err() == nil {
						if u.Chance(0.1) {
							kept[i] = append(kept[i], takeForGood(u)...)
						}
						u.Step()
						u.Look(namespaces[u.IntN(len(namespaces))])
					}
				})
			}
			last := newUser("last", userCount, nil)
			for _, i := range last.Perm(len(clusterFaults)) {
				time.Sleep(last.Between(0, 2*time.Second))
				leader, _ := c.awaitLeader(namespaces[last.IntN(len(namespaces))])
				t.Logf("%s: %s", leader.name, clusterFaults[i].name)
				clusterFaults[i].begin(c, leader)
				time.Sleep(last.Between(200*time.Millisecond, 4*time.Second))
				c.repair()
			}
			cancel()
			close(closing)
			working.Wait()
			for _, namespace := range namespaces {
				for _, lock := range users.LockNames() {
					if lock == users.TryLock {
						continue // no user waits for it
					}
					options := users.AcquireOptions{Owner: last.NewOwner(), Wait: users.MaxAbandonedTime + expirySlack}
					options.IdempotencyKey = options.Owner // to be asked again after a lost answer
					if last.Acquire(&users.Lease{Home: namespace, TTL: time.Minute}, []history.Operation{users.ExclusiveLock(namespace, lock)}, options) == nil {
						t.Errorf("after the faults, %s/%s is not granted", namespace, lock)
					}
				}
			}
			for _, l := range slices.Concat(kept...) {
				last.Read(l.Namespace, l.Lock) // the history tells whether it may be free
			}
			catchingUp, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			for _, w := range watchers {
				if err := w.CatchUp(catchingUp); err != nil || len(w.Violations()) > 0 {
					t.Errorf("the events of %s: %v, %v", w.Namespace, err, w.Violations())
				}
			}
			stopWatching()
			watches.Wait()
		})
		coverage, err := history.CheckLocks(world.History.Operations(), time.Minute)
		if v, isViolation := errors.AsType[*history.Violation](err); isViolation {
			for _, op := range world.History.Operations() {
				if op.Namespace == v.Namespace && op.Lock == v.Lock {
					t.Log(op)
				}
			}
		}
		if err != nil {
			t.Error(err)
		}
		t.Logf("%+v, %d locks kept until the end", coverage, len(slices.Concat(kept...)))
		if coverage["grants"] < 60 || coverage["ends"] < 40 || coverage["reads"] < 100 || len(slices.Concat(kept...)) < 5 {
			t.Error("the run exercised too little")
		}
	}
}

// takeForGood takes a lock of the user's own, and never releases it.
func takeForGood(u *users.User) []history.Operation {
	owner, namespace := u.NewOwner(), namespaces[u.IntN(len(namespaces))]
	return u.Acquire(&users.Lease{Home: namespace, TTL: time.Hour}, []history.Operation{users.ExclusiveLock(namespace, owner)}, users.AcquireOptions{Owner: owner, Wait: time.Second, IdempotencyKey: owner})
}
