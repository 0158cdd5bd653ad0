package httpapi

import (
	"net/http"
	"testing"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

func TestWithdrawalHasTheKeyOfItsAcquire(t *testing.T) {
	const inQuery = "/v1/namespaces/jobs/locks/-/acquire?lock=nightly&cancel=true"
	withLease := `{"wait":"9s","lease":"` + fakeLeaseSecret + `"}`
	for name, c := range map[string]struct{ acquire, withdrawal, body string }{
		"one-shot":          {acquirePath, acquirePath + "?cancel=true", `{"wait":"9s","ttl":"1m","owner":"ann"}`},
		"own lease":         {acquirePath, acquirePath + "?cancel=true", withLease},
		"name in the query": {acquirePath, inQuery, `{"wait":"9s","mode":"permit","limit":2,"resize":true}`},
		"multi-lock": {multiAcquire, multiAcquire + "?cancel=true",
			`{"wait":"9s","locks":[{"namespace":"jobs","lock":"a"},{"namespace":"data","lock":"b"}]}`},
	} {
		t.Run(name, func(t *testing.T) {
			svc := &fakeService{policy: adminPolicy()}
			svc.fail(lease.ErrWithdrawn)
			n := start(t, svc)
			n.ask("POST", c.acquire, c.body, idempotencyHeader, "k").wantProblem(http.StatusConflict, "withdrawn")
			n.ask("POST", c.withdrawal, c.body, idempotencyHeader, "k").wantStatus(http.StatusNoContent)

			want, got := svc.commands[0], svc.commands[1]
			lease.MakeWithdrawal(want.GetAcquire())
			want.AtUnixMs = got.AtUnixMs
			if !proto.Equal(got, want) || got.GetAcquire().WaitMs != 0 || got.GetAcquire().Withdrawal.WaitMs != 9000 {
				t.Errorf("the withdrawal is\n%v, want\n%v", got, want)
			}
		})
	}
}

func TestRefusedWithdrawalsExecuteNothing(t *testing.T) {
	svc := new(fakeService)
	n := start(t, svc)
	n.ask("POST", acquirePath+"?cancel=true", "").wantInvalid(idempotencyHeader)
	for _, query := range []string{"?cancel", "?cancel=false", "?cancel=1", "?cancel=true&cancel=true"} {
		n.ask("POST", acquirePath+query, "", idempotencyHeader, "k").wantInvalid("cancel")
	}
	wrongSecret := `{"lease":"` + fakeID.String() + `.AAAAAAAAAAAAAAAAAAAAAA"}`
	n.ask("POST", acquirePath+"?cancel=true", wrongSecret, idempotencyHeader, "k").
		wantProblem(http.StatusNotFound, "lease_not_found")

	text, token := tokenFor(1, "ci", "lock:data")
	svc.setPolicy(policyOf(token))
	n = start(t, svc)
	const locks = `{"locks":[{"namespace":"data","lock":"a"},{"namespace":"jobs","lock":"b"}]}`
	for path, body := range map[string]string{acquirePath: "", multiAcquire: locks} {
		n.ask("POST", path+"?cancel=true", body, append(bearer(text), idempotencyHeader, "k")...).
			wantProblem(http.StatusForbidden, "forbidden")
	}
	if len(svc.commands) > 0 {
		t.Errorf("executed %v", svc.commands)
	}
}

// Only 204 lets a client stop retrying, so no other outcome may look like it, or like a refused acquire.
func TestOutcomesOfAWithdrawal(t *testing.T) {
	svc := new(fakeService)
	n := start(t, svc)
	for err, status := range map[error]int{
		nil:                          http.StatusInternalServerError,
		lease.ErrLeaseNotFound:       http.StatusNoContent,
		lease.ErrIdempotencyMismatch: http.StatusUnprocessableEntity,
		heldError():                  http.StatusServiceUnavailable,
		api.ErrOutcomeUnknown:        http.StatusGatewayTimeout,
	} {
		svc.fail(err)
		n.ask("POST", acquirePath+"?cancel=true", "", idempotencyHeader, "k").wantStatus(status)
	}
}

func TestCancelledWaitSaysSo(t *testing.T) {
	svc := new(fakeService)
	n := start(t, svc)
	for isCancelled, want := range map[bool]any{true: true, false: nil} {
		refusal := &leasepb.Result{Code: leasepb.Code_LOCK_HELD, Detail: "why", WaitCancelled: isCancelled}
		svc.fail(lease.ResultError(refusal))
		if p := n.ask("POST", acquirePath, "").wantProblem(http.StatusConflict, "lock_held"); p["cancelled"] != want {
			t.Errorf("cancelled is %v, want %v", p["cancelled"], want)
		}
	}
}
