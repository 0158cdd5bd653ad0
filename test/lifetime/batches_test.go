package lifetime

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/test/internal/adapter"
)

const batchPath = "/v1/batch"

// addBatchingUsers starts more Go programs, and waits until the one behind the relay gets a lock in a batch.
func (w *world) addBatchingUsers() {
	w.addUser(w.startProgram(adapter.Go, route{"direct-batching", w.cluster.addrs(restPort)}).user())
	w.addUser(w.startProgram(adapter.Go, route{"relay-batching", w.relay.route.addrs}).user())
	w.batchingUser = w.users[len(w.users)-1]
	w.t.Cleanup(w.stopUsers) // runs before these programs are stopped
	w.awaitBatchedGrant()
}

// awaitBatchedGrant waits until a user behind the relay gets a lock in a batch. The client keeps contended locks out of
// batches, and sooner or later that is each of the usual ones, so the user also takes new locks.
func (w *world) awaitBatchedGrant() {
	w.t.Helper()
	before := w.relay.batchedGrants.Load()
	w.await("a grant in a batch", func() bool {
		if h, ok := w.tryHold(w.batchingUser, []string{w.locks[1] + rand.Text()}); ok {
			h.release()
		}
		return w.relay.batchedGrants.Load() > before
	})
}

// sendLateBatches sends batches again that have had their results. One of them has released a lock without naming its
// token, and the same lease holds that lock again (R31).
func sendLateBatches(w *world) {
	since, lock := now(), pick(w.rng, w.locks[1:])
	leases := w.newLeaseHolder(route{"batched", w.relay.route.addrs}, lock)
	defer leases.close()
	var isReleased bool
	u := user{leaseKind, leases.route.name, func(ctx context.Context, locks []string) (grant, error) {
		g, err := leases.take(ctx, locks)
		g.release = func() error {
			err := leases.lease.releaseInBatch(ctx, lock)
			if isReleased = err == nil; !isReleased {
				leases.close() // the release may still take effect
			}
			return err
		}
		return g, err
	}}
	w.await("a release in a batch", func() bool {
		w.hold(u, lock).release()
		return isReleased
	})
	defer w.hold(u, lock).release()
	w.sendCopies(w.awaitCopies("batch", since))
	time.Sleep(temptation)
}

// releaseInBatch releases one lock, in the first batch of a new lane.
func (l *lease) releaseInBatch(ctx context.Context, lock string) error {
	release := api.BatchOperation{Op: api.BatchRelease, LockName: lockName(lock), Lease: l.currentSecret()}
	body := api.BatchRequest{Lane: rand.Text(), Sequence: 1, Operations: []api.BatchOperation{release}}
	var response api.BatchResults
	if err := l.send(ctx, client.Request{Method: http.MethodPost, Path: batchPath, Body: body}, &response); err != nil {
		return err
	}
	if len(response.Results) != 1 || response.Results[0].Code != "" {
		return fmt.Errorf("the batch has the results %+v", response.Results)
	}
	return nil
}
