package consulapi

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/internal/access"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// fakeService has one lease and one lock, and records the last command.
type fakeService struct {
	err     error // returned by all methods
	command *leasepb.Command
	result  *leasepb.Result    // of the command, if not nil
	lease   *leasepb.LeaseView // returned by ReadLease, if not nil
	view    leasepb.LockView
	read    api.LockRead
	readErr error                     // returned by ReadLock
	block   func(ctx context.Context) // called by a blocking ReadLock
}

func (f *fakeService) ExecuteCommand(_ context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
	f.command = cmd
	if f.result != nil {
		return f.result, f.err
	}
	return &leasepb.Result{Lease: cmd.GetCreateLease().GetLease()}, f.err
}

func (f *fakeService) Keepalive(_ context.Context, ids []lease.ID) []lease.KeepaliveResult {
	return []lease.KeepaliveResult{{Lease: ids[0], TTL: 15 * time.Second, Err: f.err}}
}

func (f *fakeService) ReadLease(_ context.Context, id lease.ID) (*leasepb.LeaseView, error) {
	if f.lease != nil {
		return f.lease, f.err
	}
	return &leasepb.LeaseView{Lease: id[:], Owner: "worker", TtlMs: 15_000, LockDelayMs: 5000}, f.err
}

func (f *fakeService) ReadLock(ctx context.Context, read api.LockRead) (*leasepb.LockView, time.Duration, error) {
	f.read = read
	if f.block != nil && read.Wait > 0 {
		f.block(ctx)
		return nil, 0, ctx.Err()
	}
	if f.readErr != nil {
		return nil, 0, f.readErr
	}
	return &f.view, -1, f.err
}

func (f *fakeService) LocateNamespace(context.Context, string) (api.NamespaceLocation, error) {
	return api.NamespaceLocation{Leader: "n2"}, f.err
}

const testSession = "8f2a5e3c-1111-4222-8333-123456789abc"

// holdBySession lets the test's session hold the lock.
func (f *fakeService) holdBySession(m keyMetadata) {
	id := sessionLeaseID("old", "", m.session)
	f.view.Holders = []*leasepb.Holder{{Lease: id[:], Token: 42, Metadata: m.pairs()}}
	f.view.Index = 50
}

func newTestServer(f *fakeService) *Server {
	return New(Config{Namespace: "old", NodeName: "n1", Version: "v9"}, f)
}

// send sends a request such as "PUT /v1/kv/a", which may do everything.
func send(t *testing.T, s *Server, request, body string) *http.Response {
	t.Helper()
	return sendAs(t, s, access.Operator(access.Anyone), request, body)
}

func sendAs(t *testing.T, s *Server, c access.Caller, request, body string) *http.Response {
	t.Helper()
	method, target, _ := strings.Cut(request, " ")
	w := httptest.NewRecorder()
	r := httptest.NewRequest(method, target, strings.NewReader(body))
	s.ServeHTTP(w, r.WithContext(access.WithCaller(r.Context(), c)))
	return w.Result()
}

func readBody(t *testing.T, response *http.Response) string {
	t.Helper()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(text))
}
