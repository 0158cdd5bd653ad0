package virtual

import (
	"context"
	"encoding/json/v2"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/internal/testing/virtualnet"
	"lockd/metrics"
	"lockd/sharding"
)

// newBalancedClient returns a client with a TTL of 10 s behind a TCP balancer. Open connections stay at their node.
// pick returns the node for a new one, or nil to refuse it.
func (c *virtualCluster) newBalancedClient(pick func() *virtualNode) *client.Client {
	nic := c.network.AttachHost("balancer")
	transport := &http.Transport{
		MaxIdleConnsPerHost: 100,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			if n := pick(); n != nil {
				return nic.Dial(ctx, n.host()+restPort)
			}
			return nil, syscall.ECONNREFUSED
		},
	}
	c.t.Cleanup(transport.CloseIdleConnections)
	user := client.New(balancerAddr)
	user.HTTPClient, user.TTL, user.IgnoreLeaderHints = &http.Client{Transport: transport}, 10*time.Second, true
	return user
}

const balancerAddr = "10.0.0.1" + restPort

func (c *virtualCluster) breakLink(a, b *virtualNode) {
	c.network.SetCondition(a.name, b.name, virtualnet.RouteCondition{IsCut: true})
	c.network.SetCondition(b.name, a.name, virtualnet.RouteCondition{IsCut: true})
}

// The client has many idle connections to the node, and the balancer sends it there four more times.
func TestR39HolderLeavesACutOffNode(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newVirtualCluster(t, 1)
		leader, _ := c.awaitLeader("jobs")
		cutOff := c.otherNodes(leader)[0]
		var wrongPicks atomic.Int64
		wrongPicks.Store(1000)
		user := c.newBalancedClient(func() *virtualNode {
			if wrongPicks.Add(-1) >= 0 {
				return cutOff
			}
			return leader
		})
		defer user.Close()
		var readers sync.WaitGroup
		for range 40 {
			readers.Go(func() {
				read := client.Request{Method: http.MethodGet, Path: lockName("jobs", "a").Path()}
				if err := user.Do(t.Context(), read, new(map[string]any)); err != nil {
					t.Error(err)
				}
			})
		}
		readers.Wait()
		lock, err := user.TryLock(t.Context(), client.Exclusive("jobs/a"))
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second) // so that no renewal times out, after which the client reconnects by itself
		wrongPicks.Store(4)
		for _, n := range c.otherNodes(cutOff) {
			c.breakLink(cutOff, n)
		}
		time.Sleep(user.TTL)
		if err := context.Cause(lock.Context()); err != nil {
			t.Error(err)
		}
	})
}

// planSplit returns a function that separates two voters of the group of jobs from the other nodes, and both sides.
func (c *virtualCluster) planSplit() (split func(), smaller, larger []*virtualNode) {
	leader, _ := c.awaitLeader("jobs")
	larger = c.otherNodes(leader)
	at := slices.IndexFunc(larger, func(n *virtualNode) bool { return n.hosts("jobs") })
	smaller = []*virtualNode{leader, larger[at]}
	larger = slices.Delete(larger, at, at+1)
	return func() {
		for _, a := range smaller {
			for _, b := range larger {
				c.breakLink(a, b)
			}
		}
	}, smaller, larger
}

// The nodes of the larger side reach half of their peers, and the balancer chooses them twelve times in a row.
func TestR39HolderFindsAGroupBeyondAPartition(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 1, 5, func(c *sharding.Config) {
			c.Cluster.GroupCount, c.Cluster.ReplicationFactor = 3, 3
		})
		split, smaller, larger := c.planSplit()
		var picks atomic.Int64
		user := c.newBalancedClient(func() *virtualNode {
			if pick := picks.Add(1); pick <= 12 {
				return larger[pick%3]
			}
			return smaller[1]
		})
		defer user.Close()
		lock, err := user.TryLock(t.Context(), client.Exclusive("jobs/a"))
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Second) // just before the first renewal
		split()
		time.Sleep(2 * user.TTL)
		if err := context.Cause(lock.Context()); err != nil {
			t.Error(err)
		}
	})
}

// Two machines fail silently, which looks like a partition. The holder has a lock in a group that has lost its
// majority, and one in a group that works.
func TestR39HolderSurvivesFailedMachinesBehindAService(t *testing.T) {
	for _, groups := range []int{3, 10} {
		t.Run(fmt.Sprint(groups, " groups"), func(t *testing.T) {
			inBubble(t, func(t *testing.T) { testSurvivesFailedMachines(t, groups) })
		})
	}
}

func testSurvivesFailedMachines(t *testing.T, groups int) {
	c := newConfiguredCluster(t, 1, 5, func(c *sharding.Config) {
		c.Cluster.GroupCount, c.Cluster.ReplicationFactor = groups, 3
	})
	split, failed, others := c.planSplit()
	healthy := "jobs"
	for i := 0; failed[0].hosts(healthy) && failed[1].hosts(healthy); i++ {
		healthy = fmt.Sprint("team-", i)
	}
	user := c.newBalancedClient(func() *virtualNode {
		if at := slices.IndexFunc(others, (*virtualNode).isReady); at >= 0 {
			return others[at]
		}
		return nil
	})
	defer user.Close()
	var locks []*client.Lock
	for _, namespace := range []string{healthy, "jobs"} {
		lock, err := user.TryLock(t.Context(), client.Exclusive(namespace+"/a"))
		if err != nil {
			t.Fatal(err)
		}
		locks = append(locks, lock)
	}
	split()
	time.Sleep(3 * user.TTL)
	if kept, lost := context.Cause(locks[0].Context()), context.Cause(locks[1].Context()); kept != nil || lost == nil {
		t.Errorf("the lock in the working group has ended with %v, and the other with %v", kept, lost)
	}
}

// While no node is ready, a Service refuses new connections. So failures must leave the client its connection, on
// which it renews its other leases.
func TestR39OtherFailuresCloseNothing(t *testing.T) {
	// Each fault makes writes to a group fail at the node entry, which is one of its followers.
	for name, fault := range map[string]func(c *virtualCluster, leader, entry, third *virtualNode){
		"overloaded disks": func(c *virtualCluster, _, _, _ *virtualNode) {
			for _, n := range c.nodes {
				n.disk.hangSyncs()
			}
		},
		"one broken link": func(c *virtualCluster, leader, entry, _ *virtualNode) {
			// The entry must notice first. Otherwise the leader hands over in time for the first write to succeed.
			c.network.SetCondition(leader.name, entry.name, virtualnet.RouteCondition{IsCut: true})
			time.Sleep(time.Second / 2)
			c.breakLink(leader, entry)
		},
		"one group without a leader": func(_ *virtualCluster, leader, _, third *virtualNode) {
			leader.crashProcess(false)
			third.crashProcess(false)
		},
	} {
		t.Run(name, func(t *testing.T) { inBubble(t, func(t *testing.T) { testClosesNothing(t, fault) }) })
	}
}

func testClosesNothing(t *testing.T, fault func(c *virtualCluster, leader, entry, third *virtualNode)) {
	c := newConfiguredCluster(t, 1, 5, func(c *sharding.Config) { c.Cluster.ReplicationFactor = 3 })
	leader, _ := c.awaitLeader("jobs")
	followers := slices.DeleteFunc(c.otherNodes(leader), func(n *virtualNode) bool { return !n.hosts("jobs") })
	entry, third := followers[0], followers[1]
	healthy := "jobs"
	for i := 0; leader.hosts(healthy) && third.hosts(healthy); i++ {
		healthy = fmt.Sprint("team-", i)
	}
	var connections atomic.Int64
	user := c.newBalancedClient(func() *virtualNode {
		if connections.Add(1) > 1 {
			return nil
		}
		return entry
	})
	post := func(path string, body requestBody, answer any) (status int) {
		t.Helper()
		request := client.Request{Method: http.MethodPost, Path: path, Body: body}
		response, err := user.SendTo(t.Context(), balancerAddr, request)
		if refusal, ok := errors.AsType[*client.Error](err); ok {
			return refusal.Status
		}
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		if err := json.UnmarshalRead(response.Body, answer); err != nil {
			t.Fatal(err)
		}
		return response.StatusCode
	}
	var leases []any
	for _, namespace := range []string{healthy, "jobs"} {
		var grant map[string]any
		post(lockName(namespace, "a").Path()+"/acquire", requestBody{"ttl": "30s"}, &grant)
		leases = append(leases, grant["lease"])
	}
	fault(c, leader, entry, third)
	time.Sleep(time.Second / 2)
	failures := 0
	var renewals api.KeepaliveResults
	for end := time.Now().Add(12 * time.Second); time.Now().Before(end); time.Sleep(time.Second) {
		write := requestBody{"namespace": "jobs", "ttl": "10s"}
		if post("/v1/leases", write, new(any)) >= http.StatusServiceUnavailable {
			failures++
		}
		renewals = api.KeepaliveResults{}
		post("/v1/leases/keepalive", requestBody{"leases": leases}, &renewals)
	}
	if len(renewals.Results) != 2 || renewals.Results[0].Code != "" {
		t.Errorf("the last renewals are %+v", renewals)
	}
	if failures == 0 {
		t.Error("no request failed: the test exercised nothing")
	}
}

// hosts reports whether the node has a replica of the group of a namespace.
func (n *virtualNode) hosts(namespace string) bool {
	node := n.currentProcess().clusterNode
	location, err := node.LocateNamespace(context.Background(), namespace)
	if err != nil {
		n.cluster.t.Fatal(err)
	}
	isGroup := func(s metrics.GroupSample) bool { return s.Group == location.Group }
	return slices.ContainsFunc(node.GroupSamples(), isGroup)
}

// A firewall lets the peers connect to a follower, which hears its leaders and cannot respond.
func TestR39NodeThatCannotDialIsDown(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var isBlocked atomic.Bool
		c := newConfiguredCluster(t, 1, 3, func(c *sharding.Config) {
			dial, name := c.Dialer, c.Name
			c.Dialer = func(ctx context.Context, addr string) (net.Conn, error) {
				if name == "n1" && isBlocked.Load() {
					return nil, syscall.ECONNREFUSED
				}
				return dial(ctx, addr)
			}
		})
		isBlocked.Store(true)
		c.breakLink(c.nodes[0], c.nodes[1])
		c.breakLink(c.nodes[0], c.nodes[2])
		time.Sleep(2 * time.Second)
		c.network.HealRoutes()
		time.Sleep(3 * time.Second)
		status, err := c.nodes[1].currentProcess().clusterNode.DescribeCluster(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for i, n := range c.nodes {
			if want := i != 0; status.Nodes[i].Up != want || n.isReady() != want {
				t.Errorf("%s is up: %v, and ready: %v", n.name, status.Nodes[i].Up, n.isReady())
			}
		}
	})
}
