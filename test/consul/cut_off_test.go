package consultest

import (
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"lockd/internal/testing/soak"
)

// startWithLeaderFirst starts three nodes, and returns the leader of the keys first.
func startWithLeaderFirst(t *testing.T) []*node {
	t.Helper()
	nodes := startCluster(t, 3)
	leader := -1
	await(t, "the keys have a leader", func() bool {
		name := nodes[0].leaderOfKeys()
		leader = slices.IndexFunc(nodes, func(n *node) bool { return n.Name == name })
		return leader >= 0
	})
	nodes[0], nodes[leader] = nodes[leader], nodes[0]
	return nodes
}

// watchHeldKey runs a blocking query to the end of its wait. The key must stay held.
func watchHeldKey(t *testing.T, n *node, key string, wait time.Duration) {
	t.Helper()
	kv := n.client(t).KV()
	_, meta, err := kv.Get(key, nil)
	if err != nil {
		t.Fatal(err)
	}
	pair, _, err := kv.Get(key, &api.QueryOptions{WaitIndex: meta.LastIndex, WaitTime: wait})
	if err != nil || pair == nil {
		t.Fatalf("key %+v, %v", pair, err)
	}
}

// The holder's session cannot be seen to expire, and its query would wait for five minutes.
func TestCutOffHolderGivesUp(t *testing.T) {
	t.Parallel()
	for role, at := range map[string]int{"leader": 0, "follower": 1} {
		t.Run(role, func(t *testing.T) {
			t.Parallel()
			nodes := startWithLeaderFirst(t)
			lost := take(t, newLock(t, nodes[at].client(t), api.LockOptions{Key: "nightly"}))
			watchHeldKey(t, nodes[at], "nightly", time.Second) // meanwhile, the holder's query begins to wait
			if isClosed(lost) {
				t.Fatal("the holder gave up before it was cut off")
			}
			for _, n := range nodes {
				if n != nodes[at] {
					n.Pause() // for its peers, that is a network that drops all packets
				}
			}
			await(t, "the holder gives up", func() bool { return isClosed(lost) })
		})
	}
}

// toleratedOutage is the longest change of the leader that docs/consul.md promises to hide from a holder.
const toleratedOutage = 2 * time.Second

// The holder's node stays with the majority, but its query waits at the leader that was cut off.
func TestHolderFollowsTheNewLeader(t *testing.T) {
	t.Parallel()
	nodes := startWithLeaderFirst(t)
	old, n := nodes[0], nodes[1]
	lost := take(t, newLock(t, n.client(t), api.LockOptions{Key: "nightly"}))
	watchHeldKey(t, n, "nightly", time.Second) // meanwhile, the holder's query begins to wait

	cutOff := time.Now()
	old.Pause()
	await(t, "there is another leader", func() bool {
		leader := n.leaderOfKeys()
		return leader != "" && leader != old.Name
	})
	outage := time.Since(cutOff)
	watchHeldKey(t, n, "nightly", 5*time.Second) // longer than a query stays open without a confirmation
	if isClosed(lost) {
		// The soak has a quiet machine, so there a slow election is a fault too.
		if outage <= toleratedOutage || soak.Enabled() {
			t.Fatalf("a change of the leader within %v made the holder give up", outage)
		}
		t.Logf("the machine is so slow that the holder was right to give up: the election took %v", outage)
	}

	n.post(t, "/v1/namespaces/consul/locks/nightly/force-release", `{"reason":"test"}`)
	await(t, "the holder notices the release", func() bool { return isClosed(lost) })
}
