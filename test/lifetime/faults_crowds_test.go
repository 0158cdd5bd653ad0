package lifetime

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"lockd/internal/testing/cgroup"
	"lockd/test/internal/adapter"
)

// crowdClients starts a program for each library, directly and behind nginx. Each has the usual limit of open files, a
// bystander of its own, and a crowd of callers at a semaphore.
func crowdClients(w *world) (end func()) {
	const permits = 10
	callers, namespace := max(scaled(1000), 60), w.pickNeighbour()
	var bystanders []*bystander
	var programs []program
	for _, r := range []route{{"direct", w.cluster.addrs(restPort)}, w.nginx} {
		for _, c := range adapter.Libraries {
			process := adapter.Start(w.t, adapter.Options{
				CommandLine: append([]string{"sh", "-c", `ulimit -n 1024 && exec "$@"`, "sh"}, c.CommandLine(w.t)...),
				Addrs:       r.addrs, Owner: "crowd/" + string(c) + "/" + r.name, TTL: bystanderTTL, Stderr: w.log.Writer(),
			})
			p := program{w, c, r, process}
			programs = append(programs, p)
			bystanders = append(bystanders, &bystander{
				patientUser: patientUser{user: p.user(), ttl: bystanderTTL},
				position:    position{namespace: lockName(w.locks[1]).Namespace},
			})
		}
	}
	removeBystanders := w.addBystanders(bystanders)
	w.awaitBystanders()

	endPreference := preferTestProcess(w) // only now, or the programs would inherit it
	ctx, cancel := context.WithCancel(w.ctx)
	var calling sync.WaitGroup
	served := make([]atomic.Int64, len(programs))
	awaitProgress := func(i int) {
		before := served[i].Load()
		hasMoved := func() bool { return served[i].Load() > before+permits }
		w.await("the crowd of "+programs[i].user().name()+" moves", hasMoved)
	}
	for i, p := range programs {
		command := adapter.Acquire(adapter.Forever, namespace+"/crowd-"+rand.Text())
		command.Limit = permits
		for range callers {
			calling.Go(func() { w.callInCrowd(ctx, p, command, &served[i]) })
		}
		// Real programs have machines of their own. If all began together here, they would starve nginx for seconds.
		awaitProgress(i)
	}
	w.background.Go(calling.Wait)
	return func() {
		for i := range programs {
			awaitProgress(i)
		}
		removeBystanders()
		cancel()
		calling.Wait()
		for _, p := range programs {
			if err := p.process.Close(w.ctx); err != nil {
				w.t.Errorf("close the crowd of %s: %v", p.user().name(), err)
			}
			p.stop()
		}
		endPreference()
		w.requireService("the crowds")
	}
}

// preferTestProcess lets this process run ahead of the others. It routes the nodes' packets, and also drives every
// caller in the crowds. If their programs starve it, all links fall silent as in a partition.
//
// Afterwards the process is in the root cgroup, wherever it was before.
func preferTestProcess(w *world) (end func()) {
	group, err := cgroup.New(cgroup.CPU)
	if err != nil {
		w.t.Fatal(err)
	}
	end = sync.OnceFunc(func() {
		if err := group.Remove(); err != nil {
			w.t.Errorf("remove a cgroup: %v", err)
		}
	})
	w.t.Cleanup(end)
	if err := errors.Join(group.RaiseCPUWeight(), group.Add(os.Getpid())); err != nil {
		w.t.Fatalf("prefer the test process: %v", err)
	}
	return end
}

// callInCrowd works under a permit again and again. A healthy cluster fails none of these calls.
func (w *world) callInCrowd(ctx context.Context, p program, command adapter.Command, served *atomic.Int64) {
	for ctx.Err() == nil {
		call := p.process.Begin(command)
		_, err := call.AwaitGrant(ctx)
		for err != nil && !call.IsDone() && ctx.Err() == nil { // the queue may be longer than one patience
			_, err = call.AwaitGrant(ctx)
		}
		if err == nil && sleep(ctx, time.Second) {
			err = call.Release(ctx)
			served.Add(1)
		}
		if err != nil && ctx.Err() == nil {
			w.t.Errorf("a caller in the crowd of %s has failed: %v", p.user().name(), err)
			return
		}
	}
}
