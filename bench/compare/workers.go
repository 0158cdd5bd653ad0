package main

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"lockd/bench/load"
	"lockd/internal/testing/proc"
)

// serviceClient is a client of lockd, etcd or Redis, with connections of its own.
type serviceClient interface {
	// newLocker prepares for one more worker. It must not be called concurrently.
	newLocker(context.Context) (locker, error)
	Close() error
}

// maxParallelWarmUps limits the workers that connect at the same time, so that no TLS handshake times out.
const maxParallelWarmUps = 32

// warmUpPairs is how many pairs a separate client of lockd runs before a round, at least.
const warmUpPairs = 20

// workerRound is one round of a lockWorkload on one server. Its workers are goroutines of this process.
type workerRound struct {
	server  measuredServer
	runner  *pairRunner
	python  string
	clients []serviceClient
	pairs   atomic.Uint64 // completed since the connections are warm
}

// measureWorkers measures one round. For lockd, it also returns the log entries per pair. Any error ends the command.
//
// Entries and pairs are counted over the whole round, because the limits of the measured time cut through pairs.
func measureWorkers(
	ctx context.Context, h *harness, o options, m measurement, s measuredServer, config load.Config,
) (report *load.Report, entriesPerPair float64) {
	ctx, cancel := context.WithTimeout(ctx, o.warmup+o.duration+2*proc.Patience)
	defer cancel()
	check := func(err error) {
		if err != nil {
			h.Fatalf("%v, %s: %v", m, s.name, err)
		}
	}
	w, _ := findLockWorkload(config.Workload)
	r := &workerRound{server: s, runner: newPairRunner(w, workloadNamespaces(h, config, s, w)), python: o.python}
	lockers, err := r.connect(ctx, m.clients)
	check(err)
	check(r.warmUp(ctx, lockers))
	runtime.GC() // the garbage of the previous round is not this server's
	countsEntries := s.cluster != nil && m.runsOwnWorkload()
	var entriesBefore uint64
	if countsEntries {
		entriesBefore = settledEntries(h, s)
	}
	if s.isProfiled && m.stage() != failoverStage {
		defer profileOwnProcess(h, profilePrefix(o, m, s))()
		defer profileNodes(h, s, profilePrefix(o, m, s))()
	}
	report, err = r.measure(ctx, config, lockers)
	check(err)
	check(r.runner.releaseRenewedLocks())
	check(r.closeClients())
	if countsEntries {
		entriesPerPair = float64(settledEntries(h, s)-entriesBefore) / float64(r.pairs.Load())
	}
	return report, entriesPerPair
}

// settleTime is how long a count of log entries waits after the last response.
const settleTime = 500 * time.Millisecond

// settledEntries counts the log entries while no pair is in progress. A transaction still writes entries after its
// response, and the node that counts may be a follower that lags. With few pairs in a round, missing those entries
// would lower the result. The count cannot wait until the logs stop growing, because idle groups also log their clocks.
func settledEntries(h *harness, s measuredServer) uint64 {
	time.Sleep(settleTime)
	return appliedEntries(h, s)
}

// workloadNamespaces returns the namespaces of a round. For etcd and Redis, they are only prefixes of keys.
func workloadNamespaces(h *harness, c load.Config, s measuredServer, w lockWorkload) (namespaces []string) {
	count := cmp.Or(c.NamespaceCount, c.ClientCount)
	if w.collides() || w.locksPerPair > 1 {
		if s.cluster != nil {
			return namespacesAcrossGroups(h, s, spreadNamespaces)
		}
		count = spreadNamespaces
	}
	for i := range count {
		namespaces = append(namespaces, namespaceName(i))
	}
	return namespaces
}

func (r *workerRound) newClient(ctx context.Context) (serviceClient, error) {
	switch s := r.server; {
	case r.runner.isPython:
		return startPythonClient(ctx, r.python, s)
	case r.runner.isJava:
		return &javaClient{process: s.java}, nil
	case s.name == etcdName && r.runner.usesGateway:
		return newGatewayClient(s, r.runner.lockWorkload), nil
	case s.name == etcdName:
		return newEtcdClient(s, r.runner.lockWorkload)
	case s.name == redisName:
		return newRedisClient(s)
	case r.runner.isRenewal, r.runner.isLikeCurl, r.runner.isPlainREST:
		return newRESTClient(s, r.runner.lockWorkload, len(r.clients)%len(s.addrs)), nil
	default:
		return newWorkloadClient(s, r.runner.lockWorkload), nil
	}
}

// connect creates the clients, and returns a locker for each worker.
func (r *workerRound) connect(ctx context.Context, workers int) (lockers []locker, err error) {
	for worker := range workers {
		if worker == 0 || r.runner.isSeparate {
			c, err := r.newClient(ctx)
			if err != nil {
				return nil, fmt.Errorf("create a client: %w", err)
			}
			r.clients = append(r.clients, c)
		}
		lock, err := r.clients[len(r.clients)-1].newLocker(ctx)
		if err != nil {
			return nil, fmt.Errorf("prepare a worker: %w", err)
		}
		lockers = append(lockers, lock)
	}
	return lockers, nil
}

// warmUp opens the connections. A client of lockd learns the leader of a namespace from its first response, and
// connects to it with a later request, so each namespace is visited twice. It opens its streams only after some dozen
// batches.
func (r *workerRound) warmUp(ctx context.Context, lockers []locker) error {
	var workers errgroup.Group
	workers.SetLimit(maxParallelWarmUps)
	for worker, lock := range lockers {
		visits := r.warmUpNamespaces(worker)
		times := 2
		if r.runner.isSeparate && r.server.cluster != nil && !r.runner.isSlow() {
			times = max(times, warmUpPairs/len(visits)+1)
		}
		workers.Go(func() error {
			for _, namespace := range slices.Repeat(visits, times) {
				if err := lockAndRelease(ctx, lock, []string{fmt.Sprint(namespace, "/warm", worker)}, 0); err != nil {
					return fmt.Errorf("warm up: %w", err)
				}
			}
			return nil
		})
	}
	return workers.Wait()
}

// warmUpNamespaces returns the namespaces that a worker visits before the round.
func (r *workerRound) warmUpNamespaces(worker int) []string {
	all := r.runner.namespaces
	switch {
	case r.runner.isSeparate && r.server.cluster != nil:
		return r.runner.namespacesOf(worker)
	case r.runner.isSeparate: // etcd and Redis need only one connection
		return all[:1]
	case worker == 0 && r.runner.locksPerPair > 1: // it may be the only worker
		return r.runner.namespacesOf(worker)
	case worker < len(all): // the workers of a shared client divide the namespaces
		return all[worker : worker+1]
	}
	return nil
}

// measure runs the workers. It returns the first error of any pair, also of one outside the measured time.
func (r *workerRound) measure(ctx context.Context, config load.Config, lockers []locker) (*load.Report, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	// Workers that started together would stay in step during long holds, and the measured time would contain a whole
	// number of their waves. So each worker's first call only waits for its share of a hold, in a longer warm-up.
	config.Warmup += r.runner.holdTime
	var workers []func(context.Context) error
	for worker, lock := range lockers {
		pair := r.runner.pairFunc(worker, lock)
		startDelay := r.runner.holdTime * time.Duration(worker) / time.Duration(len(lockers))
		workers = append(workers, func(ctx context.Context) error {
			if startDelay > 0 {
				time.Sleep(startDelay)
				startDelay = 0
				return nil
			}
			if err := pair(ctx); err != nil {
				fail(err)
				return err
			}
			r.pairs.Add(1)
			return nil
		})
	}
	// The processes of clients are observed like servers, and then counted as the client.
	serverCount := len(config.ServerPIDs)
	for _, c := range r.clients {
		if process, ok := c.(clientProcess); ok {
			config.ServerPIDs = append(slices.Clip(config.ServerPIDs), process.processID())
		}
	}
	report, err := load.MeasurePairs(ctx, config, workers)
	if err := cmp.Or(context.Cause(ctx), err); err != nil {
		return nil, err
	}
	for _, process := range report.Servers[serverCount:] {
		report.ClientCPUSeconds += process.CPUSeconds
	}
	report.Servers = report.Servers[:serverCount]
	return report, nil
}

func (r *workerRound) closeClients() error {
	var clients errgroup.Group
	for _, c := range r.clients {
		clients.Go(c.Close)
	}
	return clients.Wait()
}
