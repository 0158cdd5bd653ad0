package httpapi

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// ExecuteBatch records the command, and returns fakeBatchResults unless the test has given a function.
func (f *fakeService) ExecuteBatch(_ context.Context, cmd *leasepb.Command) ([]lease.BatchResult, error) {
	f.mu.Lock()
	f.commands = append(f.commands, cmd)
	f.mu.Unlock()
	if f.batch != nil {
		return f.batch(cmd.GetBatch())
	}
	if f.err != nil {
		return nil, f.err
	}
	return fakeBatchResults(cmd.GetBatch()), nil
}

// fakeBatchResults lets every operation succeed with token 42, unless the node has refused it. The namespace "other"
// is in group 2, and all others are in group 1.
func fakeBatchResults(batch *leasepb.Batch) []lease.BatchResult {
	results := make([]lease.BatchResult, len(batch.Operations))
	for i, op := range batch.Operations {
		r := &results[i]
		r.Group, r.Outcome = 1, &leasepb.BatchOutcome{Token: 42}
		if op.Namespace == "other" {
			r.Group = 2
		}
		switch {
		case op.NodeRefusal != leasepb.NodeRefusal_NODE_REFUSAL_NONE:
			r.Outcome = &leasepb.BatchOutcome{Code: leasepb.Code_REFUSED_BY_NODE, NodeRefusal: op.NodeRefusal}
			r.Err = lease.ErrRefused
		case !op.IsRelease:
			r.Outcome.Lease, r.Outcome.ExpiresInMs = fakeID[:], batch.NewLease.TtlMs
		}
	}
	return results
}

const (
	testLane  = `"lane":"0123456789abcdef","sequence":7,`
	acquireOp = `{"op":"acquire","namespace":"jobs","lock":"a"}`
)

var (
	releaseOp       = releaseOpWith(fakeLeaseSecret)
	forgedReleaseOp = releaseOpWith(fakeID.String() + "." + strings.Repeat("A", proofLength))
)

func releaseOpWith(secret string) string {
	return `{"op":"release","namespace":"jobs","lock":"b","lease":"` + secret + `"}`
}

func acquireOpIn(namespace string) string { return strings.Replace(acquireOp, "jobs", namespace, 1) }

// batchBody returns a request. members is empty, or ends with a comma.
func batchBody(members string, operations ...string) string {
	return `{` + members + `"operations":[` + strings.Join(operations, ",") + `]}`
}

func (a *answered) batchResults() []api.BatchResult {
	a.t.Helper()
	var response api.BatchResults
	if err := json.Unmarshal([]byte(a.wantStatus(http.StatusOK)), &response); err != nil {
		a.t.Fatalf("%s: %v", a.text, err)
	}
	return response.Results
}

// wantCodes checks the codes of a batch's results, separated by spaces. A success is "ok".
func (a *answered) wantCodes(want string) {
	a.t.Helper()
	var codes []string
	for _, r := range a.batchResults() {
		if r.Code == "" {
			r.Code = "ok"
		}
		codes = append(codes, string(r.Code))
	}
	if got := strings.Join(codes, " "); got != want {
		a.t.Errorf("got the codes %q, want %q: %s", got, want, a.text)
	}
}
