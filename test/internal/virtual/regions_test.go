package virtual

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"lockd/api"
	"lockd/internal/testing/soak"
	"lockd/internal/testing/virtualnet"
	"lockd/lease"
	"lockd/sharding"
)

// regionOf has the nodes of three regions. n6 joins later.
var regionOf = map[string]int{"n1": 0, "n2": 0, "n3": 1, "n4": 1, "n5": 2, "n6": 2}

// separateRegions gives the routes between regions a round trip of 130 to 170 ms, and cuts off the region lost, if
// that is one. Clients are next to the node that they use.
func (c *virtualCluster) separateRegions(lost int) {
	for from, a := range regionOf {
		for to, b := range regionOf {
			if a != b {
				c.network.SetCondition(from, to, virtualnet.RouteCondition{
					ExtraDelay: 65 * time.Millisecond, Jitter: 20 * time.Millisecond, IsCut: a == lost || b == lost,
				})
			}
		}
	}
}

const noRegion = -1

// regionsStory is a cluster over three regions, with the settings that the manual gives.
type regionsStory struct {
	*virtualCluster
	t      *testing.T
	client *virtualClient
	spread []string // a namespace of each data group
}

func newRegionsStory(t *testing.T, seed uint64) *regionsStory {
	c := newConfiguredCluster(t, seed, 5, func(config *sharding.Config) {
		config.ElectionTimeout, config.Cluster.ReplicationFactor = time.Second, 5
	})
	c.separateRegions(noRegion)
	s := &regionsStory{virtualCluster: c, t: t, client: c.newClient("client")}
	ring, seen := c.nodes[0].service().Topology().Ring, make(map[uint64]bool)
	for _, namespace := range namespaces {
		if group := uint64(ring.GroupForHash(lease.HashNamespace(namespace))); !seen[group] {
			seen[group] = true
			s.spread = append(s.spread, namespace)
		}
	}
	if len(s.spread) != 3 {
		t.Fatalf("the namespaces %v are not in three groups", s.spread)
	}
	return s
}

func (s *regionsStory) post(n *virtualNode, path string, body requestBody) response {
	return s.client.sendRequest(s.t.Context(), http.MethodPost, n, path, "", body)
}

// multiLock returns the body of a request for one lock in each group.
func (s *regionsStory) multiLock(lock string) requestBody {
	var locks []api.LockName
	for _, namespace := range s.spread {
		locks = append(locks, lockName(namespace, lock))
	}
	return requestBody{"locks": locks, "ttl": "10m"}
}

// outsideRegionOf returns a node of another region than n.
func (s *regionsStory) outsideRegionOf(n *virtualNode) *virtualNode {
	isOutside := func(o *virtualNode) bool { return regionOf[o.name] != regionOf[n.name] }
	return s.nodes[slices.IndexFunc(s.nodes, isOutside)]
}

// Five nodes over three regions must do all that a cluster in one region does. With -v, the test prints the figures of
// docs/performance.md.
func TestThreeRegions(t *testing.T) {
	figures := make(map[string][]time.Duration)
	record := func(name string, d time.Duration) { figures[name] = append(figures[name], d.Round(time.Millisecond)) }
	for i := range size[uint64](1, 9) {
		t.Logf("seed %d", soak.Seed(1)+i)
		inBubble(t, func(t *testing.T) {
			s := newRegionsStory(t, soak.Seed(1)+i)
			s.awaitGathering(time.Minute)
			held := s.useLocks(record)
			s.backUp()
			s.loseRegion(record)
			s.contend()
			s.grow(record)
			for _, n := range s.nodes {
				expect(t, s.client.renewLease(t.Context(), n, held.Lease), 200)
				expect(t, s.client.acquireLock(t.Context(), n, nightly, "", requestBody{}), 409)
			}
		})
	}
	for _, name := range slices.Sorted(maps.Keys(figures)) {
		all := slices.Sorted(slices.Values(figures[name]))
		t.Logf("%s: median %v, longest %v", name, all[len(all)/2], all[len(all)-1])
	}
}

// Nodes must connect and serve at a round trip of 300 ms, even with the default settings.
func TestRestartAtLongRoundTrip(t *testing.T) {
	on(t, 3, func(t *testing.T, c *virtualCluster) {
		held, far := c.holdNightly(), virtualnet.RouteCondition{ExtraDelay: 150 * time.Millisecond}
		for _, from := range c.nodes {
			from.crashProcess(false)
			for _, to := range c.otherNodes(from) {
				c.network.SetCondition(from.name, to.name, far)
			}
		}
		for _, n := range c.nodes {
			n.startProcess()
		}
		c.awaitReady(time.Minute)
		expectService(t, c, c.nodes, held)
	})
}

// useLocks measures requests at the leader and in another region. It returns a grant of nightly.
func (s *regionsStory) useLocks(record func(string, time.Duration)) response {
	leader, _ := s.awaitLeader(nightly.Namespace)
	held := expect(s.t, s.post(leader, nightly.Path()+"/acquire", requestBody{"ttl": "10m"}), 200)
	for place, n := range map[string]*virtualNode{"the leader": leader, "another region": s.outsideRegionOf(leader)} {
		measure := func(name string, a response) {
			s.t.Helper()
			record(name+" at "+place, expect(s.t, a, 200).ReceivedAt.Sub(a.SentAt))
		}
		own := lockName(nightly.Namespace, n.name)
		measure("acquire", s.post(n, own.Path()+"/acquire", requestBody{"lease": held.Lease}))
		measure("keepalive", s.client.renewLease(s.t.Context(), n, held.Lease))
		all := s.multiLock("multi-" + n.name)["locks"]
		measure("multi-lock", s.post(n, "/v1/multilock/acquire", requestBody{"lease": held.Lease, "locks": all}))
		measure("multi-lock with a new lease", s.post(n, "/v1/multilock/acquire", s.multiLock("new-"+n.name)))
	}
	return held
}

// contend lets a client at each node wait for the same locks, whose leaders are in three regions. All must get them,
// one after the other.
func (s *regionsStory) contend() {
	for group, node := range []int{0, 2, 4} {
		s.chooseLeader(uint64(group+1), s.nodes[node])
	}
	var holder sync.Mutex
	var clients sync.WaitGroup
	for i, n := range s.nodes {
		clients.Go(func() {
			path, body := "/v1/multilock/acquire", s.multiLock("contended")
			if i%2 == 1 {
				path, body = lockName(s.spread[1], "contended").Path()+"/acquire", requestBody{}
			}
			body["wait"] = "1m"
			a := s.post(n, path, body)
			if a.StatusCode != 200 || !holder.TryLock() {
				s.t.Errorf("at %s: not the only holder: %v", n.name, a)
				return
			}
			time.Sleep(100 * time.Millisecond)
			holder.Unlock()
			a = s.client.sendRequest(s.t.Context(), http.MethodDelete, n, "/v1/leases/"+a.Lease, "", nil)
			if a.StatusCode/100 != 2 {
				s.t.Errorf("at %s: the lease stays: %v", n.name, a)
			}
		})
	}
	clients.Wait()
}

func (s *regionsStory) backUp() {
	write, err := s.nodes[4].service().StartBackup(s.t.Context())
	if err == nil {
		err = write(io.Discard)
	}
	if err != nil {
		s.t.Errorf("backup: %v", err)
	}
}

// loseRegion cuts off the region of a leader without notice, and then lets it return.
func (s *regionsStory) loseRegion(record func(string, time.Duration)) {
	leader, _ := s.awaitLeader(nightly.Namespace)
	survivor := s.outsideRegionOf(leader)
	s.separateRegions(regionOf[leader.name])
	_, took := firstServed(s.virtualCluster, survivor)
	record("failover", took)
	attempt := 0
	s.awaitCondition(time.Minute, "a multi-lock without a region", func() bool {
		attempt++
		body := s.multiLock(fmt.Sprint("survivor-", attempt))
		return s.post(survivor, "/v1/multilock/acquire", body).StatusCode == 200
	})
	s.separateRegions(noRegion)
	s.awaitReady(time.Minute)
}

// grow lets a node join, which moves replicas, and adds a group, which moves namespaces.
func (s *regionsStory) grow(record func(string, time.Duration)) {
	began := time.Now()
	s.withoutClusterFlag(s.nodes[0].host() + peerPort)
	joined := s.addNode("n6", "")
	joined.startProcess()
	s.awaitCondition(time.Minute, "n6 is ready", joined.isReady)
	s.awaitChanges(joined)
	record("join", time.Since(began))
	began = time.Now()
	s.change(joined, api.ChangeRequest{Kind: api.AddGroups, Add: 1})
	record("add a group", time.Since(began))
}
