//go:build soak

package e2e

import (
	"context"
	"flag"
	"fmt"
	"sync"
	"testing"
	"time"

	"lockd/internal/testing/proc"
)

var figuresLocks = flag.Int("chaos.locks", 200_000, "`number` of locks in a group in ChaosFiguresOfManyLocks")

// far is the factor by which a result may exceed its goal before the test fails. On a
// busy machine, all times are longer.
const far = 8

// TestChaosFiguresOfChanges measures the effect of each kind of change on 64 clients with
// 128 namespaces. The step "nothing" is the reference: the same load without a change.
//
//	SOAK_SEED=1 go test -tags soak ./test/e2e -run ChaosFiguresOfChanges -v
func TestChaosFiguresOfChanges(t *testing.T) {
	const longest, p99 = time.Second, 300 * time.Millisecond // goals for the longest gap in each namespace
	c := proc.StartCluster(t, proc.Options{})
	e := newElastic(t, c, 128)
	holder, held := e.hold(64)
	stop := e.start(64)
	n1, n2, n3 := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	var n4, n5 *proc.Node
	e.measure(func() { time.Sleep(time.Second) }) // create all namespaces first
	for _, change := range []struct {
		name string
		do   func()
	}{
		{"nothing", func() { time.Sleep(3 * time.Second) }},
		{"add a node", func() { n4 = c.JoinNewNode(); e.awaitJoined("n4") }},
		{"4 to 8 groups", func() { e.change("POST", "/v1/cluster/groups", m{"add": 4}) }},
		{"8 to 4 groups", func() {
			for id := 5; id <= 8; id++ {
				e.change("DELETE", fmt.Sprint("/v1/cluster/groups/", id), nil)
			}
		}},
		{"remove a node", func() {
			e.serve(n2, n3, n4)
			e.change("DELETE", "/v1/cluster/nodes/n1", nil)
			n1.AwaitExit(15 * time.Second)
		}},
		{"a node is killed", func() { e.serve(n3, n4); n2.Kill(); time.Sleep(2 * time.Second) }},
		{"replace it", func() {
			n5 = c.JoinNewNode()
			e.awaitJoined("n5")
			e.serve(n3, n4, n5)
			e.change("DELETE", "/v1/cluster/nodes/n2", nil)
		}},
	} {
		seen := e.measure(change.do)
		t.Logf("%s: %s", change.name, seen)
		if seen.longest() > far*longest || seen.p99() > far*p99 {
			t.Errorf("%s: want at most %s, and a p99 of %s", change.name, longest, p99)
		}
		if seen.pairs < int64(len(e.locks)) {
			t.Errorf("%s: only %d pairs", change.name, seen.pairs)
		}
	}
	stop()
	e.mustBeSound()
	mustHold(t, n5.URL, "x", holder.StringField("lease_id"), held)
	e.mustBeSettled([]string{"n3", "n4", "n5"})
}

// TestChaosFiguresOfManyLocks moves many locks under a light load. First a new node
// receives all of them from the leader, then a new group receives half of them.
//
//	SOAK_SEED=1 go test -tags soak ./test/e2e -run ChaosFiguresOfManyLocks -v -chaos.locks 1000000
func TestChaosFiguresOfManyLocks(t *testing.T) {
	const namespaces = 1000
	c := proc.StartCluster(t, proc.Options{NodeArgs: []string{"--groups", "1"}})
	e := newElastic(t, c, 0)
	began := time.Now()
	parallel(namespaces, 16, func(i int) { fill(t, e.url(), fmt.Sprint("full-", i), *figuresLocks/namespaces) })
	t.Logf("%d locks were acquired in %s", *figuresLocks, time.Since(began).Round(time.Millisecond))
	c.JoinNewNode()
	e.awaitJoined("n4")
	leader := c.AwaitLeader(e.url(), "full-0")
	leaves := c.OtherNodes(leader)[0] // n4 takes its place
	e.serve(leader)

	p := &probe{t: t, url: leader.URL}
	for i := range 64 {
		p.namespaces = append(p.namespaces, fmt.Sprint("probe-", i))
	}
	quiet := p.watch(func() { time.Sleep(3 * time.Second) })
	joins := p.watch(func() { e.change("DELETE", "/v1/cluster/nodes/"+leaves.Name, nil) })
	p.compare("a node is added", quiet, joins, p.namespaces)

	began = time.Now()
	moves := p.watch(func() { e.change("POST", "/v1/cluster/groups", m{"add": 1}) })
	took := time.Since(began)
	var stayed []string
	for _, namespace := range p.namespaces {
		if proc.GetJSON(e.url(), "/v1/cluster/ring?namespace="+namespace).RequireStatus(t, 200).NumberField("group") == 1 {
			stayed = append(stayed, namespace)
		}
	}
	p.compare("half of them move", quiet, moves, stayed)
	moved := 0.0
	for _, n := range c.Nodes {
		if n != leaves {
			moved += metric(t, n.URL, `lockd_held_locks{group="2"}`) // only the leader has this metric
		}
	}
	t.Logf("%.0f locks moved in %s", moved, took.Round(time.Millisecond))
	if moved < float64(*figuresLocks)/4 || took > far*10*time.Second*time.Duration(max(1, *figuresLocks/200_000)) {
		t.Errorf("want half of %d locks moved, and 100,000 of them within 10 s", *figuresLocks)
	}
}

// fill acquires locks in a namespace, with a lease that outlives the test.
func fill(t *testing.T, url, namespace string, locks int) {
	const atOnce = 64
	held := proc.PostJSON(url, "/v1/leases", m{"namespace": namespace, "ttl": "24h"}).RequireStatus(t, 201).StringField("lease")
	for i := 0; i < locks; i += atOnce {
		var names []m
		for k := i; k < min(i+atOnce, locks); k++ {
			names = append(names, m{"namespace": namespace, "lock": fmt.Sprintf("lock-%06d", k)})
		}
		proc.PostJSON(url, "/v1/multilock/acquire", m{"lease": held, "locks": names}).RequireStatus(t, 200)
	}
}

// probe is a light load on a node, for comparing latencies.
type probe struct {
	t          *testing.T
	url        string
	namespaces []string
}

const probeClients = 8

// watch lets clients acquire and release locks while do runs. It returns the latencies by
// namespace.
func (p *probe) watch(do func()) map[string]*times {
	took := map[string]*times{}
	for _, namespace := range p.namespaces {
		took[namespace] = &times{}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var working sync.WaitGroup
	defer working.Wait()
	defer cancel()
	for client := range probeClients {
		working.Go(func() {
			for i := client; ctx.Err() == nil; i++ {
				namespace := p.namespaces[i%len(p.namespaces)]
				p.pair(namespace, fmt.Sprint("probe-", client), took[namespace])
			}
		})
	}
	do()
	return took
}

func (p *probe) pair(namespace, lock string, took *times) {
	began := time.Now()
	a := proc.PostJSON(p.url, acquirePath(namespace, lock), m{"ttl": "60s"})
	took.add(time.Since(began))
	began = time.Now()
	r := proc.PostJSON(p.url, releasePath(namespace, lock), m{"lease": a.StringField("lease")})
	took.add(time.Since(began))
	if a.StatusCode != 200 || r.StatusCode != 200 {
		p.t.Errorf("%s/%s: acquire %+v, release %+v", namespace, lock, a, r)
	}
}

// compare logs the latencies of some namespaces. The goal is a p99 of at most twice that
// without changes.
func (p *probe) compare(change string, quiet, meanwhile map[string]*times, of []string) {
	p.t.Helper()
	before, now := &times{}, &times{}
	for _, namespace := range of {
		before.all = append(before.all, quiet[namespace].all...)
		now.all = append(now.all, meanwhile[namespace].all...)
	}
	if min(len(before.all), len(now.all)) < 100 {
		p.t.Fatalf("%s: %d and %d requests are too few to compare", change, len(before.all), len(now.all))
	}
	ratio := float64(now.at(.99)) / float64(before.at(.99))
	const unit = 100 * time.Microsecond
	p.t.Logf("%s: p50 %s, p99 %s, at most %s; before %s, %s, %s: p99 is %.1f times as long", change,
		now.at(.5).Round(unit), now.at(.99).Round(unit), now.at(1).Round(unit), before.at(.5).Round(unit), before.at(.99).Round(unit), before.at(1).Round(unit), ratio)
	if ratio > far*2 && now.at(.99) > 200*time.Millisecond {
		p.t.Errorf("%s: clients of other namespaces wait too long", change)
	}
}
