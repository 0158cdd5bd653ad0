// Package load sends requests to a running cluster through the REST API, and measures the
// responses.
//
// The clients share the machine with the cluster, so they must cost little CPU time. Each
// has one goroutine and one connection.
//
// The state of a client belongs to its goroutine. Clients share the phase of the run and,
// if they share locks, the exclusionCheckers.
package load

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"lockd/client"
)

type Config struct {
	// Addrs are REST addresses of the form host:port, or URLs. The clients are distributed
	// evenly over them.
	Addrs []string
	// Credentials are for https:// addresses and for nodes with access control.
	Credentials client.Credentials
	// IgnoreLeaderHints keeps each client at its node. By default it moves to the leader that a node
	// names, if that is one of Addrs.
	IgnoreLeaderHints bool
	// Workload is one of Workloads.
	Workload string
	// ClientCount is the number of concurrent clients. A single client is measured twice:
	// at the node that leads the group of its namespace, and at another node.
	ClientCount int
	// Warmup is the time that the clients work before the measurement. Duration is the
	// time that is measured.
	Warmup, Duration time.Duration
	// ServerPIDs are processes on this machine. The report has their CPU time and the
	// bytes that they wrote.
	ServerPIDs []int
	// OnPhase, if set, is called when a phase of the run begins. Its duration is 0 if it is not known.
	OnPhase func(name string, duration time.Duration)
}

func (c Config) beginPhase(name string, duration time.Duration) {
	if c.OnPhase != nil {
		c.OnPhase(name, duration)
	}
}

// maxClients is the maximum of Config.ClientCount. Each client needs a connection.
const maxClients = 50_000

// Validate returns all problems of c at once.
func (c Config) Validate() error {
	var problems []error
	if len(c.Addrs) == 0 {
		problems = append(problems, errors.New("no address of a node"))
	}
	if _, known := workloads[c.Workload]; !known {
		problems = append(problems, fmt.Errorf("workload %q is none of %s", c.Workload, strings.Join(Workloads(), ", ")))
	}
	if c.ClientCount < 1 || c.ClientCount > maxClients {
		problems = append(problems, fmt.Errorf("%d clients is not from 1 to %d", c.ClientCount, maxClients))
	}
	if c.Duration <= 0 {
		problems = append(problems, fmt.Errorf("duration %v is not above 0", c.Duration))
	}
	if c.Warmup < 0 {
		problems = append(problems, fmt.Errorf("warmup %v is below 0", c.Warmup))
	}
	return errors.Join(problems...)
}

// Run measures and returns one report, or for a single client, one for each target node.
// If ctx ends, Run returns an error.
func Run(ctx context.Context, c Config) ([]*Report, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	c.Addrs = slices.Clone(c.Addrs)
	for i, addr := range c.Addrs {
		c.Addrs[i] = strings.TrimSuffix(strings.TrimPrefix(strings.TrimSpace(addr), "http://"), "/")
	}
	id := fmt.Sprintf("%08x", rand.Uint32()) // makes the namespaces of each run different
	if c.ClientCount > 1 {
		report, err := measureRun(ctx, c, id, "all")
		return []*Report{report}, err
	}
	var reports []*Report
	targets, err := singleClientTargets(ctx, c.Credentials, c.Addrs, clientNamespace(id, 0))
	if err != nil {
		return nil, err
	}
	for _, target := range targets {
		c.Addrs = []string{target.addr}
		report, err := measureRun(ctx, c, id, target.name)
		if err != nil {
			return reports, err
		}
		reports = append(reports, report)
	}
	return reports, nil
}

func clientNamespace(runID string, client int) string {
	return fmt.Sprintf("bench-%s-%d", runID, client)
}

// runPhase is the phase of a run. Only operations in phaseMeasuring count.
type runPhase = int32

const (
	phaseWarmup runPhase = iota
	phaseMeasuring
	phaseOver
)

// maxParallelPrepares is the maximum number of parallel calls in forEachClient.
const maxParallelPrepares = 64

// leaseMargin is added to the duration of the run for the TTL of the leases. Most
// workloads do not renew their leases, and the preparation takes time too.
const leaseMargin = time.Minute

type benchRun struct {
	runID        string
	credentials  client.Credentials
	ignoreHints  bool
	leaseTTL     time.Duration
	currentPhase atomic.Int32
	workloadKind workloadKind
	exclusions   [contendedLockCount]exclusionChecker // one for each shared lock
	clients      []*benchClient
}

func measureRun(ctx context.Context, c Config, id, target string) (*Report, error) {
	r := &benchRun{runID: id, credentials: c.Credentials, workloadKind: workloads[c.Workload], leaseTTL: c.Warmup + c.Duration + leaseMargin}
	r.ignoreHints = c.IgnoreLeaderHints
	for i := range c.ClientCount {
		r.clients = append(r.clients, newBenchClient(r, i, c.Addrs))
		defer r.clients[i].connection.close()
	}
	c.beginPhase("preparing the clients", 0)
	if err := r.forEachClient(ctx, (*benchClient).prepareWorkload); err != nil {
		return nil, fmt.Errorf("prepare: %w", err)
	}
	// The leases also expire by themselves, and an error here does not change the measured values.
	defer r.forEachClient(ctx, (*benchClient).revokeLeases)
	defer c.beginPhase("releasing the leases", 0)
	return r.measure(ctx, c, target)
}

// measure runs the prepared clients, and returns their report.
func (r *benchRun) measure(ctx context.Context, c Config, target string) (*Report, error) {
	before, after, err := r.runPhases(ctx, c)
	if err != nil {
		return nil, err
	}
	return newReport(c, target, r, before, after), nil
}

func newRESTClient(credentials client.Credentials, addrs ...string) *client.Client {
	c := client.New(addrs...)
	c.Credentials = credentials
	return c
}

// forEachClient calls do for all clients and returns the first error, after which no call begins.
func (r *benchRun) forEachClient(ctx context.Context, do func(*benchClient, context.Context) error) error {
	calls, failed := errgroup.WithContext(ctx)
	calls.SetLimit(maxParallelPrepares)
	for _, client := range r.clients {
		calls.Go(func() error {
			if failed.Err() != nil {
				return failed.Err()
			}
			return do(client, ctx) // its connection must outlive this group
		})
	}
	return calls.Wait()
}

// runPhases runs all clients through the phases. It returns the resource usage at the
// start and at the end of phaseMeasuring.
func (r *benchRun) runPhases(ctx context.Context, c Config) (before, after resourceUsage, err error) {
	var wg sync.WaitGroup
	defer wg.Wait()
	defer r.currentPhase.Store(phaseOver)
	for _, client := range r.clients {
		wg.Go(func() { client.runWorkload(ctx) })
	}
	c.beginPhase("warming up", c.Warmup)
	if err := sleepWithContext(ctx, c.Warmup); err != nil {
		return before, after, err
	}
	c.beginPhase("measuring", c.Duration)
	if before, err = readUsage(c.ServerPIDs); err != nil {
		return before, after, err
	}
	r.currentPhase.Store(phaseMeasuring)
	if err := sleepWhileMeasuring(ctx, c.Duration); err != nil {
		return before, after, err
	}
	r.currentPhase.Store(phaseOver)
	after, err = readUsage(c.ServerPIDs)
	return before, after, err
}

// sleepWhileMeasuring lasts as long as phaseMeasuring. Tests extend it until the clients have done some work.
var sleepWhileMeasuring = sleepWithContext

// sleepWithContext waits for d, or returns an error if ctx ends before.
func sleepWithContext(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Workloads returns the possible values of Config.Workload.
func Workloads() []string {
	return slices.SortedFunc(maps.Keys(workloads), func(a, b string) int {
		return cmp.Compare(workloads[a].listOrder, workloads[b].listOrder)
	})
}
