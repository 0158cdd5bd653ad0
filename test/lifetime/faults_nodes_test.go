package lifetime

import (
	"syscall"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/internal/testing/proc"
	"lockd/test/internal/adapter"
)

// holdThroughFault has a random client hold a random lock, and returns the lock. Ordinary users
// hold their locks too briefly to be caught by a fault.
func (w *world) holdThroughFault() (lock string, release func()) {
	lock = pick(w.rng, w.locks[1:])
	u, stop := w.startRandomHolder()
	h := w.hold(u, lock)
	return lock, func() {
		h.release()
		stop()
	}
}

// startRandomHolder chooses one of lockd's clients, or a long-lived lease.
func (w *world) startRandomHolder() (u user, stop func()) {
	if i := w.rng.IntN(len(adapter.Clients) + 1); i < len(adapter.Clients) {
		p := w.startProgram(adapter.Clients[i], route{"holder", w.cluster.addrs(restPort)})
		return p.user(), p.stop
	}
	leases := w.newLeaseHolder(route{"holder", w.nginx.addrs}, pick(w.rng, w.locks))
	return leases.user(), leases.close
}

func killLeader(w *world) {
	lock, release := w.holdThroughFault()
	defer release()
	leader := w.cluster.leaderOf(lock)
	w.cluster.kill(leader)
	time.Sleep(between(w.rng, 0, 2*time.Second))
	w.cluster.start(leader)
}

func killAll(w *world) {
	_, release := w.holdThroughFault()
	defer release()
	w.cluster.kill(w.cluster.Nodes...)
	w.cluster.start(w.cluster.Nodes...)
}

// partition isolates the leader of a lock, alone or with another node. Some partitions are shorter
// than an election, and some longer than the TTL.
func partition(w *world) {
	lock, release := w.holdThroughFault()
	defer release()
	leader := w.cluster.leaderOf(lock)
	w.cluster.isolate(leader, pick(w.rng, w.cluster.Nodes))
	time.Sleep(between(w.rng, 200*time.Millisecond, ttl*3/2))
	w.cluster.heal()
}

// upgrade replaces the binary of one node after the other, as docs/upgrade.md describes. Halfway,
// the cluster of both versions suffers a fault.
func upgrade(w *world) {
	_, release := w.holdThroughFault()
	order := w.rng.Perm(nodeCount)
	for _, i := range order[:nodeCount/2] {
		w.upgradeNode(w.cluster.Nodes[i])
	}
	release()
	pick(w.rng, []func(*world){killLeader, partition})(w)
	w.awaitGrants(w.locks...)
	_, release = w.holdThroughFault()
	defer release()
	for _, i := range order[nodeCount/2:] {
		w.upgradeNode(w.cluster.Nodes[i])
	}
	newest := query[api.Cluster](w, client.New(w.stranger.URL), "/v1/cluster").Format
	for _, n := range w.cluster.Nodes {
		node := client.New(n.URL)
		w.await(n.Name+" uses the newest format", func() bool {
			return query[api.Cluster](w, node, "/v1/cluster").Format == newest
		})
	}
}

func (w *world) upgradeNode(n *proc.Node) {
	n.Signal(syscall.SIGTERM)
	if code := n.AwaitExit(hangLimit); code != 0 {
		w.t.Fatalf("%s exited with status %d after SIGTERM", n.Name, code)
	}
	n.SetBinary(w.cluster.binary)
	w.cluster.start(n)
}

// hangLeadersDisk hangs the disk of a leader that has no successor, because another voter is down. Renewals need no
// disk.
func hangLeadersDisk(w *world) (end func()) {
	c, lock := w.cluster, pick(w.rng, w.locks[1:])
	follower := c.followerOf(lock)
	c.kill(follower)
	for _, name := range lockNames(w.locks[1:]) {
		w.createFloodLease(name.Namespace) // the follower may have led this group, and an election needs disks
	}
	leader := c.leaderOf(lock)
	w.logf("hang the disk of %s", leader.Name)
	resume := leader.HangDisk()
	return func() {
		resume()
		c.start(follower)
	}
}
