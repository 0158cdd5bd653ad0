package httpapi

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"testing"

	"github.com/rs/zerolog"

	"context"

	"lockd/httpapi/guard"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// quickService returns a fixed result and, unlike fakeService, does not record the
// commands.
type quickService struct {
	fakeService
	result *leasepb.Result
}

func (q *quickService) ExecuteCommand(context.Context, *leasepb.Command) (*leasepb.Result, error) {
	return q.result, nil
}

func (q *quickService) ExecuteBatch(_ context.Context, cmd *leasepb.Command) ([]lease.BatchResult, error) {
	results := make([]lease.BatchResult, len(cmd.GetBatch().Operations))
	outcome := &leasepb.BatchOutcome{Lease: fakeID[:], Token: 42, ExpiresInMs: 30_000}
	for i := range results {
		results[i] = lease.BatchResult{Group: 1, Outcome: outcome}
	}
	return results, nil
}

// deadWriter is an http.ResponseWriter that discards the response.
type deadWriter struct {
	header http.Header
	status int
}

func (w *deadWriter) Header() http.Header         { return w.header }
func (w *deadWriter) WriteHeader(status int)      { w.status = status }
func (w *deadWriter) Write(b []byte) (int, error) { return len(b), nil }
func (w *deadWriter) Flush()                      {}

type body struct{ bytes.Reader }

func (*body) Close() error { return nil }

func benchmarkHandler(b *testing.B, path, request string, result *leasepb.Result) {
	s := New(Config{Config: guard.Config{Logger: zerolog.New(io.Discard)}}, &quickService{result: result})
	h := s.Handler()
	r := localRequest(http.MethodPost, path, "")
	var rd body
	r.Body, r.ContentLength = &rd, int64(len(request))
	w := &deadWriter{header: http.Header{}}
	b.ReportAllocs()
	for b.Loop() {
		rd.Reset([]byte(request))
		clear(w.header)
		h.ServeHTTP(w, r)
		if w.status != http.StatusOK {
			b.Fatal(w.status)
		}
	}
}

var benchLease = newLeaseProofs(fakeLeaseKeys).leaseSecret(fakeID)

func BenchmarkAcquire(b *testing.B) {
	benchmarkHandler(b, "/v1/namespaces/jobs/locks/nightly-17/acquire", `{"lease":"`+benchLease+`"}`,
		fakeGrant(&leasepb.Acquire{Lease: fakeID[:], Locks: []*leasepb.LockRequest{{Namespace: "jobs", Lock: "nightly-17", Permits: 1}}}))
}

func BenchmarkAcquireOneShot(b *testing.B) {
	benchmarkHandler(b, "/v1/namespaces/jobs/locks/nightly-17/acquire", `{"ttl":"30s","owner":"worker-17"}`,
		fakeGrant(&leasepb.Acquire{OneShot: &leasepb.NewLease{Owner: "worker-17", TtlMs: 30_000}, Locks: []*leasepb.LockRequest{{Namespace: "jobs", Lock: "nightly-17", Permits: 1}}}))
}

func BenchmarkRelease(b *testing.B) {
	benchmarkHandler(b, "/v1/namespaces/jobs/locks/nightly-17/release", `{"lease":"`+benchLease+`","token":42}`,
		&leasepb.Result{Released: []*leasepb.Grant{{Namespace: "jobs", Lock: "nightly-17", Token: 42}}})
}

func BenchmarkKeepalive(b *testing.B) {
	benchmarkHandler(b, "/v1/leases/"+benchLease+"/keepalive", "", nil)
}

func BenchmarkBatchOf64(b *testing.B) {
	var operations []string
	for i := range 32 {
		name := fmt.Sprintf(`"namespace":"jobs-%d","lock":"nightly-%d"`, i%16, i)
		operations = append(operations,
			`{"op":"acquire",`+name+`}`, `{"op":"release",`+name+`,"lease":"`+benchLease+`","token":42}`)
	}
	benchmarkHandler(b, batchPath, batchBody(testLane+`"ttl":"30s","owner":"worker-17",`, operations...), nil)
}
