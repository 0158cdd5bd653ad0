package client

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/api"
)

// batchCluster is a fakeCluster with exclusive locks that never expire, and with lanes as in R31. Its ordinary acquires
// do not wait. The group of a namespace is its first letter: 1 for "a".
type batchCluster struct {
	*fakeCluster
	t *testing.T
	// onBatch, if set, handles batches in place of apply.
	onBatch func(r *fakeRequest, b *api.BatchRequest) any
	// onLocate is onBatch for the batches that locate namespaces.
	onLocate func(r *fakeRequest, b *api.BatchRequest) any

	stateMu   sync.Mutex
	holders   map[api.LockName]api.BatchResult
	lastToken uint64
	records   map[string]*laneRecord // by lane and group
	keys      map[string]any
}

type laneRecord struct {
	sequence uint64
	body     string
	result   map[int]api.BatchResult // by position
}

func withBatches(t *testing.T, test func(t *testing.T, c *Client, f *batchCluster)) {
	t.Helper()
	inBubble(t, func(t *testing.T, c *Client, fake *fakeCluster) {
		f := &batchCluster{
			fakeCluster: fake, t: t, holders: map[api.LockName]api.BatchResult{},
			records: map[string]*laneRecord{}, keys: map[string]any{},
		}
		fake.takesBatches, fake.answer = true, f.respond
		test(t, c, f)
	})
}

func groupOf(namespace string) uint64 { return uint64(namespace[0]-'a') + 1 }

func (f *batchCluster) decode(r *fakeRequest, body any) {
	if err := json.Unmarshal([]byte(r.body), body); err != nil {
		f.t.Errorf("decode %s: %v", r.body, err)
	}
}

func (f *batchCluster) respond(r *fakeRequest) any {
	switch {
	case r.isFor("keepalive"):
		return renewAll(r, DefaultTTL)
	case r.URL.Path == "/healthz":
		return struct{}{}
	case !r.isFor("batch"):
		return f.applyOrdinary(r)
	}
	b := new(api.BatchRequest)
	f.decode(r, b)
	if b.Operations[0].Op == api.BatchLocate {
		if f.onLocate != nil {
			return f.onLocate(r, b)
		}
		return locateAll(b)
	}
	if f.onBatch != nil {
		return f.onBatch(r, b)
	}
	return f.apply(r, b)
}

func (f *batchCluster) apply(r *fakeRequest, b *api.BatchRequest) *api.BatchResults {
	f.stateMu.Lock()
	defer f.stateMu.Unlock()
	response := &api.BatchResults{}
	for i, op := range b.Operations {
		result := f.applyOnce(r, b, i)
		result.Group = groupOf(op.Namespace)
		response.Results = append(response.Results, result)
	}
	return response
}

func (f *batchCluster) applyOnce(r *fakeRequest, b *api.BatchRequest, position int) api.BatchResult {
	op := b.Operations[position]
	key := fmt.Sprint(b.Lane, "/", groupOf(op.Namespace))
	record := f.records[key]
	switch {
	case record == nil || b.Sequence > record.sequence:
		record = &laneRecord{b.Sequence, r.body, map[int]api.BatchResult{}}
		f.records[key] = record
	case b.Sequence < record.sequence:
		return api.BatchResult{Code: api.StaleSequence}
	case r.body != record.body:
		f.t.Errorf("the batch %s was sent again as %s", record.body, r.body)
	}
	result, isRecorded := record.result[position]
	if !isRecorded {
		if op.Op == api.BatchRelease && op.Token == 0 {
			f.t.Errorf("a release names no token: %s", r.body)
		}
		record.result[position] = f.execute(op)
		return record.result[position]
	}
	if result.Lease != "" && f.holders[op.LockName].Lease != result.Lease {
		return api.BatchResult{Code: api.NotHolder}
	}
	result.Repeated = result.Lease != ""
	return result
}

func (f *batchCluster) execute(op api.BatchOperation) api.BatchResult {
	holder, isHeld := f.holders[op.LockName]
	switch {
	case op.Op == api.BatchAcquire && isHeld:
		return api.BatchResult{Code: api.LockHeld}
	case op.Op == api.BatchAcquire:
		f.lastToken++
		f.holders[op.LockName] = api.BatchResult{
			Lease: fmt.Sprint("lease", f.lastToken), Token: f.lastToken, ExpiresInMillis: DefaultTTL.Milliseconds(),
		}
		return f.holders[op.LockName]
	case holder.Lease != op.Lease || op.Token != 0 && op.Token != holder.Token:
		return api.BatchResult{Code: api.NotHolder}
	}
	delete(f.holders, op.LockName)
	return api.BatchResult{}
}

// applyOrdinary serves /v1/namespaces/{namespace}/locks/{lock}/{action}.
func (f *batchCluster) applyOrdinary(r *fakeRequest) any {
	f.stateMu.Lock()
	defer f.stateMu.Unlock()
	parts := strings.Split(r.URL.Path, "/")
	if r.URL.Path == "/v1/multilock/release" { // of all locks of a lease
		var release api.ReleaseRequest
		f.decode(r, &release)
		maps.DeleteFunc(f.holders, func(_ api.LockName, holder api.BatchResult) bool { return holder.Lease == release.Lease })
		return struct{}{}
	}
	if len(parts) != 7 {
		return problem(http.StatusBadRequest, "invalid_request")
	}
	op := api.BatchOperation{Op: api.BatchOp(parts[6]), LockName: api.LockName{Namespace: parts[3], Lock: parts[5]}}
	f.decode(r, &op)
	if r.isWithdrawal() {
		if grant, ok := f.keys[r.key].(*api.Grant); ok {
			f.execute(api.BatchOperation{Op: api.BatchRelease, LockName: op.LockName, Lease: grant.Lease})
		}
		f.keys[r.key] = problem(http.StatusConflict, api.Withdrawn)
		return noContent{}
	}
	if response, isKnown := f.keys[r.key]; isKnown {
		return response
	}
	switch result := f.execute(op); result.Code {
	case api.LockHeld:
		return refusedHeld
	case api.NotHolder:
		return problem(http.StatusConflict, api.NotHolder)
	default:
		grant := grantFor(DefaultTTL)
		grant.Lease, grant.Token = result.Lease, result.Token
		f.keys[r.key] = grant
		return grant
	}
}

// tokenOf returns the token of a lock's holder, or 0.
func (f *batchCluster) tokenOf(lock string) uint64 {
	f.stateMu.Lock()
	defer f.stateMu.Unlock()
	namespace, name, _ := strings.Cut(lock, "/")
	return f.holders[api.LockName{Namespace: namespace, Lock: name}].Token
}

// give replaces the holder of a lock. The lease "" frees it.
func (f *batchCluster) give(lock, lease string) {
	f.stateMu.Lock()
	defer f.stateMu.Unlock()
	namespace, name, _ := strings.Cut(lock, "/")
	key := api.LockName{Namespace: namespace, Lock: name}
	delete(f.holders, key)
	if lease != "" {
		f.lastToken++
		f.holders[key] = api.BatchResult{Lease: lease, Token: f.lastToken}
	}
}

func (f *batchCluster) wantAllFree() {
	f.t.Helper()
	f.stateMu.Lock()
	defer f.stateMu.Unlock()
	if len(f.holders) > 0 {
		f.t.Errorf("locks are still held: %v", f.holders)
	}
}

// batches returns the bodies of all batches, in the order in which they were sent.
func (f *batchCluster) batches() (batches []api.BatchRequest) {
	for _, r := range f.sent("batch") {
		var b api.BatchRequest
		f.decode(r, &b)
		batches = append(batches, b)
	}
	return batches
}

// wantRequests compares the requests since its last call with text such as "batch@a release@b".
func (f *batchCluster) wantRequests(want string) {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	var got []string
	for _, r := range f.requests {
		if !r.isFor("keepalive") && !r.isFor("healthz") {
			got = append(got, r.URL.Path[strings.LastIndex(r.URL.Path, "/")+1:]+"@"+r.node)
		}
	}
	f.requests = nil
	if !slices.Equal(got, strings.Fields(want)) {
		f.t.Errorf("got the requests %v, want %s", got, want)
	}
}

// delayBatches has each response take some time.
func (f *batchCluster) delayBatches(d time.Duration) {
	f.onBatch = func(r *fakeRequest, b *api.BatchRequest) any {
		defer time.Sleep(d)
		return f.apply(r, b)
	}
}

func locateAll(b *api.BatchRequest) *api.BatchResults { return failAll(b, "") }

// failAll gives each operation of a batch the same code.
func failAll(b *api.BatchRequest, code api.ProblemCode) *api.BatchResults {
	response := &api.BatchResults{}
	for _, op := range b.Operations {
		result := api.BatchResult{Group: groupOf(op.Namespace), Code: code, Detail: string(code)}
		response.Results = append(response.Results, result)
	}
	return response
}

// cycle locks and unlocks. It may run in any goroutine.
func cycle(t *testing.T, c *Client, lock string) {
	t.Helper()
	l, err := c.Lock(t.Context(), Exclusive(lock))
	if err == nil {
		err = l.Unlock()
	}
	if err != nil {
		t.Errorf("%s: %v", lock, err)
	}
}

func take(t *testing.T, c *Client, lock string) *Lock {
	t.Helper()
	l, err := c.TryLock(t.Context(), Exclusive(lock))
	if err != nil {
		t.Fatal(err)
	}
	return l
}
