package httpapi

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"lockd/api"
	"lockd/httpapi/jobverdict"
	"lockd/internal/redact"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// readJobQuery returns nil for a request that asks for no verdict.
func readJobQuery(r *http.Request) (*jobverdict.Query, error) {
	lines := r.Header[api.JobHeader]
	if len(lines) == 0 {
		return nil, nil
	}
	q, err := jobverdict.ParseQuery(strings.Join(lines, ","))
	if err != nil {
		return nil, invalidField(api.JobHeader, err.Error())
	}
	return &q, nil
}

// jobQuery is readJobQuery for an acquire. One that has a minimum hold and does not wait is a scheduled job, so it
// needs no header.
func (o *acquireOptions) jobQuery(r *http.Request) (*jobverdict.Query, error) {
	q, err := readJobQuery(r)
	if err != nil {
		return nil, err
	}
	if q != nil && o.wantsAny {
		return nil, invalidField(api.JobHeader, `must be absent with "any", whose holders are unrelated jobs`)
	}
	if isScheduled := o.Hold > 0 && o.Wait == 0 && !o.wantsAny; q == nil && isScheduled {
		q = &jobverdict.Query{Hold: time.Duration(o.Hold)}
	}
	if q != nil && o.Lease == nil {
		q.TTL = time.Duration(cmp.Or(o.TTL, defaultTTL))
	}
	return q, nil
}

// judgedRefusal is the error lock_held for a caller that has asked for a verdict.
type judgedRefusal struct {
	error
	verdict api.JobVerdict
}

func (refusal *judgedRefusal) Unwrap() error { return refusal.error }

// jobWaitsForKeys is the refusal of a job for which its group has no room for a key. After quota_exceeded,
// clients give up, and the job would not run. They retry this error, and meanwhile keys expire.
type jobWaitsForKeys struct{ *api.UnavailableError }

func (j jobWaitsForKeys) Unwrap() error { return j.UnavailableError }

// withVerdict adds the verdict to the refusal of a job's acquire (R48), or turns it into jobWaitsForKeys. It returns
// other errors as they are.
func (rc *requestContext) withVerdict(
	ctx context.Context, q jobverdict.Query, locks []*leasepb.LockRequest, err error,
) error {
	err = rc.filterError(err) // replyError would replace the whole error
	if q.Hold > 0 && errors.Is(err, lease.ErrFullOfKeys) {
		return jobWaitsForKeys{&api.UnavailableError{RetryAfter: quotaRetryDelay, Reason: err.Error()}}
	}
	held, isHeld := errors.AsType[*lease.LockHeldError](err)
	if !isHeld {
		return err
	}
	if held.JobRefusal == leasepb.JobRefusal_JOB_REFUSAL_DONE {
		name := api.LockName{Namespace: locks[0].Namespace, Lock: locks[0].Lock}
		done := api.JobVerdict{Verdict: api.VerdictDone, Harmless: true, Detail: held.Error(), LockName: name}
		return &judgedRefusal{err, done}
	}
	return &judgedRefusal{err, jobverdict.OfRefusal(ctx, verdictReader{rc}, q, locks, held.BlockingLocks)}
}

func (jw *jsonWriter) writeVerdict(v api.JobVerdict) {
	jw.beginObject("job")
	jw.writeString("verdict", string(v.Verdict))
	jw.writeBool("harmless", v.Harmless)
	jw.writeString("detail", v.Detail)
	jw.writeLockName(v.Namespace, v.Lock)
	if v.Recheck != "" {
		jw.writeString("recheck", v.Recheck)
		jw.writeInt64("retry_after_ms", v.RetryAfterMillis)
	}
	jw.endObject()
}

// verdictReader implements jobverdict.Cluster. A verdict reads only the locks that the request has named, and whoever
// may acquire a lock may read it.
type verdictReader struct{ x *requestContext }

func (v verdictReader) ReadLock(ctx context.Context, name api.LockName) (*leasepb.LockView, error) {
	view, _, err := v.x.server.service.ReadLock(ctx, api.LockRead{Namespace: name.Namespace, Lock: name.Lock})
	return view, v.forCaller(err)
}

func (v verdictReader) ReadLease(ctx context.Context, id lease.ID) (*leasepb.LeaseView, error) {
	view, err := v.x.server.service.ReadHomeLease(ctx, id)
	return view, v.forCaller(err)
}

func (v verdictReader) ReadHolds(ctx context.Context, name api.LockName) ([]api.Hold, error) {
	history, err := v.x.server.service.ReadHistory(ctx, name.Namespace, name.Lock)
	if err != nil {
		return nil, v.forCaller(err)
	}
	seesForcers := v.x.seesForcers(name.Namespace, name.Lock)
	holds := make([]api.Hold, len(history.Holds))
	for i, h := range history.Holds {
		holds[i] = api.Hold{
			Token: h.Token, Owner: h.Owner, End: eventNames[h.End], Reason: redact.Secrets(h.Reason), NoRun: h.NoRun,
			AcquiredAt: api.Time{Time: time.UnixMilli(h.AcquiredAtUnixMs)},
			EndedAt:    api.Time{Time: time.UnixMilli(h.EndedAtUnixMs)},
		}
		if h.ExitStatus != nil {
			holds[i].ExitStatus = new(int(*h.ExitStatus))
		}
		if seesForcers {
			holds[i].ForcedBy = h.ForcedBy
		}
	}
	return holds, nil
}

var errVerdictReadTimedOut = errors.New("its group has not responded in time")

// forCaller returns an error whose text can be a part of a verdict.
func (v verdictReader) forCaller(err error) error {
	if err == nil {
		return nil
	}
	switch problemFor(err).statusCode {
	case http.StatusInternalServerError:
		v.x.logUnexpected(err)
		return errInternal
	case http.StatusGatewayTimeout:
		return errVerdictReadTimedOut
	}
	return err
}
