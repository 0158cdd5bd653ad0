package guard

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"lockd/api"
	"lockd/internal/access"
	"lockd/lease"
)

// Quotas bound what callers with the same name may ask of this node. 0 means no quota.
type Quotas struct {
	// RequestsPerSecond counts the requests that need the verb read or lock. Others would
	// lose locks, or are for operators.
	RequestsPerSecond int
	// Waits counts the requests that wait at the same time, and the event streams.
	Waits int
	// AllWaits is as Waits, but for all callers together. Each of these requests has a connection,
	// and the clients that renew and release locks must find others. An httpapi.Server divides them among locks, and
	// so enforces this quota instead of its Guard.
	AllWaits int
}

// ErrTooManyWaits is the *api.UnavailableError of a request that exceeds Quotas.AllWaits.
var ErrTooManyWaits error = &api.UnavailableError{
	RetryAfter: time.Second,
	Reason: "too many requests wait at this node; ask another one, " +
		"or give this one more memory (--max-node-bytes) or open files (ulimit -n)",
}

// QuotaError is returned for a request that exceeds Quotas.
type QuotaError struct {
	quota      api.Quota
	most       int
	RetryAfter time.Duration
}

func (e *QuotaError) Error() string {
	if e.quota == api.CallerRate {
		return fmt.Sprintf("the caller has sent more than %d requests per second to this node; wait a moment", e.most)
	}
	return fmt.Sprintf("%d requests of the caller wait at this node already; end one, or wait less often", e.most)
}

func (e *QuotaError) Unwrap() error { return lease.ErrQuotaExceeded }

// QuotaOf returns the quota that a request has exceeded according to its error, or "".
func QuotaOf(err error) api.Quota {
	var ofCaller *QuotaError
	switch {
	case errors.As(err, &ofCaller):
		return ofCaller.quota
	case errors.Is(err, lease.ErrGroupFull):
		return api.GroupBytes
	case errors.Is(err, lease.ErrTooManyLeases):
		return api.CallerLeases
	}
	return ""
}

// callerUsage has what the callers use of their quotas. Its methods are safe for concurrent use.
type callerUsage struct {
	quotas Quotas

	mu        sync.Mutex
	allWaits  int
	waits     map[string]int // without callers that have none
	rates     map[string]*rate.Limiter
	nextSweep int // size of rates at which the unused ones are deleted
}

const minRateSweep = 1000

func newCallerUsage(q Quotas) callerUsage {
	return callerUsage{quotas: q, waits: make(map[string]int), rates: make(map[string]*rate.Limiter), nextSweep: minRateSweep}
}

// countRequest returns a *QuotaError if the caller has sent too many requests.
func (u *callerUsage) countRequest(caller string, now time.Time) error {
	_, err := u.countRequests(caller, 1, now)
	return err
}

// countRequests returns how many of n requests the caller's rate allows, and a *QuotaError if these are not all.
func (u *callerUsage) countRequests(caller string, n int, now time.Time) (allowed int, err error) {
	most := u.quotas.RequestsPerSecond
	if most == 0 {
		return n, nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	l := u.rates[caller]
	if l == nil {
		if len(u.rates) >= u.nextSweep {
			// A full limiter is as good as a new one.
			maps.DeleteFunc(u.rates, func(_ string, l *rate.Limiter) bool { return l.TokensAt(now) >= float64(most) })
			u.nextSweep = max(minRateSweep, 2*len(u.rates))
		}
		l = rate.NewLimiter(rate.Limit(most), most)
		u.rates[caller] = l
	}
	for allowed < n && l.AllowN(now, 1) {
		allowed++
	}
	if allowed == n {
		return n, nil
	}
	r := l.ReserveN(now, 1)
	defer r.CancelAt(now)
	return allowed, &QuotaError{quota: api.CallerRate, most: most, RetryAfter: r.DelayFrom(now)}
}

// beginWait returns a *QuotaError if too many requests of the caller wait, and ErrTooManyWaits if
// too many of all callers do. end must be called once.
func (u *callerUsage) beginWait(caller string) (end func(), err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	switch most := u.quotas; {
	case most.Waits > 0 && u.waits[caller] >= most.Waits:
		return nil, &QuotaError{quota: api.CallerWaits, most: most.Waits, RetryAfter: time.Second}
	case most.AllWaits > 0 && u.allWaits >= most.AllWaits:
		return nil, ErrTooManyWaits
	}
	u.allWaits++
	u.waits[caller]++
	return func() {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.allWaits--
		if u.waits[caller]--; u.waits[caller] == 0 {
			delete(u.waits, caller)
		}
	}, nil
}

// CountRequest counts a request against RequestsPerSecond, and returns an error if it exceeds
// the quota.
func (g *Guard) CountRequest(c *access.Caller) error {
	return g.NoteRefusal(g.TryRequest(c))
}

// TryRequest is CountRequest for a request that may be served in spite of the error. If it is not, the caller must
// call NoteRefusal.
func (g *Guard) TryRequest(c *access.Caller) error { return g.usage.countRequest(c.Name, time.Now()) }

// retriesPerSecond is what one key may send beyond its caller's rate. A wait sends far fewer requests (R47), but
// retries quickly during an election.
const retriesPerSecond = 5

// AllowRetry counts a request that exceeds the rate of its caller against the allowance of its key. Each such request
// may write to a log, so a loop with a constant key needs a limit too.
func (g *Guard) AllowRetry(c *access.Caller, key string) bool {
	hash := sha256.Sum256([]byte(c.Name + "\x00" + key)) // the length of the key is not checked yet
	return g.retries.countRequest(string(hash[:]), time.Now()) == nil
}

// CountRequests is CountRequest for n operations of a batch. It returns how many of them the quota allows, and an
// error if these are not all.
func (g *Guard) CountRequests(c *access.Caller, n int) (allowed int, err error) {
	allowed, err = g.usage.countRequests(c.Name, n, time.Now())
	for range n - allowed {
		g.NoteRefusal(err)
	}
	return allowed, err
}

// releaseAllowance is put before a caller's name to count its releases apart. No name has a control character.
const releaseAllowance = "\x00release\x00"

// CountRelease counts a release against a second allowance of RequestsPerSecond. Beyond that, it calls endsNothing,
// and returns an error only if that reports true.
func (g *Guard) CountRelease(c *access.Caller, endsNothing func() bool) error {
	err := g.usage.countRequest(releaseAllowance+c.Name, time.Now())
	if err == nil || !endsNothing() {
		return nil
	}
	return g.NoteRefusal(err)
}

// BeginWait counts a request that waits. It returns an error if too many requests of the caller
// wait. end must be called once.
func (g *Guard) BeginWait(c *Caller) (end func(), err error) {
	end, err = g.usage.beginWait(c.Name)
	return end, g.NoteRefusal(err)
}

// NoteRefusal reports the error of a quota to the metrics, and returns it.
func (g *Guard) NoteRefusal(err error) error {
	if err != nil && g.cfg.CountRefusal != nil {
		g.cfg.CountRefusal(QuotaOf(err))
	}
	return err
}
