package lifetime

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/internal/testing/soak"
)

// pickNeighbour returns another team's namespace, in a random group.
func (w *world) pickNeighbour() string {
	return w.cluster.namespaceIn(w.cluster.locate(pick(w.rng, w.locks)).Group)
}

// floodWithLists searches many leases for an owner that has none.
func floodWithLists(w *world) (end func()) {
	release := w.fill(w.pickNeighbour(), scaled(25_000))
	f := w.startFlood("lists", scaled(600), func(f *flood) error {
		defer f.pace()
		return f.send(client.Request{Path: "/v1/leases?owner=nobody"}, new(struct{}))
	})
	return func() {
		f.stop()
		release()
	}
}

func floodWithBatches(w *world) (end func()) {
	return w.cycleBatches("batches", scaled(300), func() string { return "" }).stop
}

// floodWithKeyedBatches leaves a record in the table of lanes with each batch.
func floodWithKeyedBatches(w *world) (end func()) {
	return w.cycleBatches("keyed batches", scaled(16), rand.Text).stop
}

func (w *world) cycleBatches(name string, workers int, newKey func() string) *flood {
	namespace := w.pickNeighbour()
	return w.startFlood(name, workers, func(f *flood) error {
		defer f.pace()
		releases, err := f.acquireBatch(namespace, bystanderTTL.String(), newKey())
		if err != nil {
			return err
		}
		return f.releaseBatch(releases, newKey())
	})
}

// gatherWaiters lets a crowd wait for one lock, each on its own connection. In the end they all leave together.
func gatherWaiters(w *world) (end func()) {
	path := api.LockName{Namespace: w.pickNeighbour(), Lock: rand.Text()}.Path()
	f := w.startFlood("waiters", 1+scaled(5000), func(f *flood) error {
		return f.send(post(path+"/acquire", rand.Text(), api.AcquireOptions{TTL: floodTTL, Wait: "50s"}), new(struct{}))
	})
	return func() {
		var queued int
		w.await("a queue", func() bool {
			queued = query[api.LockState](w, w.cluster.rest, path).QueueLength
			return queued > 0
		})
		w.t.Logf("    %d waiters are queued", queued)
		f.stop()
	}
}

func handOverLargeGroup(w *world) (end func()) {
	namespace := w.pickNeighbour()
	release := w.fill(namespace, scaled(1_000_000))
	w.cluster.handOver(namespace)
	return release
}

// failOverAndMoveKeys adds a group, fills a namespace there with keys, kills its leader, and removes the group again.
// That namespace gets bystanders too.
func failOverAndMoveKeys(w *world) {
	c := w.cluster
	mustSend[api.Change](w, post("/v1/cluster/groups", rand.Text(), map[string]int{"add": 1}))
	c.awaitComplete()
	var added uint64
	w.await("the new group", func() bool {
		groups := c.view().Groups
		added = groups[len(groups)-1].ID
		return len(groups) > 1+groupCount
	})
	namespace := c.namespaceIn(added)
	defer w.addBystanders(w.createBystanders(namespace))()
	w.awaitBystanders()

	path := api.LockName{Namespace: namespace, Lock: rand.Text()}.Path() + "/acquire"
	holder := api.AcquireOptions{Lease: w.createFloodLease(namespace)}
	addKey := func(f *flood) error { return f.send(post(path, rand.Text(), holder), new(struct{})) }
	w.repeat("keys", scaled(240_000), 100, addKey)
	leader := c.leaderOf(namespace)
	c.kill(leader)
	c.start(leader)
	w.repeat("keys after the failover", scaled(5000), 100, addKey)

	w.await("the new group is removed", func() bool {
		return c.operate("cluster", "groups", "remove", fmt.Sprint(added)) == nil ||
			!slices.ContainsFunc(c.view().Groups, func(g api.Group) bool { return g.ID == added })
	})
	time.Sleep(soak.Size(0, bystanderTTL/2)) // each bystander renews in its new group
}

// createFloodLease returns the secret of a lease that needs no renewal.
func (w *world) createFloodLease(home string) string {
	return mustSend[api.Grant](w, post("/v1/leases", "", map[string]string{"namespace": home, "ttl": floodTTL})).Lease
}

// addRemoteLeases creates leases in the other groups, each with a lock in the group of a lock. A reset ends them all.
func (w *world) addRemoteLeases(lock string) {
	homes := slices.DeleteFunc(slices.Clone(w.locks[1:]), func(other string) bool { return other == lock })
	for _, home := range lockNames(homes) {
		w.repeat("leases of "+home.Namespace, scaled(2000), 50, func(f *flood) error {
			var created api.Grant
			body := map[string]string{"namespace": home.Namespace, "ttl": floodTTL}
			if err := f.send(post("/v1/leases", "", body), &created); err != nil {
				return err
			}
			path := lockName(lock+rand.Text()).Path() + "/acquire"
			return f.send(post(path, "", api.AcquireOptions{Lease: created.Lease}), new(struct{}))
		})
	}
}

// backUpAcrossHandOvers takes one backup after the other while the leader of a group changes. Each must succeed.
func backUpAcrossHandOvers(w *world) {
	namespace := w.pickNeighbour()
	defer w.fill(namespace, scaled(50_000))()
	f := w.startFlood("backups", 1, func(*flood) error {
		path := filepath.Join(w.dir, "discarded.zip")
		if err := w.cluster.operate("cluster", "backup", path); err != nil {
			w.t.Errorf("a backup has failed, %s: %v", w.ledger.describeFault(), err)
			return err
		}
		return os.Remove(path)
	})
	for range soak.Size(1, 4) {
		time.Sleep(between(w.rng, 50*time.Millisecond, soak.Size(200*time.Millisecond, time.Second)))
		w.cluster.handOver(namespace)
	}
	f.stop()
}
