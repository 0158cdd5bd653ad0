package httpapi

import (
	"bytes"
	"net/http/httptest"
	"testing"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

func TestUndeliveredGrantsOfABatchAreReleased(t *testing.T) {
	send := func(svc *fakeService, members, key string) []*leasepb.Command {
		r := localRequest("POST", batchPath, batchBody(members, releaseOp, acquireOp, `{}`, acquireOpIn("other")))
		if key != "" {
			r.Header.Set(idempotencyHeader, key)
		}
		prepare(t, svc).server.Handler().ServeHTTP(&brokenWriter{*httptest.NewRecorder()}, r)
		return svc.sent()
	}
	withLane, withKey := send(new(fakeService), testLane, ""), send(new(fakeService), "", "k")
	if len(withLane)+len(withKey) != 2 {
		t.Errorf("grants that a retry can fetch were released: %v, %v", withLane, withKey)
	}

	sent := send(new(fakeService), "", "")
	if len(sent) != 2 || len(sent[1].GetBatch().Operations) != 2 {
		t.Fatalf("commands %v", sent)
	}
	for i, namespace := range []string{"jobs", "other"} {
		op := sent[1].GetBatch().Operations[i]
		isOfGrant := op.Token == 42 && bytes.Equal(op.Lease, fakeID[:])
		if !op.IsRelease || op.Namespace != namespace || op.Lock != "a" || !isOfGrant {
			t.Errorf("the grant in %s is taken back with %v", namespace, op)
		}
	}

	oneGroupDown := &fakeService{batch: func(b *leasepb.Batch) ([]lease.BatchResult, error) {
		results := fakeBatchResults(b)
		if len(results) == 2 {
			results[1] = lease.BatchResult{Group: 2, Err: api.ErrOutcomeUnknown}
		}
		return results, nil
	}}
	if sent := send(oneGroupDown, "", ""); len(sent) != 3 || !bytes.Equal(sent[2].GetEndLease().GetLease(), fakeID[:]) {
		t.Errorf("the release in doubt is not retried: %v", sent)
	}
}

func TestRevocationDuringABatchWithholdsItsGrants(t *testing.T) {
	for _, tt := range []struct {
		members, codes string
		commands       int
	}{
		{"", "unauthenticated ok", 2},
		{testLane, "outcome_unknown ok", 1},
	} {
		token, known := tokenFor(1, "ci", "lock")
		svc := &fakeService{policy: policyOf(known)}
		svc.batch = func(b *leasepb.Batch) ([]lease.BatchResult, error) {
			svc.setPolicy(policyOf())
			return fakeBatchResults(b), nil
		}
		a := prepare(t, svc).call("POST", batchPath, batchBody(tt.members, acquireOp, releaseOp), bearer(token)...)
		a.wantCodes(tt.codes)
		if grant := a.batchResults()[0]; grant.Lease != "" || len(svc.sent()) != tt.commands {
			t.Errorf("got %+v after the commands %v", grant, svc.sent())
		}
	}
}

func TestRetryAfterTheRemovalOfARuleGetsNoSecret(t *testing.T) {
	replayed := lease.BatchResult{Group: 1, Outcome: &leasepb.BatchOutcome{Lease: fakeID[:], Token: 3, Repeated: true}}
	token, known := tokenFor(1, "ci", "lock:jobs")
	svc := answerBatchWith(replayed, replayed)
	svc.policy = policyOf(known)
	a := prepare(t, svc).call("POST", batchPath, batchBody(testLane, acquireOpIn("other"), acquireOp), bearer(token)...)
	a.wantCodes("outcome_unknown ok")
	if withheld := a.batchResults()[0]; withheld.Lease != "" || withheld.Token != 0 {
		t.Errorf("a caller without the rule got %+v", withheld)
	}
}
