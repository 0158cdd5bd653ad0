package virtual

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/internal/access"
	"lockd/internal/testing/soak"
	"lockd/internal/testing/virtualnet"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding"
)

// newFiveNodes starts a cluster in which each data group is on three of five nodes.
func newFiveNodes(t *testing.T, configure func(*sharding.Config)) *virtualCluster {
	t.Helper()
	t.Logf("seed %d", soak.Seed(1))
	return newConfiguredCluster(t, soak.Seed(1), 5, func(c *sharding.Config) {
		c.Cluster.GroupCount = 5
		configure(c)
	})
}

func (n *virtualNode) service() *sharding.Node { return n.currentProcess().clusterNode }

// hostsOf returns the nodes with a replica of a namespace's group.
func (c *virtualCluster) hostsOf(namespace string) (hosts []*virtualNode) {
	topology := c.nodes[0].service().Topology()
	for _, id := range topology.Group(topology.Ring.GroupForHash(lease.HashNamespace(namespace))).Replicas {
		hosts = append(hosts, c.nodes[id-1])
	}
	return hosts
}

func newAdminToken(t *testing.T, number byte) (string, *access.Token) {
	t.Helper()
	text, id, hash := access.NewToken([access.TokenRandomBytes]byte{number})
	rule, err := access.ParseRule("admin")
	if err != nil {
		t.Fatal(err)
	}
	expiry := time.Now().Add(time.Hour)
	return text, &access.Token{ID: id, Name: "admin", Rules: access.Rules{rule}, Hash: hash, ExpiresAt: expiry}
}

// Two of five nodes are a majority of a data group, but not of the system group. They serve after a restart of both,
// with the tokens and lease keys that they last used.
func TestRestartWithoutTheSystemGroup(t *testing.T) {
	for name, powerLoss := range map[string]bool{"kill": false, "power loss": true} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) { restartWithoutTheSystemGroup(t, powerLoss) })
		})
	}
}

func restartWithoutTheSystemGroup(t *testing.T, powerLoss bool) {
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	revokedText, revoked := newAdminToken(t, 1)
	validText, valid := newAdminToken(t, 2)
	c := newFiveNodes(t, func(c *sharding.Config) { c.Cluster.FirstToken = revoked })
	survivors := c.hostsOf("jobs")[:2]
	first := survivors[0].service()
	c.awaitCondition(time.Minute, "the nodes use TLS", func() bool { return first.Topology().IsEncrypted })
	c.awaitReady(10 * time.Second)
	must(first.RotateLeaseKey(t.Context(), time.Hour))
	must(first.ChangeAccess(t.Context(), access.Change{NewToken: valid}))
	must(first.ChangeAccess(t.Context(), access.Change{EndedToken: revoked.ID}))
	acquire := func(n *virtualNode, lock string) (*leasepb.Result, error) {
		op := &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{
			OneShot: &leasepb.NewLease{TtlMs: 60_000},
			Locks:   []*leasepb.LockRequest{{Namespace: "jobs", Lock: lock, Permits: 1}},
		}}
		return n.service().ExecuteCommand(t.Context(), &leasepb.Command{Op: op})
	}
	held, err := acquire(survivors[0], "held")
	must(held, err)
	before := first.Topology()

	for _, n := range c.nodes {
		n.crashProcess(powerLoss)
	}
	for _, n := range survivors {
		n.startProcess()
	}
	for _, n := range survivors {
		policy, err := n.service().AccessPolicy(t.Context())
		must(policy, err)
		if _, ok := policy.CallerWithToken(revokedText, time.Now()); ok {
			t.Errorf("%s accepts the revoked token", n.name)
		}
		if _, ok := policy.CallerWithToken(validText, time.Now()); !ok {
			t.Errorf("%s refuses the valid token", n.name)
		}
		now := n.service().Topology()
		if now.SystemLogIndex < before.SystemLogIndex || now.LeaseKeys.Newest.Number != 1 {
			t.Errorf("%s has the topology %d with the lease key %d, and had %d with the key 1",
				n.name, now.SystemLogIndex, now.LeaseKeys.Newest.Number, before.SystemLogIndex)
		}
	}
	c.awaitLeader("jobs")
	for _, n := range survivors {
		must(acquire(n, n.name))
		must(nil, n.service().Keepalive(t.Context(), []lease.ID{lease.IDFromBytes(held.Grants[0].Lease)})[0].Err)
	}
}

// renewBatch sends one keepalive, and returns the code of each lease, or nil if no response comes within the timeout.
func (c *virtualClient) renewBatch(n *virtualNode, timeout time.Duration, leases ...string) (codes []api.ProblemCode) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	request := client.Request{
		Method: http.MethodPost, Path: "/v1/leases/keepalive", Body: api.KeepaliveRequest{Leases: leases},
	}
	response, err := c.restClient.SendTo(ctx, n.name+restPort, request)
	if err != nil {
		return nil
	}
	defer response.Body.Close()
	var results api.KeepaliveResults
	if err := json.NewDecoder(response.Body).Decode(&results); err != nil {
		return nil
	}
	for _, result := range results.Results {
		codes = append(codes, result.Code)
	}
	return codes
}

func (c *virtualClient) createLease(t *testing.T, n *virtualNode, namespace string, ttl time.Duration) string {
	t.Helper()
	body := requestBody{"namespace": namespace, "ttl": ttl.String()}
	return expect(t, c.sendRequest(t.Context(), http.MethodPost, n, "/v1/leases", "", body), 201).Lease
}

// splitGroups returns two nodes, a namespace whose group needs them, and one whose group has neither.
func (c *virtualCluster) splitGroups() (pair []*virtualNode, needsPair, withoutPair string) {
	for i := range 200 {
		withoutPair = fmt.Sprint("space-", i)
		hosts := c.hostsOf(withoutPair)
		pair = slices.DeleteFunc(slices.Clone(c.nodes), func(n *virtualNode) bool { return slices.Contains(hosts, n) })
		for k := range 200 {
			needsPair = fmt.Sprint("space-", k)
			if others := c.hostsOf(needsPair); slices.Contains(others, pair[0]) && slices.Contains(others, pair[1]) {
				return pair, needsPair, withoutPair
			}
		}
	}
	c.t.Fatal("each pair of nodes that one group lacks is no majority of another")
	return nil, "", ""
}

// Every node renews the leases of a healthy group within the timeout of released clients, while another group of the
// batch has lost its majority.
func TestGroupWithoutALeaderCostsNoOtherLease(t *testing.T) {
	const ttl = 2 * time.Second
	for name, powerLoss := range map[string]bool{"kill": false, "power loss": true} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c := newFiveNodes(t, func(*sharding.Config) {})
				pair, down, healthy := c.splitGroups()
				alive := c.hostsOf(healthy)
				user := c.newClient("user")
				leases := []string{user.createLease(t, alive[0], down, ttl), user.createLease(t, alive[0], healthy, ttl)}
				for _, n := range pair {
					n.crashProcess(powerLoss)
				}
				for i := range 15 {
					n := alive[i%len(alive)]
					codes := user.renewBatch(n, ttl/6, leases...)
					if len(codes) != 2 || codes[0] == "" || codes[1] != "" {
						t.Errorf("keepalive %d at %s: %q, want an error only for the first lease", i, n.name, codes)
					}
					time.Sleep(ttl / 5)
				}
			})
		})
	}
}

// A group behind a slow link is left out of some batches, but not of all. Neither is a group that is slower than the
// timeout of released clients, and these still get the other leases renewed.
func TestSlowGroupIsRenewed(t *testing.T) {
	const ttl = 1800 * time.Millisecond
	for name, tt := range map[string]struct {
		delay, timeout time.Duration
		keepsSlow      bool
	}{
		"within the timeout":       {ttl / 9, ttl / 6, true},
		"beyond it, and patient":   {ttl / 5, ttl, true},
		"beyond it, and impatient": {ttl / 5, ttl / 6, false},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c := newFiveNodes(t, func(*sharding.Config) {})
				const fast = "jobs"
				node, _ := c.awaitLeader(fast)
				slow, slowLeader := fast, node
				for i := 0; slowLeader == node && i < 200; i++ {
					slow = fmt.Sprint("space-", i)
					slowLeader, _ = c.awaitLeader(slow)
				}
				user := c.newClient("user")
				leases := []string{user.createLease(t, node, slow, ttl), user.createLease(t, node, fast, ttl)}
				c.network.SetCondition(slowLeader.name, node.name, virtualnet.RouteCondition{ExtraDelay: tt.delay})
				var failuresInARow [2]int
				wasLeftOut := false
				for range 12 {
					codes := user.renewBatch(node, tt.timeout, leases...)
					for i := range failuresInARow {
						if failuresInARow[i]++; codes != nil && codes[i] == "" {
							failuresInARow[i] = 0
						}
					}
					wasLeftOut = wasLeftOut || failuresInARow[0] > 0
					if tt.keepsSlow && failuresInARow[0] > 2 || failuresInARow[1] > 1 {
						t.Fatalf("the slow and the fast lease have failed %v times in a row: %q", failuresInARow, codes)
					}
					time.Sleep(ttl / 10)
				}
				if !wasLeftOut {
					t.Error("the slow group was never left out: the test exercised nothing")
				}
			})
		})
	}
}

// A group that elects a new leader misses some batches, and is part of them again afterwards.
func TestBatchDuringAnElection(t *testing.T) {
	const ttl = 3 * time.Second
	inBubble(t, func(t *testing.T) {
		c := newFiveNodes(t, func(*sharding.Config) {})
		_, electing, healthy := c.splitGroups()
		leader, _ := c.awaitLeader(electing)
		for i := 0; i < 200 && slices.Contains(c.hostsOf(healthy), leader); i++ {
			healthy = fmt.Sprint("space-", i)
		}
		node, user := c.hostsOf(healthy)[0], c.newClient("user")
		leases := []string{user.createLease(t, node, electing, ttl), user.createLease(t, node, healthy, ttl)}
		leader.crashProcess(true)
		var codes []api.ProblemCode
		for i := range 20 {
			codes = user.renewBatch(node, ttl/6, leases...)
			if len(codes) != 2 || codes[1] != "" || i == 0 && codes[0] == "" {
				t.Fatalf("keepalive %d: %q", i, codes)
			}
			time.Sleep(ttl / 10)
		}
		if codes[0] != "" {
			t.Errorf("after the election: %q", codes)
		}
	})
}
