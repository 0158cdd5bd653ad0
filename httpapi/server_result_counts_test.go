package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// countsOf serves one request, and returns what it has counted, such as "acquire held 1".
func countsOf(svc *fakeService, path, body string, headers ...string) string {
	var counts []string
	server := New(Config{CountResults: func(isRenewal bool, result string, n int) {
		if n > 0 {
			counts = append(counts, fmt.Sprint(map[bool]string{false: "acquire", true: "renewal"}[isRenewal], " ", result, " ", n))
		}
	}}, svc)
	r := localRequest("POST", path, body)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	server.Handler().ServeHTTP(httptest.NewRecorder(), r)
	return strings.Join(counts, ", ")
}

const countedAcquirePath = "/v1/namespaces/jobs/locks/nightly/acquire"

func TestRefusedAcquiresAreCounted(t *testing.T) {
	refusal := func(code leasepb.Code, detail string) error {
		return lease.ResultError(&leasepb.Result{Code: code, Detail: detail})
	}
	for err, want := range map[error]string{
		&lease.LockHeldError{}:                "held",
		&lease.LockHeldError{Cancelled: true}: "cancelled",
		&lease.SupersededError{}:              "cancelled",
		lease.ErrWithdrawn:                    "cancelled",
		context.Canceled:                      "cancelled",
		lease.ResultError(&leasepb.Result{Code: leasepb.Code_LEASE_NOT_FOUND, Forced: true}): "cancelled",

		lease.ErrLeaseNotFound: "rejected",
		lease.ErrModeConflict:  "rejected",

		lease.ErrTooManyLeases: "throttled",
		refusal(leasepb.Code_QUOTA_EXCEEDED, "the lease holds or waits for 10000 locks"):  "throttled",
		refusal(leasepb.Code_QUOTA_EXCEEDED, "too many idempotency keys are remembered"):  "full",
		refusal(leasepb.Code_GROUP_FULL, "end the leases that are not needed"):            "full",
		refusal(leasepb.Code_QUOTA_EXCEEDED, "10000 others wait for a/the lease already"): "full",
		guard.ErrTooManyWaits: "full",

		&api.UnavailableError{Overloaded: true}:    "overloaded",
		&api.UnavailableError{Reason: "no leader"}: "unavailable",
		api.ErrOutcomeUnknown:                      "unknown",
		errors.New("a bug"):                        "unknown",
	} {
		svc := &fakeService{do: func(context.Context, *leasepb.Command) (*leasepb.Result, error) { return nil, err }}
		for path, body := range map[string]string{
			countedAcquirePath:      `{}`,
			"/v1/multilock/acquire": `{"locks":[{"namespace":"a","lock":"x"},{"namespace":"b","lock":"x"}]}`,
		} {
			if got := countsOf(svc, path, body); got != "acquire "+want+" 1" {
				t.Errorf("%s, %v: counted %q, want %s", path, err, got, want)
			}
		}
	}
}

func TestJobThatIsRefusedForKeysMayRetry(t *testing.T) {
	const keysOfGroup = "remembered idempotency keys fill their budget of 2 MiB; try again"
	const keysOfNode = "remembered idempotency keys fill their part of max-node-bytes on node n1; try again"
	for _, tt := range []struct {
		code        leasepb.Code
		detail, job string
		want        int
	}{
		{leasepb.Code_GROUP_FULL, keysOfGroup, "hold=1h", 503},
		{leasepb.Code_GROUP_FULL, keysOfNode, "hold=1h", 503},
		{leasepb.Code_QUOTA_EXCEEDED, "too many idempotency keys are remembered; try again", "hold=1h", 503},
		{leasepb.Code_GROUP_FULL, keysOfGroup, "hold=0s", 429},
		{leasepb.Code_GROUP_FULL, "its records have 2 MiB, the most that is allowed", "hold=1h", 429},
	} {
		err := lease.ResultError(&leasepb.Result{Code: tt.code, Detail: tt.detail})
		svc := &fakeService{do: func(context.Context, *leasepb.Command) (*leasepb.Result, error) { return nil, err }}
		if got := countsOf(svc, countedAcquirePath, `{}`, api.JobHeader, tt.job); got != "acquire full 1" {
			t.Errorf("%+v: counted %q", tt, got)
		}
		r, w := localRequest("POST", countedAcquirePath, `{}`), httptest.NewRecorder()
		r.Header.Set(api.JobHeader, tt.job)
		New(Config{}, svc).Handler().ServeHTTP(w, r)
		if w.Code != tt.want || w.Header().Get("Retry-After") == "" || !strings.Contains(w.Body.String(), tt.detail) {
			t.Errorf("%+v: got %d %v %s", tt, w.Code, w.Header(), w.Body)
		}
	}
}

func TestEveryLayerCountsItsRefusals(t *testing.T) {
	for path, kind := range map[string]string{
		countedAcquirePath: "acquire", "/v1/multilock/acquire": "acquire", batchPath: "acquire",
		"/v1/leases/keepalive": "renewal", "/v1/leases/" + fakeLeaseSecret + "/keepalive": "renewal",
		nightlyPath + "/keepalive": "renewal", multiKeepalive: "renewal",
	} {
		for _, c := range []struct{ got, want string }{
			{countsOf(new(fakeService), path, `{`), "rejected"},
			{countsOf(new(fakeService), path, `{}`, "Origin", "https://example.com"), "denied"},
			{countsOf(new(fakeService), path, `{}`, clusterHeader, "0123456789abcdef"), "denied|unavailable"},
			{countsOf(&fakeService{policy: adminPolicy()}, path, `{}`, "Authorization", "Bearer wrong"), "denied"},
			{countsOf(&fakeService{policyErr: &api.UnavailableError{}}, path, `{}`), "unavailable"},
		} {
			result := strings.TrimSuffix(strings.TrimPrefix(c.got, kind+" "), " 1")
			if result == "" || !strings.Contains(c.want, result) {
				t.Errorf("%s: counted %q, want %s", path, c.got, c.want)
			}
		}
	}
}

func TestEachGrantIsCountedOnce(t *testing.T) {
	granting := func(change func(*leasepb.Result)) *fakeService {
		return &fakeService{do: func(_ context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
			r := fakeResult(cmd)
			change(r)
			return r, nil
		}}
	}
	retry := granting(func(r *leasepb.Result) { r.Repeated = true })
	longWait := granting(func(r *leasepb.Result) { r.Repeated, r.QueuedMs = true, new(int64(575_000)) })
	withdrawn := &fakeService{do: func(context.Context, *leasepb.Command) (*leasepb.Result, error) {
		return nil, lease.ErrWithdrawn
	}}
	grant := &leasepb.BatchOutcome{Lease: fakeID[:], Token: 1}
	batch := answerBatchWith(
		lease.BatchResult{Outcome: grant}, lease.BatchResult{Outcome: grant},
		lease.BatchResult{Outcome: &leasepb.BatchOutcome{Lease: fakeID[:], Token: 1, Repeated: true}},
		lease.BatchResult{Err: lease.ErrGroupFull}, lease.BatchResult{Err: lease.ErrNotBatchable},
	)
	failedBatch := &fakeService{batch: func(*leasepb.Batch) ([]lease.BatchResult, error) { return nil, api.ErrOutcomeUnknown }}
	five := batchBody("", acquireOpIn("a"), acquireOpIn("b"), acquireOpIn("c"), acquireOpIn("d"), acquireOpIn("e"))
	leases := fmt.Sprintf(`{"leases":[%q,"unknown",%[1]q]}`, fakeLeaseSecret)
	for name, c := range map[string]struct{ got, want string }{
		"a grant":        {countsOf(new(fakeService), countedAcquirePath, `{}`), "acquire granted 1"},
		"a retry":        {countsOf(retry, countedAcquirePath, `{}`), ""},
		"a long wait":    {countsOf(longWait, countedAcquirePath, `{}`), "acquire granted 1"},
		"a withdrawal":   {countsOf(withdrawn, countedAcquirePath+"?cancel=true", `{}`, idempotencyHeader, "k"), ""},
		"a batch":        {countsOf(batch, batchPath, five), "acquire full 1, acquire granted 2"},
		"a failed batch": {countsOf(failedBatch, batchPath, five), "acquire unknown 5"},
		"a release":      {countsOf(failedBatch, batchPath, batchBody("", releaseOpWith(fakeLeaseSecret))), ""},
		"renewals":       {countsOf(new(fakeService), "/v1/leases/keepalive", leases), "renewal not_found 1, renewal renewed 2"},
	} {
		if c.got != c.want {
			t.Errorf("%s: counted %q, want %q", name, c.got, c.want)
		}
	}
}

// LockdAcquiresFail pages for unknown outcomes, so neither Ctrl-C in a queue nor a timeout that equals the wait may be
// one. A client that gives up well after its wait has met a node that does not respond.
func TestClientThatLeavesDuringItsWaitIsNoFailure(t *testing.T) {
	for _, c := range []struct {
		wait, leavesAfter time.Duration
		want              string
	}{
		{10 * time.Second, 2 * time.Second, "cancelled"},
		{10 * time.Second, 10 * time.Second, "cancelled"},
		{10 * time.Second, 10500 * time.Millisecond, "cancelled"},
		{10 * time.Second, 12 * time.Second, "unknown"},
		{200 * time.Millisecond, 200 * time.Millisecond, "cancelled"}, // the node continues until minKeyedWait
		{200 * time.Millisecond, 3 * time.Second, "unknown"},
		{0, 100 * time.Millisecond, "unknown"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var got string
			n := prepare(t, &fakeService{do: func(ctx context.Context, _ *leasepb.Command) (*leasepb.Result, error) {
				select {
				case <-ctx.Done():
				case <-time.After(c.wait + 5*time.Second):
				}
				return nil, api.ErrOutcomeUnknown
			}}, func(c *Config) { c.CountResults = func(_ bool, result string, _ int) { got = result } })
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(c.leavesAfter, cancel)
			r := localRequest("POST", acquirePath, fmt.Sprintf(`{"wait":%q}`, c.wait)).WithContext(ctx)
			r.Header.Set(idempotencyHeader, "k")
			n.server.Handler().ServeHTTP(httptest.NewRecorder(), r)
			n.stop()
			if got != c.want {
				t.Errorf("leaving a wait of %v after %v counts as %q, want %q", c.wait, c.leavesAfter, got, c.want)
			}
		})
	}
}
