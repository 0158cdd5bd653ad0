package load

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"lockd/api"
	"lockd/client"
)

const (
	// retryPause is the pause of a client after an error. Without it, requests to a node
	// that is down would use the CPU time of the other nodes.
	retryPause = 10 * time.Millisecond
	// requestTimeout is the time limit of a request in addition to its own wait. Nodes
	// answer within 5 s.
	requestTimeout = 10 * time.Second
)

// benchClient is one simulated client, with its connection, its leases and its measured
// values.
type benchClient struct {
	run             *benchRun
	index           int
	addrs           []string
	currentAddr     string
	connection      connection
	namespace       string
	remoteNamespace string // in another group; "" if the workload does not need it
	leases          []string
	nextLock        int
	usePair         func(context.Context) error // set for another service than lockd

	latencies        *latencyRecorder
	measuredRounds   uint64 // how often it has recorded the first operation of the workload
	longestWait      time.Duration
	longestOperation time.Duration
	errorCounts      map[string]int
	exclusions       [2]exclusionChecker // for the locks that no other client uses
	lostExclusions   int                 // answers without the requested locks
}

func newBenchClient(r *benchRun, index int, addrs []string) *benchClient {
	c := &benchClient{
		run: r, index: index, addrs: addrs, currentAddr: addrs[index%len(addrs)], connection: connection{credentials: r.credentials},
		namespace: clientNamespace(r.runID, index), latencies: r.recorderFor(index), errorCounts: map[string]int{},
	}
	switch {
	case r.workloadKind.sharesNamespaces:
		c.namespace = clientNamespace(r.runID, 0)
	case r.namespaceCount > 0:
		c.namespace = clientNamespace(r.runID, index%r.namespaceCount)
	}
	return c
}

// prepareWorkload chooses the namespaces and creates the leases.
func (c *benchClient) prepareWorkload(ctx context.Context) error {
	if c.run.workloadKind.needsRemoteNamespace && c.remoteNamespace == "" {
		var err error
		if c.remoteNamespace, err = findRemoteNamespace(ctx, c.run.credentials, c.currentAddr, c.namespace); err != nil {
			return err
		}
	}
	c.leases = c.leases[:0]
	for range c.run.workloadKind.leasesPerClient {
		var made struct{ Lease string }
		options := map[string]string{"namespace": c.namespace, "owner": fmt.Sprintf("bench client %d", c.index), "ttl": c.run.leaseTTL.String()}
		if err := c.postRequest(ctx, "/v1/leases", options, 0, &made); err != nil {
			return fmt.Errorf("create a lease: %w", err)
		}
		c.leases = append(c.leases, made.Lease)
	}
	return nil
}

func (c *benchClient) revokeLeases(ctx context.Context) error {
	for _, lease := range c.leases {
		err := c.postRequest(ctx, "/v1/leases/revoke", api.RevokeRequest{Lease: lease}, 0, nil)
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *benchClient) runWorkload(ctx context.Context) {
	runOnce := c.renewLeases
	switch {
	case c.usePair != nil:
		runOnce = c.measurePair
	case c.run.goClient != nil:
		runOnce = c.lockAndUnlock
	case c.run.workloadKind.nextLocks != nil:
		runOnce = c.useLocks
	}
	for ctx.Err() == nil && c.run.currentPhase.Load() != phaseOver {
		if err := runOnce(ctx); err != nil && ctx.Err() == nil {
			c.recordFailure(ctx, err)
		}
	}
}

// recordFailure counts an error and prepares the next attempt. After a lost connection,
// the client uses the next node; after a lost lease, it creates its leases again. If that
// fails too, the next attempt reports the error.
func (c *benchClient) recordFailure(ctx context.Context, err error) {
	code := "connection"
	if refused, ok := errors.AsType[*client.Error](err); ok {
		if code = string(refused.Code); code == "" {
			code = "http"
		}
	} else if errors.Is(err, client.ErrLost) {
		code = "lost"
	} else {
		c.currentAddr = c.addrs[(slices.Index(c.addrs, c.currentAddr)+1)%len(c.addrs)]
	}
	if c.run.currentPhase.Load() == phaseMeasuring {
		c.errorCounts[code]++
	}
	if sleepWithContext(ctx, retryPause) == nil && code == "lease_not_found" {
		_ = c.prepareWorkload(ctx)
	}
}

// recordOperation records the latency of a successful operation that began at start, and
// returns the present time.
func (c *benchClient) recordOperation(operation int, start time.Time) time.Time {
	now := time.Now()
	phase := c.run.currentPhase.Load()
	if phase != phaseWarmup {
		c.longestOperation = max(c.longestOperation, now.Sub(start))
	}
	if phase == phaseMeasuring {
		c.latencies.record(operation, now.Sub(start))
		if operation == 0 {
			c.measuredRounds++
		}
	}
	return now
}

// recordAcquire records an acquire that began at start, and returns the current time.
func (c *benchClient) recordAcquire(start time.Time) time.Time {
	return c.recordOperation(len(c.latencies.histograms)-2, start)
}

// recordRelease records a release, and its pair if the workload counts pairs.
func (c *benchClient) recordRelease(pairStart, start time.Time) {
	release := len(c.latencies.histograms) - 1
	c.recordOperation(release, start)
	if release > 1 {
		c.recordOperation(0, pairStart)
	}
}

// recordWait records the duration of a wait that began at start, whether it succeeded or
// not. Waits that end after the measured time count too; otherwise the report would not
// show a client that is never granted the lock.
func (c *benchClient) recordWait(start time.Time) {
	if c.run.currentPhase.Load() != phaseWarmup {
		c.longestWait = max(c.longestWait, time.Since(start))
	}
}

func (c *benchClient) postRequest(ctx context.Context, path string, body any, wait time.Duration, answer any) error {
	return c.sendRequest(ctx, http.MethodPost, path, body, wait, answer)
}

// sendRequest sends a request to the current node, and decodes the answer unless answer is
// nil. wait is the wait that the request asks for.
func (c *benchClient) sendRequest(ctx context.Context, method, path string, body any, wait time.Duration, answer any) (err error) {
	var raw []byte
	if body != nil {
		if raw, err = json.Marshal(body); err != nil {
			return err
		}
	}
	resp, raw, err := c.connection.roundTrip(ctx, c.currentAddr, method, path, raw, wait+requestTimeout)
	if err != nil {
		return err
	}
	// As package client does, ask the leader next time. A run with one address measures that node.
	leader := resp.Header.Get("Lockd-Leader")
	i := slices.IndexFunc(c.addrs, func(addr string) bool { return strings.TrimPrefix(addr, "https://") == leader })
	if i >= 0 && !c.run.ignoreHints {
		c.currentAddr = c.addrs[i]
	}
	switch {
	case resp.StatusCode/100 != 2:
		refusal := &client.Error{}
		if json.Unmarshal(raw, &refusal.Problem) != nil || refusal.Code == "" { // the answer of a proxy
			refusal.Problem = api.Problem{Status: resp.StatusCode, Detail: resp.Status}
		}
		return refusal
	case answer == nil:
		return nil
	}
	return json.Unmarshal(raw, answer)
}
