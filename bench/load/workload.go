package load

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"time"

	"lockd/api"
	"lockd/client"
)

// workloadKind describes the repeated work of each client.
type workloadKind struct {
	listOrder            int
	operationNames       []string // the measured operations, the main one first
	leasesPerClient      int      // created before the measurement; without one, each acquire creates a lease
	sharesNamespaces     bool     // all clients use the same namespaces, and wait for the same locks
	needsRemoteNamespace bool     // each client has a second namespace, in another group
	needsOwnLeases       bool     // Lock and Unlock cannot express the workload, so it uses the minimal client
	leasesPerRequest     int      // leases renewed by one request
	// nextLocks returns the locks of the next acquire, and for each of them the checker of
	// its grants. Without it, the clients only renew their leases.
	nextLocks func(*benchClient) ([]api.LockName, []*exclusionChecker)
	holdTime  time.Duration
}

var workloads = map[string]workloadKind{
	"pair":         {listOrder: 1, operationNames: pairOperations, leasesPerClient: 1, nextLocks: ownLocks("home")},
	"pair-oneshot": {listOrder: 2, operationNames: pairOperations, nextLocks: ownLocks("home")},
	"keepalive": {
		listOrder: 3, operationNames: []string{"keepalive"}, leasesPerClient: 1,
		leasesPerRequest: 1, needsOwnLeases: true,
	},
	"keepalive-batch": {
		listOrder: 4, operationNames: []string{"request"}, leasesPerClient: leasesPerBatch,
		leasesPerRequest: leasesPerBatch, needsOwnLeases: true,
	},
	"contend": {listOrder: 5, operationNames: contendedOperations, leasesPerClient: 1, sharesNamespaces: true, nextLocks: contendedLock},

	"foreign": {
		listOrder: 6, operationNames: pairOperations, leasesPerClient: 1, needsRemoteNamespace: true,
		nextLocks: ownLocks("remote"), needsOwnLeases: true,
	},
	"multilock":         {listOrder: 7, operationNames: pairOperations, needsRemoteNamespace: true, nextLocks: ownLocks("home", "remote")},
	"multilock-same":    {listOrder: 8, operationNames: pairOperations, nextLocks: ownLocks("home", "home")},
	"multilock-contend": {listOrder: 9, operationNames: contendedOperations, sharesNamespaces: true, needsRemoteNamespace: true, nextLocks: contendedPair, holdTime: time.Millisecond},
}

// The operations of workloads with locks. A "pair" is an acquire and its release.
var (
	pairOperations      = []string{"pair", "acquire", "release"}
	contendedOperations = []string{"hand-off", "release"}
)

const (
	locksPerClient = 1000
	leasesPerBatch = 100
	// contendedLockCount is the number of locks that the clients of multilock-contend
	// share. Half of them are in another group.
	contendedLockCount = 8
	// contendedWaitTime is the maximum wait for a shared lock. Passing on a lock takes
	// milliseconds, so a client that waits so long was probably skipped.
	contendedWaitTime = 30 * time.Second
	oneShotTTL        = "30s"
)

// ownLocks returns locks that no other client uses, one after the other: one in each of the
// named namespaces of the client.
func ownLocks(places ...string) func(*benchClient) ([]api.LockName, []*exclusionChecker) {
	return func(c *benchClient) (locks []api.LockName, checkers []*exclusionChecker) {
		for i, place := range places {
			namespace := c.namespace
			if place == "remote" {
				namespace = c.remoteNamespace
			}
			c.nextLock = (c.nextLock + 1) % locksPerClient
			name := "n" + strconv.Itoa(c.index*locksPerClient+c.nextLock)
			locks = append(locks, api.LockName{Namespace: namespace, Lock: name})
			checkers = append(checkers, &c.exclusions[i]) // the tokens of a whole namespace grow
		}
		return locks, checkers
	}
}

// contendedLock returns one lock that all clients share.
func contendedLock(c *benchClient) ([]api.LockName, []*exclusionChecker) {
	return []api.LockName{{Namespace: c.namespace, Lock: "contended"}}, []*exclusionChecker{&c.run.exclusions[0]}
}

// contendedPair returns a random pair of a few shared locks.
func contendedPair(c *benchClient) (locks []api.LockName, checkers []*exclusionChecker) {
	first := rand.IntN(contendedLockCount)
	for _, i := range []int{first, (first + 1 + rand.IntN(contendedLockCount-1)) % contendedLockCount} {
		namespace := c.namespace
		if i >= contendedLockCount/2 {
			namespace = c.remoteNamespace
		}
		locks = append(locks, api.LockName{Namespace: namespace, Lock: fmt.Sprint("n", i)})
		checkers = append(checkers, &c.run.exclusions[i])
	}
	return locks, checkers
}

// renewLeases renews all leases of the client with one request.
func (c *benchClient) renewLeases(ctx context.Context) error {
	start := time.Now()
	var answer api.KeepaliveResults
	err := c.postRequest(ctx, "/v1/leases/keepalive", api.KeepaliveRequest{Leases: c.leases}, 0, &answer)
	for _, r := range answer.Results {
		if r.Code != "" {
			return &client.Error{Status: http.StatusOK, Code: r.Code}
		}
	}
	if err == nil {
		c.recordOperation(0, start)
	}
	return err
}

// useLocks acquires the next locks at once, and releases them.
func (c *benchClient) useLocks(ctx context.Context) error {
	kind := c.run.workloadKind
	locks, checkers := kind.nextLocks(c)
	options, wait := api.AcquireOptions{TTL: oneShotTTL}, time.Duration(0)
	if len(c.leases) > 0 {
		options = api.AcquireOptions{Lease: c.leases[0]}
	}
	if kind.sharesNamespaces {
		wait = contendedWaitTime
		options.Wait = wait.String()
	}
	path, body := "/v1/namespaces/"+locks[0].Namespace+"/locks/"+locks[0].Lock, any(api.AcquireRequest{AcquireOptions: options})
	if len(locks) > 1 {
		request := api.MultilockRequest{AcquireOptions: options}
		for _, name := range locks {
			request.Locks = append(request.Locks, api.RequestedLock{LockName: name})
		}
		path, body = "/v1/multilock", request
	}
	start := time.Now()
	var grant api.Grant
	err := c.postRequest(ctx, path+"/acquire", body, wait, &grant)
	if kind.sharesNamespaces {
		c.recordWait(start)
	}
	if err != nil {
		return err
	}
	acquired := c.recordAcquire(start)
	if err := c.holdLocks(ctx, grant, checkers); err != nil {
		return err
	}
	if kind.holdTime > 0 {
		acquired = time.Now()
	}
	if err := c.postRequest(ctx, path+"/release", api.ReleaseRequest{Lease: grant.Lease}, 0, nil); err != nil {
		return err
	}
	c.recordRelease(start, acquired)
	return nil
}

// holdLocks holds the granted locks for a while, and checks that no other client holds one
// of them.
func (c *benchClient) holdLocks(ctx context.Context, grant api.Grant, checkers []*exclusionChecker) error {
	if grant.Token != 0 {
		grant.Grants = []api.GrantedLock{{Token: grant.Token}}
	}
	if len(grant.Grants) != len(checkers) {
		c.lostExclusions++
		return nil
	}
	for i, lock := range grant.Grants {
		checkers[i].noteGranted(grant.Lease, lock.Token)
		defer checkers[i].noteReleasing()
	}
	if c.run.workloadKind.holdTime == 0 {
		return nil
	}
	return sleepWithContext(ctx, c.run.workloadKind.holdTime)
}
