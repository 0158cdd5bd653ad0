// Package scheduled has what lockd run and the Go client share for a job that several hosts start at about the same
// time: how long it waits for the cluster, and how it learns whether another run stands for it (R48).
// A restore depends on it too, because MaxImpliedHold is the least default pause after a restore from a backup.
//
// Package client imports this one, so it may use only the standard library and the packages api and holderkind.
package scheduled

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"lockd/api"
	"lockd/internal/holderkind"
)

const (
	// longestOutage bounds how late an outage can make a job.
	longestOutage = 5 * time.Minute
	// shortestOutage outlasts an election.
	shortestOutage = 10 * time.Second
	// retryPause follows a recheck that has brought no verdict.
	retryPause = time.Second
)

// MaxImpliedHold is the longest minimum hold that lockd run --every sets. A recovery of the cluster has to wait that
// long before it grants a lock.
const MaxImpliedHold = 2 * time.Hour

// RetireActivity ends the owner of the brief hold that retires a job.
const RetireActivity = holderkind.RetireActivity

// MaxOutage returns for how long a job waits for the cluster. Half the hold leaves the other half for hosts that start
// late, so that even a grant at the end of the wait falls into the hold of a run on another host.
func MaxOutage(hold time.Duration) time.Duration { return min(hold/2, longestOutage) }

// Header returns the header with which an acquire asks for a verdict.
func Header(hold time.Duration) http.Header {
	return http.Header{api.JobHeader: {fmt.Sprintf("hold=%dms", hold.Milliseconds())}}
}

// LockReader reads a lock with further headers. It returns isFinal with an error that a retry would repeat.
type LockReader func(context.Context, api.LockName, http.Header) (state api.LockState, isFinal bool, err error)

// ErrNoVerdict means that a node has not got the header that asks for a verdict.
var ErrNoVerdict = errors.New("the response has no verdict; check that your proxy passes the header Lockd-Job")

// AwaitVerdict queries the nodes until a verdict is final. If none responds with a verdict for maxOutage, the result
// is api.VerdictUnknown. The only error is that of ctx.
func AwaitVerdict(ctx context.Context, v api.JobVerdict, maxOutage time.Duration, read LockReader) (api.JobVerdict, error) {
	for v.Recheck != "" {
		next, err := recheck(ctx, v, max(maxOutage, shortestOutage), read)
		if ctx.Err() != nil {
			return v, ctx.Err()
		}
		if err != nil {
			detail := fmt.Sprintf("cannot tell whether the other run of %s/%s is alive: %v", v.Namespace, v.Lock, err)
			return api.JobVerdict{Verdict: api.VerdictUnknown, Detail: detail, LockName: v.LockName}, nil
		}
		v = *next
	}
	return v, nil
}

func recheck(ctx context.Context, v api.JobVerdict, maxOutage time.Duration, read LockReader) (*api.JobVerdict, error) {
	pause := time.Duration(v.RetryAfterMillis) * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, pause+maxOutage)
	defer cancel()
	var lastErr error
	for ; ; pause = retryPause {
		select {
		case <-ctx.Done():
			return nil, cmp.Or(lastErr, ctx.Err())
		case <-time.After(pause):
		}
		state, isFinal, err := read(ctx, v.LockName, http.Header{api.JobHeader: {v.Recheck}})
		if err == nil && state.Job != nil {
			return state.Job, nil
		}
		if isFinal {
			return nil, err
		}
		lastErr = cmp.Or(err, ErrNoVerdict)
	}
}
