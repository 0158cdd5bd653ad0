package lifetime

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"time"

	"lockd/api"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
)

// cutOffFollower isolates a node that leads no data group: the one with most connections from the Service.
func cutOffFollower(w *world) (end func()) {
	c := w.cluster
	groups, connections := c.view().Groups, w.countServiceConnections()
	followers := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *proc.Node) bool {
		return slices.ContainsFunc(groups, func(g api.Group) bool { return g.ID != 0 && g.Leader == n.Name })
	})
	w.logf("connections from the Service: %v", connections)
	c.isolate(slices.MaxFunc(followers, func(a, b *proc.Node) int {
		return cmp.Compare(connections[a.Name], connections[b.Name])
	}))
	return func() {
		time.Sleep(soak.Size(0, longTTL-bystanderTTL))
		c.heal()
	}
}

// splitCluster separates two voters of a group from all other nodes. The group then works only on the smaller side,
// and the nodes of the larger side still reach half of their peers.
func splitCluster(w *world) (end func()) {
	c, lock := w.cluster, pick(w.rng, w.locks[1:])
	c.isolate(c.leaderOf(lock), c.followerOf(lock))
	return c.heal
}

func breakOneLink(w *world) (end func()) {
	return w.separateLeaders(w.cluster.cut)
}

// breakLinkOneWay keeps one node from calling another, as a firewall does. Calls in the other direction still work.
func breakLinkOneWay(w *world) (end func()) {
	return w.separateLeaders(func(from, to string) {
		w.cluster.breakLink(from, to, proc.LinkConditions{DropRate: 1, OnlyToPort: peerPort})
	})
}

// separateLeaders breaks the link between the leaders of two groups, or another link if they have the same leader. The
// soak keeps it broken until a multi-lock of both groups is granted, for which a leader must move.
func (w *world) separateLeaders(breakLink func(from, to string)) (end func()) {
	c, order := w.cluster, w.rng.Perm(groupCount)
	first, second := w.locks[1+order[0]], w.locks[1+order[1]]
	from, to := c.leaderOf(first), c.leaderOf(second)
	if from == to {
		to = c.followerOf(first)
	}
	breakLink(from.Name, to.Name)
	return func() {
		defer c.heal()
		if !soak.Enabled() {
			return
		}
		w.repeat(fmt.Sprint("multi-lock of ", first, " and ", second), 1, 1, func(f *flood) error {
			body := api.MultilockRequest{AcquireOptions: api.AcquireOptions{TTL: ttl.String(), Wait: "1s"}}
			for _, lock := range []string{first, second} {
				body.Locks = append(body.Locks, api.RequestedLock{LockName: lockName(lock + rand.Text())})
			}
			return f.send(post("/v1/multilock/acquire", "", body), new(struct{}))
		})
	}
}

// dropFullPackets gives all paths between the nodes a wrong MTU, while entries fill several packets. It breaks no link,
// so it excuses no loss.
func dropFullPackets(w *world) (end func()) {
	c := w.cluster
	for _, from := range c.Nodes {
		for _, to := range c.OtherNodes(from) {
			c.network.SetLink(from.Name, to.Name, proc.LinkConditions{MTU: 1280})
		}
	}
	large := api.AcquireOptions{TTL: "1s", Metadata: map[string]string{
		"a": strings.Repeat("x", 900), "b": strings.Repeat("y", 900),
	}}
	namespace := w.pickNeighbour()
	f := w.startFlood("large acquires", 4, func(f *flood) error {
		defer f.pace()
		lock := api.LockName{Namespace: namespace, Lock: rand.Text()}
		return f.send(post(lock.Path()+"/acquire", "", api.AcquireRequest{AcquireOptions: large}), new(struct{}))
	})
	return func() {
		f.stop()
		c.heal()
	}
}

// separateVoters leaves one group without a leader, although every node still reaches half of its peers.
func separateVoters(w *world) (end func()) {
	voters := w.cluster.groupOf(pick(w.rng, w.locks[1:])).Replicas
	for i, a := range voters {
		for _, b := range voters[:i] {
			w.cluster.cut(a, b)
		}
	}
	return w.cluster.heal
}
