package hostleases

import (
	"errors"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"lockd/api"
)

// concurrentRequests lets the requests share the syncs of the nodes' disks.
const concurrentRequests = 32

// Request says which leases to end, and how.
type Request struct {
	Host     string
	LeaseIDs []string  // those that the operator has seen
	ShownAt  time.Time // Selection.ReadAt of that list
	Reason   string
	Now      bool // no lock-delay
}

// Outcome says what has become of a lease. Its values appear in JSON.
type Outcome string

// The outcomes.
const (
	Ended    Outcome = "ended"
	Gone     Outcome = "gone"      // it had already expired, or was released
	Refused  Outcome = "refused"   // it was certainly not ended
	Unknown  Outcome = "unknown"   // it may have been ended
	NotTried Outcome = "not_tried" // because the cluster has failed for another lease
)

// Result is the outcome for one lease.
type Result struct {
	LeaseID string
	Owner   string // "" if the lease was gone before any was ended
	Outcome Outcome
	Locks   int   // how many it has lost
	Err     error // for Refused and Unknown
}

// Report is the result of End.
type Report struct {
	Results []Result // in the order of Request.LeaseIDs
	Counts  map[Outcome]int
	Locks   int
	// LockDelay is about how long the last of the locks stays closed.
	LockDelay time.Duration
	// Unshown counts the leases of the host that were not in the request, and were left alone.
	Unshown int
}

// Remaining returns the number of requested leases that may still exist.
func (r *Report) Remaining() int { return len(r.Results) - r.Counts[Ended] - r.Counts[Gone] }

// ErrAlive refuses a Request with Now.
var ErrAlive = errors.New("a lease of the host was renewed after the list was shown, so the host seems to be alive")

// errLongLease is for a long lease that was still waiting when the list was shown.
var errLongLease = errors.New("it is a long lease that holds a lock; end it by its id")

// End ends the requested leases. If it returns an error, it has ended none.
//
// It continues after the refusal of a lease. After a failure of the cluster it starts no further request, because each
// of thousands could take as long to fail.
func End(cluster Cluster, request *Request) (*Report, error) {
	// A sign of life is dated from before the query, so that a slow response cannot make it look newer than it is.
	sinceShown := time.Since(request.ShownAt)
	current, err := Select(cluster, request.Host)
	if err != nil {
		return nil, err
	}
	unshown := make(map[string]*api.Lease)
	for i := range current.Leases {
		unshown[current.Leases[i].LeaseID] = &current.Leases[i]
	}
	report := &Report{Results: make([]Result, len(request.LeaseIDs)), Counts: make(map[Outcome]int)}
	delays := make([]time.Duration, len(request.LeaseIDs))
	var targets []target
	for i, id := range request.LeaseIDs {
		if at := slices.IndexFunc(current.Long, func(l api.Lease) bool { return l.LeaseID == id }); at >= 0 {
			report.Results[i] = Result{LeaseID: id, Owner: current.Long[at].Owner, Outcome: Refused, Err: errLongLease}
			continue
		}
		l := unshown[id]
		if l == nil {
			report.Results[i] = Result{LeaseID: id, Outcome: Gone}
			continue
		}
		delete(unshown, id)
		report.Results[i] = Result{LeaseID: id, Owner: l.Owner, Outcome: NotTried}
		// One renewal stops everything: a script on the same host gives no sign of life during a step.
		if request.Now && wasHeardWithin(l, sinceShown) {
			return nil, ErrAlive
		}
		if delays[i], err = l.SafeLockDelay(); err != nil {
			return nil, err
		}
		// Without a lock-delay in the request, the lease's group computes it as it ends the lease. The delays that we
		// have read are only for the report: one is too short if the holder raises its TTL meanwhile.
		body := &api.ForceReleaseRequest{Reason: request.Reason}
		if request.Now && len(l.Locks) > 0 { // a waiter that has been granted its lock since may have begun to work
			body.LockDelay, delays[i] = "0s", 0
		}
		targets = append(targets, target{lease: l, body: body, result: &report.Results[i]})
	}
	report.Unshown = len(unshown)

	for _, round := range inSafeOrder(targets) {
		if hasClusterFailed := endAll(cluster, round); hasClusterFailed {
			break
		}
	}
	for i, result := range report.Results {
		report.Counts[result.Outcome]++
		report.Locks += result.Locks
		if result.Locks > 0 {
			report.LockDelay = max(report.LockDelay, delays[i])
		}
	}
	return report, nil
}

// wasHeardWithin allows for the rounding of both times.
func wasHeardWithin(l *api.Lease, d time.Duration) bool {
	return l.HeardMillis != nil && *l.HeardMillis < d.Milliseconds()-1
}

// target is a lease to be ended.
type target struct {
	lease  *api.Lease
	body   *api.ForceReleaseRequest
	result *Result
}

// inSafeOrder divides targets into rounds, so that the end of one does not grant a lock to another, whose job would
// then start. Waiters come first, from the back of each queue, and leases with locks after those without.
func inSafeOrder(targets []target) (rounds [][]target) {
	var waiters, waitingHolders, others []target
	for _, t := range targets {
		switch {
		case len(t.lease.Waiting) == 0:
			others = append(others, t)
		case len(t.lease.Locks) == 0:
			waiters = append(waiters, t)
		default:
			waitingHolders = append(waitingHolders, t)
		}
	}
	return slices.Concat(fromBackOfQueues(waiters), fromBackOfQueues(waitingHolders), [][]target{others})
}

// fromBackOfQueues divides waiters into rounds, each of which has at most one for each lock.
func fromBackOfQueues(waiters []target) (rounds [][]target) {
	slices.SortStableFunc(waiters, func(a, b target) int {
		return b.lease.Waiting[0].QueuedAt.Compare(a.lease.Waiting[0].QueuedAt.Time)
	})
	nextRound := make(map[api.LockName]int)
	for _, t := range waiters {
		round := 0
		for _, w := range t.lease.Waiting {
			round = max(round, nextRound[w.LockName])
		}
		for _, w := range t.lease.Waiting {
			nextRound[w.LockName] = round + 1
		}
		if round == len(rounds) {
			rounds = append(rounds, nil)
		}
		rounds[round] = append(rounds[round], t)
	}
	return rounds
}

// endAll ends the targets, and updates their results. It reports whether the cluster has failed.
func endAll(cluster Cluster, targets []target) bool {
	var requests sync.WaitGroup
	var hasClusterFailed atomic.Bool
	running := make(chan struct{}, concurrentRequests)
	for _, t := range targets {
		running <- struct{}{}
		if hasClusterFailed.Load() {
			break
		}
		requests.Go(func() {
			defer func() { <-running }()
			result := t.result
			taken, refusal, err := cluster.EndLease(result.LeaseID, t.body)
			switch {
			case err == nil:
				result.Outcome, result.Locks = Ended, taken.Count()
			case refusal != nil && refusal.Code == api.LeaseNotFound:
				result.Outcome = Gone
			case refusal != nil && refusal.Status < http.StatusInternalServerError:
				result.Outcome, result.Err = Refused, err
			case refusal != nil && refusal.Code == api.Unavailable:
				result.Outcome, result.Err = Refused, err
				hasClusterFailed.Store(true)
			default:
				result.Outcome, result.Err = Unknown, err
				hasClusterFailed.Store(true)
			}
		})
	}
	requests.Wait()
	return hasClusterFailed.Load()
}
