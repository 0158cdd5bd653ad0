package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"time"

	"lockd/api"
	"lockd/internal/scheduled"
)

// ErrJobBlocked is returned by RunJob if the job did not run, and no other run can be relied on either. For example, a
// failed run keeps the lock closed, the holder is dead, or a freeze holds the lock. Errors wrap it, and say why. They do
// not match ErrHeld.
var ErrJobBlocked = errors.New("lockd: the job is blocked")

// JobOptions are for RunJob. Hold, TTL, Owner and Metadata replace the fields of the Client, unless they are zero.
type JobOptions struct {
	// Hold is for how long after its start no host repeats the job. It is required, here or in the Client. From
	// two hours on, the job is also skipped if a run for the same local date and minute has succeeded, as in another
	// time zone. The call adds that time to the metadata, unless it has the key lockd_due.
	Hold     time.Duration
	TTL      time.Duration
	Owner    string
	Metadata map[string]string // an empty map that is not nil sends none of the Client's
	// OverdueAfter lets lockd report the job if it fails, or has had no success for this long. Choose more than the
	// longest gap between two starts plus the length of a run, such as 26 hours for a daily job. It is rounded up to
	// seconds, and replaces only the key overdue_after of the metadata.
	OverdueAfter time.Duration
	// MaxOutage is for how long the call waits for the cluster, at the start and again at the release. The default is
	// half of Hold, up to 5 minutes, and the minimum is 10 seconds. At the start it waits for half of Hold at most,
	// or a late grant could repeat the job that another host has run.
	MaxOutage time.Duration
	// Retryable gives up the rest of Hold if the job returns an error or panics, so that any host may repeat it. It has
	// no effect after a cancellation or the loss of the lock.
	Retryable bool
}

// RunJob runs job under the exclusive lock name, so that it runs once even if every host starts it at about the same
// time. It waits for the cluster during an outage, but never for the lock. If another run has the lock, RunJob returns
// when that run has shown that it is alive, has ended, or has been silent for its TTL. The context of job is that of
// the lock, and token is the fencing token. The results are:
//
//	true, nil   the job has succeeded; a release that no node confirms is only a warning
//	true, err   the job returned err, was cancelled by ctx or Close, or has lost its lock (ErrLost)
//	false, nil  another run has the lock, or has succeeded
//	false, err  the job did not run for another reason, such as an outage or ErrJobBlocked
//
// A running job survives an outage of about half of Hold, up to 5 minutes, even after its hold.
//
// The lock's history records a success only in the first case. It shows the type of the job's error, but never its
// text, which can contain secrets. A panic is recorded as a failure, and then continues.
func (c *Client) RunJob(
	ctx context.Context, o JobOptions, name string, job func(ctx context.Context, token uint64) error,
) (ran bool, err error) {
	options := c.withDefaults(Options{
		Owner: o.Owner, Metadata: o.Metadata, TTL: o.TTL, Hold: o.Hold, MaxWait: noWait, ForJob: true,
	})
	_, err = ParseName(name)
	switch {
	case err != nil:
		return false, err
	case job == nil:
		return false, fmt.Errorf("lockd: job %s: the function is nil", name)
	case options.Hold <= 0:
		return false, fmt.Errorf("lockd: job %s: set a positive Hold, or a host that starts late repeats the job", name)
	case o.MaxOutage < 0:
		return false, fmt.Errorf("lockd: job %s: a MaxOutage of %v is less than 0", name, o.MaxOutage)
	case o.OverdueAfter < 0:
		return false, fmt.Errorf("lockd: job %s: an OverdueAfter of %v is less than 0", name, o.OverdueAfter)
	}
	if o.OverdueAfter > 0 {
		options.Metadata = withOverdueAfter(options.Metadata, o.OverdueAfter)
	}
	if options.Hold >= scheduled.MinDueHold {
		options.Metadata = withDueTime(options.Metadata, time.Now())
	}
	options.MaxOutage = max(cmp.Or(o.MaxOutage, scheduled.MaxOutage(options.Hold)), noAnswerTimeout)

	r := jobRun{client: c, generation: c.generation.Load(), maxOutage: options.MaxOutage, isRetryable: o.Retryable}
	work := &lockWork{done: make(chan struct{}), unfinished: jobFailure(reasonCancelled)}
	defer close(work.done)
	r.lock, err = c.acquire(ctx, r.generation, options, []Want{Exclusive(name)}, work)
	if refusal, isRefused := errors.AsType[*Error](err); isRefused && errors.Is(refusal, ErrHeld) {
		return false, r.judgeRefusal(ctx, refusal)
	}
	if err != nil {
		return false, err
	}
	if r.lock.Context().Err() != nil { // while the lease got its TTL
		return false, r.abandon(ctx)
	}
	return true, r.run(ctx, job)
}

// withDueTime returns a copy of metadata that names the run by its start, unless the caller has named it (R49).
func withDueTime(metadata map[string]string, start time.Time) map[string]string {
	all := map[string]string{scheduled.DueKey: scheduled.DueTime(start)}
	maps.Copy(all, metadata)
	return all
}

// withOverdueAfter returns a copy of metadata, which may be the Client's own, with the limit of a monitored job.
func withOverdueAfter(metadata map[string]string, limit time.Duration) map[string]string {
	const longest = 36500 * 24 * time.Hour // rounding must not overflow
	limit = (min(limit, longest) + time.Second - 1).Truncate(time.Second)
	text := fmt.Sprintf("%ds", limit/time.Second)
	if limit%time.Hour == 0 {
		text = fmt.Sprintf("%dh", limit/time.Hour)
	}
	all := make(map[string]string, len(metadata)+1)
	maps.Copy(all, metadata)
	all[api.MetadataOverdueAfter] = text
	return all
}

// AwaitVerdict returns the final verdict on a refusal with Options.ForJob. That can take as long as the holder's TTL,
// up to a minute. If no node responds for maxOutage, or at least 10 seconds, the verdict is api.VerdictUnknown. The only
// error is that of ctx.
func (c *Client) AwaitVerdict(ctx context.Context, v api.JobVerdict, maxOutage time.Duration) (api.JobVerdict, error) {
	read := func(ctx context.Context, name api.LockName, h http.Header) (state api.LockState, isFinal bool, err error) {
		_, err = c.send(ctx, &Request{Lock: name, Header: h, namespace: name.Namespace}, callTimeout, &state)
		return state, err != nil && !isRetryable(err), err
	}
	return scheduled.AwaitVerdict(ctx, v, maxOutage, read)
}

const reasonCancelled = "the job was cancelled"

func jobFailure(reason string) UnlockOptions {
	return UnlockOptions{ExitStatus: new(1), Reason: reason}
}

// jobRun is one call of RunJob.
type jobRun struct {
	client      *Client
	generation  *generation
	maxOutage   time.Duration
	isRetryable bool
	lock        *Lock // nil if it was refused
}

// judgeRefusal returns nil if another run stands for this one.
func (r *jobRun) judgeRefusal(ctx context.Context, refusal *Error) error {
	readCtx, cancel := r.generation.bind(ctx)
	defer cancel()
	if refusal.Job == nil {
		return fmt.Errorf("%w: %w", ErrJobBlocked, scheduled.ErrNoVerdict)
	}
	verdict, err := r.client.AwaitVerdict(readCtx, *refusal.Job, r.maxOutage)
	if err != nil {
		return r.generation.err(ctx)
	}
	if verdict.Harmless {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrJobBlocked, verdict.Detail)
}

// abandon releases the lock of a job that was cancelled or lost before its start. Another host may still run it.
func (r *jobRun) abandon(ctx context.Context) error {
	cause := cmp.Or(r.generation.err(ctx), context.Cause(r.lock.Context()))
	end := jobFailure("the job did not start")
	end.EndHold = true
	return joinDistinct(cause, r.lock.UnlockWith(ctx, end))
}

// run calls job, and releases the lock however that ends. It does not recover, so a panic keeps its stack.
func (r *jobRun) run(ctx context.Context, job func(context.Context, uint64) error) (err error) {
	end := jobFailure("the job panicked, or ended its goroutine")
	defer func() { err = r.finish(ctx, end, err) }()
	if err := job(r.lock.Context(), r.lock.Token()); err != nil {
		end = jobFailure(fmt.Sprintf("%T", err))
		return err
	}
	end = UnlockOptions{ExitStatus: new(0)}
	return nil
}

// finish releases the lock, and returns the error of RunJob. A loss or a cancellation replaces the job's own end,
// because a job that is told to stop may well return nil with its work half done.
func (r *jobRun) finish(ctx context.Context, end UnlockOptions, jobErr error) error {
	interruption := r.generation.err(ctx)
	switch {
	case r.lock.Remaining() <= 0 && interruption == nil:
		end = jobFailure("the lock was lost")
		interruption = ErrLost
	case interruption != nil || r.lock.Context().Err() != nil:
		end = jobFailure(reasonCancelled)
		interruption = cmp.Or(interruption, context.Cause(r.lock.Context()))
	default:
		end.EndHold = r.isRetryable && *end.ExitStatus != 0
	}
	end.MaxOutage = r.maxOutage
	patience, cancel := r.generation.bind(ctx)
	defer cancel()
	if err := r.lock.UnlockWith(patience, end); errors.Is(err, ErrLost) {
		interruption = joinDistinct(err, interruption)
	} else if err != nil {
		r.client.warn(strings.TrimPrefix(err.Error(), "lockd: "))
	}
	return joinDistinct(jobErr, interruption)
}

// joinDistinct is errors.Join, but returns one of the errors unchanged if the other adds nothing.
func joinDistinct(first, second error) error {
	if first == nil || second == nil || errors.Is(first, second) {
		return cmp.Or(first, second)
	}
	return errors.Join(first, second)
}
