package httpapi

import (
	"errors"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/internal/access"
	"lockd/lease"
	"lockd/lease/leasepb"
)

func TestBatchBecomesOneCommand(t *testing.T) {
	svc := new(fakeService)
	n := prepare(t, svc)
	n.call("POST", batchPath, batchBody(`"ttl":"5s","owner":"me","metadata":{"k":"v"},`,
		`{"op":"acquire","namespace":"jobs","lock":"\u00e4/\"","mode":"permit","permits":2,"limit":3,"token":null}`,
		`{"op":"acquire"}`,
		`{"lock_delay":"2s","token":9,"lease":"`+fakeLeaseSecret+`","lock":"b","namespace":"other","\u006fp":"release"}`,
	)).wantJSON(200, `{"results":[{"group":1,"lease":"`+fakeLeaseSecret+`","token":42,"expires_in_ms":5000},`+
		`{"code":"invalid_request","detail":"operations[1].namespace is needed"},{"group":2,"token":42}]}`)
	want := &leasepb.Batch{
		NewLease: &leasepb.NewLease{Owner: "me", TtlMs: 5000, Metadata: []*leasepb.MetadataPair{{Key: "k", Value: "v"}}},
		Operations: []*leasepb.BatchOperation{
			{Namespace: "jobs", Lock: `ä/"`, Mode: leasepb.Mode_MODE_PERMIT, Permits: 2, Limit: 3},
			{
				Position: 2, IsRelease: true, Namespace: "other", Lock: "b", Lease: fakeID[:], Token: 9, LockDelayMs: 2000,
				EndsHold: true,
			},
		},
	}
	if got := svc.last(); len(svc.sent()) != 1 || got.AtUnixMs == 0 || !proto.Equal(got.GetBatch(), want) {
		t.Errorf("got %v, want %v", svc.sent(), want)
	}
}

// answerBatchWith returns a service that gives these results to the operations of any batch.
func answerBatchWith(results ...lease.BatchResult) *fakeService {
	return &fakeService{batch: func(*leasepb.Batch) ([]lease.BatchResult, error) { return results, nil }}
}

func TestBatchResultsHaveTheCodesOfTheOtherRoutes(t *testing.T) {
	var results []lease.BatchResult
	for _, err := range []error{
		heldError(), lease.ErrNotHolder, lease.ErrNotBatchable, lease.ErrStaleSequence, lease.ErrIdempotencyMismatch,
		lease.ErrGroupFull, &api.UnavailableError{}, api.ErrOutcomeUnknown, errors.New("a private fault"),
	} {
		results = append(results, lease.BatchResult{Group: 1, Err: err})
	}
	n := prepare(t, answerBatchWith(results...))
	a := n.call("POST", batchPath, batchBody(testLane, slices.Repeat([]string{acquireOp}, len(results))...))
	a.wantCodes("lock_held not_holder not_batchable stale_sequence idempotency_mismatch quota_exceeded unavailable " +
		"outcome_unknown internal")
	logs := n.logs.String()
	if strings.Contains(a.text, "private") || !strings.Contains(logs, "private") || strings.Contains(logs, "0123456789") {
		t.Errorf("only the log must have the fault, and without the lane:\n%s\n%s", a.text, logs)
	}
}

func TestBatchIsAuthorizedPerOperation(t *testing.T) {
	locker, lockerToken := tokenFor(1, "ci", "lock:jobs/a")
	reader, readerToken := tokenFor(2, "viewer", "read")
	svc := &fakeService{policy: policyOf(lockerToken, readerToken)}
	n := prepare(t, svc)
	body := batchBody(testLane, acquireOp, acquireOpIn("other"), releaseOp, forgedReleaseOp)
	a := n.call("POST", batchPath, body, bearer(locker)...)
	a.wantCodes("ok forbidden ok lease_not_found")
	if detail := a.batchResults()[1].Detail; !strings.Contains(detail, "lock:other/a") {
		t.Errorf("the detail does not name the rule: %s", detail)
	}
	if forged := svc.last().GetBatch().Operations[3]; forged.Lease != nil {
		t.Errorf("a lease without its proof is in the entry: %v", forged)
	}
	n.call("POST", batchPath, body, bearer(reader)...).wantCodes("forbidden forbidden ok lease_not_found")

	n.call("POST", batchPath, batchBody(testLane, acquireOp, forgedReleaseOp), bearer(reader)...).
		wantProblem(http.StatusForbidden, "forbidden")
	if len(svc.sent()) != 2 {
		t.Errorf("a caller who can do nothing has written to the log: %v", svc.last())
	}
}

func TestRecordedOutcomesWinOverThisNode(t *testing.T) {
	refusal := func(r leasepb.NodeRefusal) lease.BatchResult {
		return lease.BatchResult{Group: 1, Outcome: &leasepb.BatchOutcome{NodeRefusal: r}, Err: lease.ErrRefused}
	}
	token, known := tokenFor(1, "ci", "lock:jobs")
	svc := answerBatchWith(
		refusal(leasepb.NodeRefusal_NODE_REFUSAL_FORBIDDEN), refusal(leasepb.NodeRefusal_NODE_REFUSAL_RATE),
		lease.BatchResult{Group: 2, Outcome: &leasepb.BatchOutcome{Lease: fakeID[:], Token: 3, Repeated: true}},
		lease.BatchResult{Group: 1, Err: api.ErrOutcomeUnknown},
	)
	svc.policy = policyOf(known)
	body := batchBody(testLane, acquireOp, acquireOp, acquireOp, forgedReleaseOp)
	a := prepare(t, svc).call("POST", batchPath, body, bearer(token)...)
	a.wantCodes("forbidden quota_exceeded ok outcome_unknown")
	repeated := api.BatchResult{Group: 2, Lease: fakeLeaseSecret, Token: 3, Repeated: true}
	if got := a.batchResults()[2]; !reflect.DeepEqual(got, repeated) {
		t.Errorf("the replayed grant is %+v", got)
	}
}

func TestReplayedLockHeldSaysThatItIsOld(t *testing.T) {
	outcome := &leasepb.BatchOutcome{Code: leasepb.Code_LOCK_HELD, Repeated: true}
	svc := answerBatchWith(lease.BatchResult{Group: 1, Outcome: outcome, Err: &lease.LockHeldError{}})
	a := prepare(t, svc).call("POST", batchPath, batchBody(testLane, acquireOp))
	if a.wantCodes("lock_held"); !strings.Contains(a.text, "try again in a new batch") {
		t.Errorf("got %s", a.text)
	}
}

func TestSecretOfANewerKeyIsNotRefusedForGood(t *testing.T) {
	svc := &fakeService{leaseKeys: func() (*access.LeaseKeys, error) { return keysUpTo(1), nil }}
	newer := releaseOpWith(newLeaseProofs(keysUpTo(2)).leaseSecret(fakeID))
	prepare(t, svc).call("POST", batchPath, batchBody(testLane, newer, acquireOp)).wantCodes("unavailable ok")
	if sent := svc.last().GetBatch().Operations; len(sent) != 1 || sent[0].Position != 1 {
		t.Errorf("sent %v", sent)
	}
}

func TestBatchCountsEachAcquireAgainstTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refusals := 0
		cfg := Config{}
		cfg.Quotas.RequestsPerSecond, cfg.CountRefusal = 2, func(api.Quota) { refusals++ }
		n := &node{t: t, server: New(cfg, new(fakeService))}
		defer n.server.Drain()
		send := func(operations ...string) *answered { return n.call("POST", batchPath, batchBody("", operations...)) }

		send(releaseOp, acquireOp, `{}`, acquireOp, acquireOp).wantCodes("ok ok invalid_request ok quota_exceeded")
		send(acquireOp, releaseOp).wantCodes("quota_exceeded ok")
		send(releaseOp).wantCodes("ok")
		p := send(acquireOp, forgedReleaseOp).wantProblem(http.StatusTooManyRequests, "quota_exceeded")
		if p["quota"] != "caller_rate" || p["retry_after_ms"] != 500.0 || refusals != 4 {
			t.Errorf("got %v after %d refusals", p, refusals)
		}
		time.Sleep(500 * time.Millisecond)
		send(acquireOp, acquireOp).wantCodes("ok quota_exceeded")
	})
}

// hintingService says that the node with a namespace's name leads its group.
type hintingService struct{ *fakeService }

func (hintingService) LeaderElsewhere(namespace string) string { return "http://" + namespace }

func TestBatchInOneGroupNamesItsLeader(t *testing.T) {
	n := prepare(t, hintingService{new(fakeService)})
	for body, want := range map[string]string{
		batchBody("", `{}`, acquireOpIn("files"), releaseOp):      "http://jobs",
		batchBody("", acquireOp, acquireOpIn("other"), releaseOp): "",
		batchBody("", `{}`): "",
	} {
		if got := n.call("POST", batchPath, body).header.Get("Lockd-Leader"); got != want {
			t.Errorf("%s: got %q, want %q", body, got, want)
		}
	}
}

func TestLockHeldInABatchAdvisesNoLongerWait(t *testing.T) {
	outcome := &leasepb.BatchOutcome{Code: leasepb.Code_LOCK_HELD}
	svc := answerBatchWith(lease.BatchResult{Group: 1, Outcome: outcome, Err: heldError()})
	a := prepare(t, svc).call("POST", batchPath, batchBody("", acquireOp))
	if a.wantCodes("lock_held"); !strings.Contains(a.text, "lock-delay; try a new batch") {
		t.Errorf("got %s", a.text)
	}
}

func TestReleaseWithAnIDSaysThatTheSecretIsMissing(t *testing.T) {
	n := prepare(t, new(fakeService))
	batch := n.call("POST", batchPath, batchBody("", releaseOpWith(fakeID.String())))
	batch.wantCodes("lease_not_found")
	single := n.call("POST", "/v1/namespaces/jobs/locks/a/release", `{"lease":"`+fakeID.String()+`"}`)
	single.wantProblem(http.StatusNotFound, "lease_not_found")
	for _, a := range []*answered{batch, single} {
		if !strings.Contains(a.text, "its secret is missing") {
			t.Errorf("got %s", a.text)
		}
	}
}

func TestFailedOperationsAreCounted(t *testing.T) {
	token, known := tokenFor(1, "ci", "lock:jobs")
	var got []string
	n := prepare(t, &fakeService{policy: policyOf(known)}, func(c *Config) {
		c.Quotas.RequestsPerSecond = 3
		c.CountBatchFailure = func(op, code string) { got = append(got, op+":"+code) }
	})
	body := batchBody("", acquireOp, acquireOpIn("other"), forgedReleaseOp, acquireOp, releaseOp, `{}`)
	n.call("POST", batchPath, body, bearer(token)...).wantStatus(http.StatusOK)
	want := []string{"acquire:forbidden", "release:lease_not_found", "acquire:quota_exceeded", ":invalid_request"}
	if !slices.Equal(got, want) {
		t.Errorf("counted %q, want %q", got, want)
	}
}
