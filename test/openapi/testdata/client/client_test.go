// These tests drive real nodes through a generated client. TestClientFromGenerator adds the client and runs them.
package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/testenv"
)

func TestMain(m *testing.M) {
	testenv.UnsetLockdVariables()
	status := m.Run()
	if err := proc.RemoveBinary(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		status = 1
	}
	os.Exit(status)
}

// must returns a value, or panics, so that it can wrap a call with two results.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// decoded returns the typed body for the expected status, which is nil after any other status.
func decoded[T any](t *testing.T, typed *T, body []byte) *T {
	t.Helper()
	if typed == nil {
		t.Fatalf("unexpected response: %s", body)
	}
	return typed
}

func TestLocksAndErrors(t *testing.T) {
	const lock = "reports/März 1" // must be escaped in a path
	node := proc.StartCluster(t, proc.Options{NodeCount: 1}).Nodes[0]
	c, ctx := must(NewClientWithResponses(node.URL)), t.Context()

	leaseRequest := LeaseRequest{Namespace: new("jobs"), Ttl: new("10m"), Owner: new("worker")}
	created := must(c.CreateLeaseWithResponse(ctx, nil, leaseRequest))
	lease := decoded(t, created.JSON201, created.Body).Lease
	request, key := AcquireRequest{Lease: &lease}, &AcquireParams{IdempotencyKey: new("first")}
	acquired := must(c.AcquireWithResponse(ctx, "jobs", lock, key, request))
	grant := decoded(t, acquired.JSON200, acquired.Body)
	if grant.Lock != lock || grant.Owner != "worker" || grant.AcquiredAt.IsZero() {
		t.Errorf("grant: %+v", grant)
	}

	reused := must(c.AcquireWithResponse(ctx, "jobs", lock, key, AcquireRequest{}))
	if problem := decoded(t, reused.ApplicationproblemJSON422, reused.Body); problem.Code != "idempotency_mismatch" {
		t.Errorf("reused key: %s", reused.Body)
	}
	refused := must(c.AcquireWithResponse(ctx, "jobs", lock, nil, AcquireRequest{}))
	problem := decoded(t, refused.ApplicationproblemJSON409, refused.Body)
	if problem.Code != "lock_held" || problem.Holders == nil || (*problem.Holders)[0].Token != grant.Token {
		t.Errorf("refusal: %s", refused.Body)
	}
	invalid := must(c.AcquireWithResponse(ctx, "jobs", lock, nil, AcquireRequest{Ttl: new("25h")}))
	if field := decoded(t, invalid.ApplicationproblemJSON400, invalid.Body).Field; field == nil || *field != "ttl" {
		t.Errorf("invalid TTL: %s", invalid.Body)
	}

	forced := must(c.ForceReleaseWithResponse(ctx, "jobs", lock, nil, ForceReleaseRequest{Reason: "stuck"}))
	decoded(t, forced.JSON200, forced.Body)
	renewed := must(c.KeepaliveWithResponse(ctx, lease, ChangeTTLRequest{Ttl: new("20m")}))
	renewal := decoded(t, renewed.JSON200, renewed.Body)
	if renewal.Ttl != "1200s" || renewal.Lost == nil || (*renewal.Lost)[0].Token != grant.Token {
		t.Errorf("keepalive: %s", renewed.Body)
	}

	batch := must(c.KeepaliveBatchWithResponse(ctx, KeepaliveRequest{Leases: []string{lease, "unknown"}}))
	results := decoded(t, batch.JSON200, batch.Body).Results
	if len(results) != 2 || must(results[0].AsRenewal()).LostCount == nil ||
		must(results[1].AsRenewalsResults1()).Code != "lease_not_found" {
		t.Errorf("batch keepalive: %s", batch.Body)
	}
}

func TestBatch(t *testing.T) {
	node := proc.StartCluster(t, proc.Options{NodeCount: 1}).Nodes[0]
	c := must(NewClientWithResponses(node.URL))
	send := func(sequence int64, operations ...BatchOperation) []BatchResult {
		request := BatchRequest{Lane: new("0123456789abcdef"), Sequence: &sequence, Ttl: new("10m"), Operations: operations}
		response := must(c.BatchWithResponse(t.Context(), nil, request))
		return decoded(t, response.JSON200, response.Body).Results
	}
	acquire := BatchOperation{Op: "acquire", Namespace: "jobs", Lock: new("a")}
	results := send(1, acquire, acquire)
	grant, refusal := results[0], results[1]
	if grant.Lease == nil || refusal.Code == nil || *refusal.Code != "lock_held" {
		t.Fatalf("two acquires of one lock: %+v", results)
	}
	released := send(2, BatchOperation{Op: "release", Namespace: "jobs", Lock: new("a"), Lease: grant.Lease, Token: grant.Token})[0]
	if released.Code != nil || *released.Token != *grant.Token {
		t.Errorf("release: %+v", released)
	}
}

func TestLargeTokensAfterRestore(t *testing.T) {
	ctx := t.Context()
	old := proc.StartCluster(t, proc.Options{NodeCount: 1}).Nodes[0]
	backup := must(must(NewClientWithResponses(old.URL)).BackupWithResponse(ctx))
	if backup.StatusCode() != http.StatusOK {
		t.Fatalf("backup: %s", backup.Body)
	}
	old.Kill()
	archive, dir := filepath.Join(t.TempDir(), "lockd.zip"), filepath.Join(t.TempDir(), "restored")
	if err := os.WriteFile(archive, backup.Body, 0o600); err != nil {
		t.Fatal(err)
	}
	restore := exec.Command(proc.BuildBinary(t), "restore", "--from", archive, "--data-dir", dir, "--name", "n1",
		"--closed-for", "1s")
	if output, err := restore.CombinedOutput(); err != nil {
		t.Fatalf("restore: %v\n%s", err, output)
	}
	node := proc.StartCluster(t, proc.Options{NodeCount: 1, DataDir: func(int) string { return dir }}).Nodes[0]
	c := must(NewClientWithResponses(node.URL))

	var acquired *AcquireResponse
	proc.Eventually(t, proc.Patience, "the restored cluster grants locks", func() bool {
		acquired = must(c.AcquireWithResponse(ctx, "jobs", "nightly", nil, AcquireRequest{Ttl: new("10m")}))
		return acquired.ApplicationproblemJSON503 == nil
	})
	grant := decoded(t, acquired.JSON200, acquired.Body)
	var token int64 = grant.Token // does not compile with another type, not even with int
	if token <= 1<<47 {
		t.Fatalf("the token %d is too small for this test", token)
	}

	// The token must be exact in a header, a query, a list and a request body.
	if header := acquired.Headers200.LockdToken; header == nil || *header != token {
		t.Errorf("the header has another token than %d: %v", token, acquired.HTTPResponse.Header)
	}
	verified := must(c.VerifyByQueryWithResponse(ctx, "jobs", "nightly", &VerifyByQueryParams{Token: token}))
	if v := decoded(t, verified.JSON200, verified.Body); !v.Valid || !slices.Equal(v.CurrentTokens, []int64{token}) {
		t.Errorf("verify %d: %s", token, verified.Body)
	}
	release := func(token int64) *ReleaseResponse {
		return must(c.ReleaseWithResponse(ctx, "jobs", "nightly", nil, ReleaseRequest{Lease: grant.Lease, Token: &token}))
	}
	if r := release(token + 1); decoded(t, r.ApplicationproblemJSON409, r.Body).Code != "not_holder" {
		t.Errorf("release with the next token: %s", r.Body)
	}
	if r := release(token); !decoded(t, r.JSON200, r.Body).Released {
		t.Errorf("release: %s", r.Body)
	}
}

func bearer(token string) RequestEditorFn {
	return func(_ context.Context, r *http.Request) error {
		r.Header.Set("Authorization", "Bearer "+token)
		return nil
	}
}

// startSecured starts a node with --secure, and returns a client that trusts its CA, and the admin token.
func startSecured(t *testing.T) (c *ClientWithResponses, adminToken string) {
	node := proc.NewCluster(t, proc.Options{NodeCount: 1, NodeArgs: []string{"--secure"}}).Nodes[0]
	node.Args = node.Args[:slices.Index(node.Args, "--cluster")] // only a node that starts alone creates a CA
	node.Start()
	roots := x509.NewCertPool()
	proc.Eventually(t, proc.Patience, "the node has written its CA", func() bool {
		pem, err := os.ReadFile(filepath.Join(node.DataDir, "ca.pem"))
		return err == nil && roots.AppendCertsFromPEM(pem)
	})
	httpClient := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	c = must(NewClientWithResponses(strings.Replace(node.URL, "http:", "https:", 1), WithHTTPClient(httpClient)))
	proc.Eventually(t, proc.Patience, "the node is ready", func() bool {
		ready, err := c.ReadyWithResponse(t.Context())
		return err == nil && ready.JSON200 != nil
	})
	return c, strings.TrimSpace(string(must(os.ReadFile(filepath.Join(node.DataDir, "admin.token")))))
}

func TestSecuredNode(t *testing.T) {
	c, adminToken := startSecured(t)
	ctx := t.Context()

	anonymous := must(c.AcquireWithResponse(ctx, "jobs", "nightly", nil, AcquireRequest{}))
	if decoded(t, anonymous.ApplicationproblemJSON401, anonymous.Body).Code != "unauthenticated" {
		t.Errorf("without a token: %s", anonymous.Body)
	}
	request := TokenRequest{Name: "ci", Rules: []Rule{"lock:jobs"}}
	created := must(c.CreateTokenWithResponse(ctx, nil, request, bearer(adminToken)))
	asCI := bearer(decoded(t, created.JSON201, created.Body).Token)

	allowed := must(c.AcquireWithResponse(ctx, "jobs", "nightly", nil, AcquireRequest{}, asCI))
	decoded(t, allowed.JSON200, allowed.Body)
	forbidden := must(c.AcquireWithResponse(ctx, "billing", "run", nil, AcquireRequest{}, asCI))
	needs := decoded(t, forbidden.ApplicationproblemJSON403, forbidden.Body).Needs
	if needs == nil || *needs != "lock:billing/run" {
		t.Errorf("in another namespace: %s", forbidden.Body)
	}
}
