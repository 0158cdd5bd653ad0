package users

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/test/internal/history"
)

// RESTCluster is a Cluster of nodes that serve the REST API. All users of a run, with all their
// threads, may share one.
type RESTCluster struct {
	// Client sends each request once, to one of NodeURLs. Its transport should be a SingleAttempt.
	Client   *client.Client
	NodeURLs []string
	BeganAt  time.Time // when the clock of the history was 0
	// Patience is how much longer than its wait a request may take until the user gives it up.
	Patience time.Duration
	// Closing, when it is closed, lets the users complete their work with short pauses and without
	// waiting for locks.
	Closing <-chan struct{}

	threads           sync.WaitGroup
	mu                sync.Mutex
	unexpectedAnswers []string
}

// SingleAttempt never repeats a change. A plain http.Transport does that unseen if the request has
// an idempotency key. Then the user may be refused although its first attempt still waits, and is
// granted later.
type SingleAttempt struct{ *http.Transport }

// RoundTrip implements http.RoundTripper.
func (t SingleAttempt) RoundTrip(r *http.Request) (*http.Response, error) {
	own := *r
	own.GetBody = nil
	return t.Transport.RoundTrip(&own)
}

// Now implements Cluster.
func (c *RESTCluster) Now() time.Duration { return time.Since(c.BeganAt) }

// Sleep implements Cluster.
func (c *RESTCluster) Sleep(d time.Duration) {
	select {
	case <-c.Closing:
		time.Sleep(min(d, 10*time.Millisecond))
	case <-time.After(d):
	}
}

// Fork implements Cluster.
func (c *RESTCluster) Fork(f func(Cluster)) (wait func()) {
	ended := make(chan struct{})
	c.threads.Go(func() {
		defer close(ended)
		f(c)
	})
	return func() { <-ended }
}

// WaitForThreads returns when all threads that users have forked have ended.
func (c *RESTCluster) WaitForThreads() { c.threads.Wait() }

// UnexpectedAnswers returns the answers that no user should get.
func (c *RESTCluster) UnexpectedAnswers() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.unexpectedAnswers
}

// RESTAnswer is the answer of a node to one request, with the fields that users and tests read.
type RESTAnswer struct {
	StatusCode int `json:"-"`
	api.Grant
	Code            api.ProblemCode `json:"code"`
	Detail          string          `json:"detail"`
	Holders         []api.Holder    `json:"holders"` // of a refusal or of a read, as are the next three
	QueueLength     int             `json:"queue_length"`
	ClosedForMillis int64           `json:"closed_for_ms"`
	Reserved        bool            `json:"reserved"`
	LastToken       int64           `json:"last_token"`
	IsValid         bool            `json:"valid"`
	Released        json.RawMessage `json:"released"` // a list, or true for a single lock
	NotHeld         []api.LockName  `json:"not_held"`
	Locks           []api.LockState `json:"locks"`
	SupersededBy    api.Successor   `json:"superseded_by"`
}

// ReadAnswer reads the answer to client.SendTo. text is the whole body.
func ReadAnswer(resp *http.Response, sendError error) (a RESTAnswer, text []byte, err error) {
	if resp == nil {
		return a, nil, sendError
	}
	defer resp.Body.Close()
	if text, err = io.ReadAll(resp.Body); err != nil {
		return a, nil, err
	}
	if resp.StatusCode != http.StatusNoContent {
		err = json.Unmarshal(text, &a)
	}
	a.StatusCode = resp.StatusCode
	return a, text, err
}

// Send implements Cluster.
func (c *RESTCluster) Send(r *Request) {
	select {
	case <-c.Closing:
		if r.IdempotencyKey == "" { // else a repeat must be the same request
			r.Wait = 0
		}
	default:
	}
	ctx, cancel := context.WithTimeout(context.Background(), cmp.Or(r.LeavesAfter, r.Wait+c.Patience))
	defer cancel()
	var wasSent atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: func() { wasSent.Store(true) }})
	a, text, err := ReadAnswer(c.Client.SendTo(ctx, c.NodeURLs[r.NodeNumber%uint64(len(c.NodeURLs))], restRequest(r)))
	r.Outcome = history.OutcomeUnknown
	switch {
	case text == nil:
		if !wasSent.Load() {
			r.Outcome = history.OutcomeNotDone
		}
		return
	case err != nil:
	case a.StatusCode/100 == 2:
		r.noteSuccess(&a)
	default:
		r.noteProblem(&a)
	}
	if r.Outcome == history.OutcomeUnknown && a.Code != api.OutcomeUnknown {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.unexpectedAnswers = append(c.unexpectedAnswers, fmt.Sprintf("%s: status %d, %s", r.Operations, a.StatusCode, text))
	}
}

// restRequest returns a request of the REST API.
func restRequest(r *Request) client.Request {
	op := &r.Operations[0]
	lock := api.LockName{Namespace: op.Namespace, Lock: op.Lock}.Path()
	post := func(path string, body any) client.Request {
		return client.Request{Method: http.MethodPost, Path: path, Body: body, IdempotencyKey: r.IdempotencyKey}
	}
	switch op.Kind {
	case history.KindAcquire:
		return post(acquireBody(r, lock+"/acquire"))
	case history.KindWithdraw:
		path, body := acquireBody(r, lock+"/acquire")
		return post(path+"?cancel=true", body)
	case history.KindRelease:
		return post(releaseBody(r, lock+"/release"))
	case history.KindForceRelease:
		return post(lock+"/force-release", api.ForceReleaseRequest{Reason: "test", Token: uint64(op.Token)})
	case history.KindClearRank:
		return post(lock+"/clear-rank", api.ClearRankRequest{Reason: "test"})
	case history.KindVerify:
		return post(lock+"/verify", map[string]int64{"token": op.Token})
	case history.KindCreate:
		return post("/v1/leases", map[string]string{"namespace": op.Namespace, "ttl": r.Lease.TTL.String(), "lock_delay": r.Lease.LockDelay.String()})
	case history.KindKeepalive:
		return post("/v1/leases/"+r.Lease.Secret+"/keepalive", nil)
	case history.KindRevoke:
		if r.IsForced {
			return post("/v1/leases/"+r.Lease.ID+"/force-release", api.ForceReleaseRequest{Reason: "test"})
		}
		return client.Request{Method: http.MethodDelete, Path: "/v1/leases/" + r.Lease.Secret}
	case history.KindList:
		return client.Request{Path: "/v1/namespaces/" + op.Namespace + "/locks?held=true&limit=1000"}
	case history.KindRead:
		if op.IsStale {
			lock += "?consistency=stale"
		}
		return client.Request{Path: lock}
	}
	panic(fmt.Sprintf("users send no %s", op.Kind))
}

// acquireBody returns the path and the body of an acquire. single is the path for one lock.
func acquireBody(r *Request, single string) (path string, body any) {
	options := api.AcquireOptions{Lease: r.Lease.Secret, Owner: r.Owner, Wait: r.Wait.String()}
	if r.Lease.ID == "" {
		options.TTL = r.Lease.TTL.String()
	}
	var locks []api.RequestedLock
	for _, op := range r.Operations {
		locks = append(locks, api.RequestedLock{
			LockName:      api.LockName{Namespace: op.Namespace, Lock: op.Lock},
			RequestedMode: requestedMode(op),
		})
	}
	if len(locks) == 1 {
		return single, api.AcquireRequest{
			AcquireOptions: options, RequestedMode: locks[0].RequestedMode, Supersede: r.Supersedes,
			Rank: uint64(r.Rank),
		}
	}
	return "/v1/multilock/acquire", api.MultilockRequest{AcquireOptions: options, Locks: locks, Any: r.WantsAny()}
}

// releaseBody returns the path and the body of a release. single is the path for one lock.
func releaseBody(r *Request, single string) (path string, body any) {
	if len(r.Operations) == 1 {
		return single, api.ReleaseRequest{Lease: r.Lease.Secret, Token: uint64(r.Operations[0].Token)}
	}
	var locks []api.GrantedLock
	for _, op := range r.Operations {
		name := api.LockName{Namespace: op.Namespace, Lock: op.Lock}
		locks = append(locks, api.GrantedLock{LockName: name, Token: uint64(op.Token)})
	}
	return "/v1/multilock/release", map[string]any{"lease": r.Lease.Secret, "locks": locks}
}

func requestedMode(op history.Operation) api.RequestedMode {
	w := op.Requested
	if op.Pool != nil {
		return api.RequestedMode{Permits: w.Permits, Pool: api.ListOf(op.Pool...)} // the pool implies the rest
	}
	return api.RequestedMode{Mode: api.Mode(w.Mode), Permits: w.Permits, Limit: w.PermitLimit, Slots: op.WantsSlots}
}

// noteSuccess copies an answer to the operations of its request.
func (r *Request) noteSuccess(a *RESTAnswer) {
	op := &r.Operations[0]
	r.Outcome = history.OutcomeDone
	reliable := history.ReliableDuration(a.WaitedMillis, a.ExpiresInMillis)
	switch op.Kind {
	case history.KindAcquire:
		r.noteGrants(a, reliable)
	case history.KindRelease:
		r.Outcome = history.OutcomeReleased
		for _, l := range a.NotHeld {
			r.NotHeld = append(r.NotHeld, history.HoldRef{Namespace: l.Namespace, Lock: l.Lock})
		}
	case history.KindCreate:
		r.Lease.ID, r.Lease.Secret = a.LeaseID, a.Lease
		op.Lease, op.TTL = a.LeaseID, reliable
	case history.KindKeepalive:
		op.TTL = reliable
	case history.KindForceRelease, history.KindRevoke:
		var released []api.GrantedLock
		if json.Unmarshal(a.Released, &released) != nil {
			r.Outcome = history.OutcomeUnknown
		}
		for _, l := range released {
			op.Answer.EndedHolds = append(op.Answer.EndedHolds, history.HoldRef{
				Namespace: cmp.Or(l.Namespace, op.Namespace), Lock: cmp.Or(l.Lock, op.Lock), Token: int64(l.Token),
			})
		}
	case history.KindRead, history.KindVerify:
		op.Answer.Holders, op.Answer.LastToken, op.Answer.IsValid = holdersInHistory(a.Holders), a.LastToken, a.IsValid
		op.Answer.Slots = history.Slots{Numbers: a.Slots, Resources: a.Resources}
	case history.KindList:
		for _, l := range a.Locks {
			if !strings.HasPrefix(l.Lock, UnrecordedPrefix) {
				op.Answer.ListedLocks = append(op.Answer.ListedLocks, history.ListedLock{Lock: l.Lock, Holders: holdersInHistory(l.Holders)})
			}
		}
	}
}

// noteGrants copies the tokens of an answer, which must have the locks in the order of the request.
func (r *Request) noteGrants(a *RESTAnswer, reliable time.Duration) {
	grants := a.Grants
	if len(r.Operations) == 1 {
		grants = []api.GrantedLock{{LockName: api.LockName{Namespace: r.Operations[0].Namespace, Lock: r.Operations[0].Lock}, Token: a.Token}}
		grants[0].Slots, grants[0].Resources = api.ListOf(a.Slots...), api.ListOf(a.Resources...)
	}
	isForRequest := func(g api.GrantedLock, op history.Operation) bool {
		return g.Namespace == op.Namespace && g.Lock == op.Lock
	}
	var granted []history.Operation
	if len(grants) > 0 {
		granted = r.GrantedOperations(grants[0].Lock)
	}
	if len(granted) == 0 || !slices.EqualFunc(grants, granted, isForRequest) {
		r.Outcome = history.OutcomeUnknown
		return
	}
	r.Outcome = history.OutcomeGranted
	r.Lease.ID, r.Lease.Secret = a.LeaseID, a.Lease
	for i := range granted {
		op := &granted[i]
		op.Lease, op.TTL, op.Token = a.LeaseID, reliable, int64(grants[i].Token)
		op.Answer.Slots = history.Slots{Numbers: grants[i].Slots.Items(), Resources: grants[i].Resources.Items()}
	}
}

// noteProblem sets the outcome of a request that has not succeeded.
func (r *Request) noteProblem(a *RESTAnswer) {
	r.Outcome = history.OutcomeOfProblem(string(a.Code))
	if r.Outcome == history.OutcomeRefused && (a.ClosedForMillis > 0 || a.Reserved || a.QueueLength > 0 || a.Holders == nil) {
		r.Outcome = history.OutcomeBlocked // an answer that lists no lock can have any reason
	}
	if len(r.Operations) == 1 {
		r.Operations[0].Answer.Holders = holdersInHistory(a.Holders)
		r.Operations[0].Answer.Successor = history.Successor{
			Lease: a.SupersededBy.LeaseID, Owner: a.SupersededBy.Owner, Rank: int64(a.SupersededBy.Rank),
		}
	}
}

func holdersInHistory(holders []api.Holder) (converted []history.Holder) {
	for _, h := range holders {
		converted = append(converted, history.Holder{
			Lease: h.LeaseID, Owner: IdentifyingOwner(h.Owner), Mode: history.LockMode(h.Mode), Permits: h.Permits, Token: int64(h.Token),
			Slots: history.Slots{Numbers: h.Slots, Resources: h.Resources},
		})
	}
	return converted
}
