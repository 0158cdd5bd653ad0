package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"lockd/bench/load"
	"lockd/internal/testing/proc"
)

const (
	fleetTTL = 10 * time.Second
	// fleetRenewalInterval is how often the libraries of lockd and etcd renew, approximately.
	fleetRenewalInterval = fleetTTL / 3
)

// measureFleet observes the servers while each client holds one lock. It ignores --warmup and --duration: the measured
// time must contain whole intervals, and the holds must outlast the TTL to prove that they were renewed.
func measureFleet(ctx context.Context, h *harness, o options, m measurement, s measuredServer) []cost {
	ctx, cancel := context.WithTimeout(ctx, fleetTTL+2*proc.Patience)
	defer cancel()
	check := func(err error) {
		if err != nil {
			h.Fatalf("%v, %s: %v", m, s.name, err)
		}
	}
	s.prepareLeaders(h)
	config := o.loadConfig(m, s)
	config.Warmup, config.Duration = fleetRenewalInterval, fleetTTL
	w := lockWorkload{locksPerPair: 1, ttl: fleetTTL}
	r := &workerRound{server: s, runner: newPairRunner(w, workloadNamespaces(h, config, s, w))}
	holders, err := r.startFleet(ctx, m.clients)
	check(err)
	report, err := load.MeasurePairs(ctx, config, nil)
	check(err)
	memory, err := readMemory(s.processIDs)
	check(err)
	check(stopFleet(holders))
	subject := fmt.Sprintf("%d clients renew a lock with a TTL of %.0f s", m.clients, fleetTTL.Seconds())
	return []cost{
		{subject + ": servers' CPU time", "ms a second", 1000 * report.ServerCPUSeconds() / report.Seconds},
		{"the same: resident memory of a node", "MB", slices.Max(memory.resident)},
	}
}

// holder is a client with its only lock.
type holder struct {
	client serviceClient
	grant  grant
}

// startFleet spreads the starts over one interval. Renewals that arrived together would share their costs.
func (r *workerRound) startFleet(ctx context.Context, size int) ([]holder, error) {
	holders, began := make([]holder, size), time.Now()
	var starts errgroup.Group
	starts.SetLimit(maxParallelWarmUps)
	for i := range holders {
		time.Sleep(time.Until(began.Add(fleetRenewalInterval * time.Duration(i) / time.Duration(size))))
		starts.Go(func() (err error) {
			holders[i], err = r.startHolder(ctx, fmt.Sprint(r.runner.namespacesOf(i)[0], "/fleet", i))
			return err
		})
	}
	return holders, starts.Wait()
}

func (r *workerRound) startHolder(ctx context.Context, name string) (holder, error) {
	if err := ctx.Err(); err != nil { // etcd's client would dial regardless
		return holder{}, err
	}
	c, err := r.newClient(ctx)
	if err != nil {
		return holder{}, fmt.Errorf("create a client: %w", err)
	}
	lock, err := c.newLocker(ctx)
	if err != nil {
		return holder{}, fmt.Errorf("prepare a holder: %w", err)
	}
	g, err := lock(ctx, []string{name})
	return holder{c, g}, err
}

// stopFleet releases the locks and closes the clients. It fails if any lock was lost.
func stopFleet(holders []holder) error {
	var stops errgroup.Group
	stops.SetLimit(maxParallelWarmUps)
	for _, h := range holders {
		stops.Go(func() error { return errors.Join(h.grant.release(), h.client.Close()) })
	}
	return stops.Wait()
}
