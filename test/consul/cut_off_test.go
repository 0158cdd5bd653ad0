package consultest

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
)

// freeze stops the process. For its peers, that is a network that drops all packets: the
// connections stay open, and nothing responds.
func (n *node) freeze(t *testing.T) {
	t.Helper()
	if err := n.command.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
}

// startWithLeaderFirst starts three nodes, and returns the leader of the keys first.
func startWithLeaderFirst(t *testing.T) []*node {
	t.Helper()
	nodes := startCluster(t, 3)
	leader := -1
	await(t, time.Minute, "the keys have a leader", func() bool {
		name := nodes[0].leaderOfKeys(t)
		leader = slices.IndexFunc(nodes, func(n *node) bool { return n.name == name })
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
	for role, at := range map[string]int{"leader": 0, "follower": 1} {
		t.Run(role, func(t *testing.T) {
			nodes := startWithLeaderFirst(t)
			lost := take(t, newLock(t, nodes[at].client(t), api.LockOptions{Key: "nightly", SessionTTL: "10s"}))
			watchHeldKey(t, nodes[at], "nightly", time.Second) // meanwhile, the holder's query begins to wait
			if isClosed(lost) {
				t.Fatal("the holder gave up before it was cut off")
			}
			for _, n := range nodes {
				if n != nodes[at] {
					n.freeze(t)
				}
			}
			await(t, time.Minute, "the holder gives up", func() bool { return isClosed(lost) })
		})
	}
}

// The holder's node stays with the majority, but its query waits at the leader that was cut off.
func TestHolderFollowsTheNewLeader(t *testing.T) {
	nodes := startWithLeaderFirst(t)
	old, n := nodes[0], nodes[1]
	lost := take(t, newLock(t, n.client(t), api.LockOptions{Key: "nightly"}))
	watchHeldKey(t, n, "nightly", time.Second) // meanwhile, the holder's query begins to wait

	old.freeze(t)
	await(t, time.Minute, "there is another leader", func() bool {
		leader := n.leaderOfKeys(t)
		return leader != "" && leader != old.name
	})
	watchHeldKey(t, n, "nightly", 5*time.Second) // longer than a query stays open without a confirmation
	if isClosed(lost) {
		t.Fatal("the change of the leader made the holder give up")
	}

	n.post(t, "/v1/namespaces/consul/locks/nightly/force-release", `{"reason":"test"}`)
	await(t, time.Minute, "the holder notices the release", func() bool { return isClosed(lost) })
}
