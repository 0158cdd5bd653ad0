package lifetime

import (
	"crypto/rand"
	"os/exec"
	"strconv"
	"time"

	"lockd/api"
	"lockd/test/internal/adapter"
)

// freezeWaiters freezes a waiter of each client at the same moment, every other one behind nginx. Their connections
// stay open and respond to probes, which makes this the worst way to die. Together they may delay a living waiter by
// two TTLs and five seconds (R47). Each grant to one of them lasts a TTL, so the fault counts those.
func freezeWaiters(w *world) {
	lock := w.pickNeighbour() + "/frozen-" + rand.Text()
	path := lockName(lock).Path()
	holder := mustSend[api.Grant](w, post(path+"/acquire", rand.Text(), api.AcquireOptions{TTL: "10m"}))
	routes := []route{{"direct", w.cluster.addrs(restPort)}, w.nginx}
	var doomed []program
	for i, c := range adapter.Clients {
		p := w.startProgram(c, routes[i%len(routes)])
		defer p.stop()
		p.process.Begin(adapter.Acquire(adapter.Forever, lock))
		doomed = append(doomed, p)
	}
	awaitQueue := func(length int) {
		w.await("the queue of "+lock, func() bool {
			return query[api.LockState](w, w.cluster.rest, path).QueueLength == length
		})
	}
	awaitQueue(len(doomed))
	living := w.startProgram(adapter.Go, route{"living", routes[0].addrs})
	defer living.stop()
	call := living.process.Begin(adapter.Acquire(adapter.Forever, lock))
	awaitQueue(len(doomed) + 1)

	for _, p := range doomed {
		signalSession(w, p, "STOP")
		defer signalSession(w, p, "CONT") // or the supervisor would stay frozen when the program stops
	}
	frozenAt := now()
	mustSend[struct{}](w, post(path+"/release", rand.Text(), api.ReleaseRequest{Lease: holder.Lease}))
	w.await("the living waiter gets "+lock, call.WasGranted)
	w.logf("%d frozen waiters have delayed a living one by %v", len(doomed), now()-frozenAt)

	expired := 0
	for _, hold := range query[struct{ Holds []struct{ End string } }](w, w.cluster.rest, path+"/history").Holds {
		if hold.End == "expired" {
			expired++
		}
	}
	if most := int((2*ttl + 5*time.Second) / ttl); expired > most {
		w.t.Errorf("%d frozen waiters have had %s for a TTL each, want at most %d", expired, lock, most)
	}
}

// signalSession signals all processes of a program. Its process group would not do: the supervisor of lockd run has its
// own, and would stay a living waiter.
func signalSession(w *world, p program, signal string) {
	session := strconv.Itoa(p.process.ID())
	if out, err := exec.Command("pkill", "--signal", signal, "--session", session).CombinedOutput(); err != nil {
		w.t.Errorf("send SIG%s to %s: %v: %s", signal, p.user().name(), err, out)
	}
}
