package httpapi

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"lockd/api"
	"lockd/internal/access"
	"lockd/internal/overload"
	"lockd/internal/testing/testissuer"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// The leases of a makersService, by the first of their random bytes.
const (
	ofJWT byte = iota + 1
	ofTokenWithSameName
	ofJWTWithoutGrant
	ofEndedLease
	ofSlowGroup
)

// makersService has leases of several makers.
type makersService struct {
	*fakeService
	reads        atomic.Int64
	haveAllEnded atomic.Bool
}

func (s *makersService) ReadHomeLease(ctx context.Context, id lease.ID) (*leasepb.LeaseView, error) {
	return s.ReadLease(ctx, id)
}

func (s *makersService) ReadLease(ctx context.Context, id lease.ID) (*leasepb.LeaseView, error) {
	s.reads.Add(1)
	if s.haveAllEnded.Load() {
		return nil, lease.ErrLeaseNotFound
	}
	view := fakeLease(id)
	view.MadeBy, view.MadeWithJwt = "ci:job", id[8] != ofTokenWithSameName
	switch id[8] {
	case ofJWTWithoutGrant:
		view.MadeBy = "ci:former"
	case ofEndedLease:
		return nil, lease.ErrLeaseNotFound
	case ofSlowGroup:
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return view, nil
}

type secretFixture struct {
	*node
	svc     *makersService
	issuer  *testissuer.Issuer
	expired []string // the header with an expired JWT
}

func newSecretFixture(t *testing.T) *secretFixture {
	f := &secretFixture{svc: &makersService{fakeService: new(fakeService)}, issuer: testissuer.New(t)}
	f.svc.policy = f.policy()
	f.node, f.expired = start(t, f.svc), bearer(f.issuer.JWT("job", -time.Hour))
	// The routes that a secret opens do not wait for the issuer's keys, and an expired JWT names its caller only once
	// the node has them. This request waits for them.
	f.ask("GET", "/v1/whoami", "", bearer(f.issuer.Sign(nil))...).wantStatus(http.StatusOK)
	return f
}

func (f *secretFixture) policy() *access.Policy {
	return &access.Policy{
		Issuers: []access.Issuer{
			{Name: "ci", URL: f.issuer.URL, Audience: testissuer.Audience, NameClaim: "sub", RenewBySecret: true},
		},
		Grants: []access.Grant{{Name: "ci:job", Rules: access.Rules{{Verb: access.Lock, Namespace: "jobs"}}}},
	}
}

func secretOf(kind byte, number int) string {
	id := lease.NewID("jobs", [12]byte{kind, byte(number), byte(number >> 8)})
	return newLeaseProofs(fakeLeaseKeys).leaseSecret(id)
}

// wantOnEveryRoute sends each request that renews or gives back. It wants success, or else 401 without any effect.
func (f *secretFixture) wantOnEveryRoute(isAllowed bool, secret string, headers []string) {
	f.t.Helper()
	withLease, lock := `{"lease":"`+secret+`"`, `[{"namespace":"jobs","lock":"a"}]`
	f.svc.do = func(_ context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
		if cmd.GetAcquire() != nil {
			return nil, lease.ErrWithdrawn
		}
		return fakeResult(cmd), nil
	}
	before := f.svc.changesSeen()
	for _, r := range [][3]string{
		{"POST", "/v1/leases/" + secret + "/keepalive", ""},
		{"POST", "/v1/leases/keepalive", `{"leases":["` + secret + `"]}`},
		{"DELETE", "/v1/leases/" + secret, ""},
		{"POST", "/v1/leases/revoke", withLease + "}"},
		{"POST", "/v1/namespaces/jobs/locks/a/keepalive", withLease + "}"},
		{"POST", multiKeepalive, withLease + "}"},
		{"POST", multiKeepalive, withLease + `,"locks":` + lock + "}"},
		{"POST", "/v1/namespaces/jobs/locks/a/release", withLease + `,"token":1,"lease_id":"` + secret[:32] + `"}`},
		{"POST", "/v1/namespaces/jobs/locks/a/release", withLease + "}"},
		{"POST", "/v1/multilock/release", withLease + "}"},
		{"POST", "/v1/batch", `{"operations":[` + releaseOpWith(secret) + `]}`},
		{"POST", "/v1/namespaces/jobs/locks/a/acquire?cancel=true", withLease + "}"},
		{"POST", "/v1/multilock/acquire?cancel=true", withLease + `,"locks":` + lock + "}"},
	} {
		a := f.ask(r[0], r[1], r[2], append([]string{idempotencyHeader, "k"}, headers...)...)
		isServed := a.status/100 == 2 && !strings.Contains(a.text, `"code"`)
		if isServed != isAllowed || !isAllowed && a.status != http.StatusUnauthorized {
			f.t.Errorf("%s %s, allowed %t: %d %s", r[0], r[1], isAllowed, a.status, a.text)
		}
		if strings.Contains(a.text, "nightly") {
			f.t.Errorf("%s %s reveals a lock: %s", r[0], r[1], a.text)
		}
	}
	if !isAllowed && f.svc.changesSeen() != before {
		f.t.Errorf("a refused request was forwarded")
	}
}

func TestR42SecretSufficesOnEveryRoute(t *testing.T) {
	f := newSecretFixture(t)
	f.ask("POST", acquirePath, "", bearer(f.issuer.Sign(nil))...).wantStatus(http.StatusOK)
	if made := f.svc.last().GetAcquire().OneShot; !made.MadeWithJwt || made.MadeBy != "ci:job" {
		t.Errorf("the lease is %v", made)
	}
	f.issuer.Override(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	f.issuer.Rotate()
	for _, headers := range [][]string{f.expired, nil, bearer("null"), bearer(f.issuer.Sign(nil))} {
		f.wantOnEveryRoute(true, secretOf(ofJWT, 0), headers)
	}
	if reads := f.svc.reads.Load(); reads != 1 {
		t.Errorf("the lease was read %d times", reads)
	}
}

func TestR42SecretGivesNothingElse(t *testing.T) {
	f := newSecretFixture(t)
	secret := secretOf(ofJWT, 0)
	revoked, _ := tokenFor(1, "ci:job", "lock")
	f.wantOnEveryRoute(false, secret, bearer(revoked))
	f.wantOnEveryRoute(false, secret[:leaseIDLength+1]+strings.Repeat("A", proofLength), f.expired)
	if f.svc.reads.Load() != 0 {
		t.Error("a lease was read before its secret was verified")
	}
	f.wantOnEveryRoute(false, secretOf(ofTokenWithSameName, 0), nil)
	f.wantOnEveryRoute(false, secretOf(ofJWTWithoutGrant, 0), f.expired)

	withLease, keepalive := `{"lease":"`+secret+`"}`, "/v1/leases/"+secret+"/keepalive"
	for _, r := range [][3]string{
		{"POST", acquirePath, withLease},
		{"POST", acquirePath + "?cancel=true", "{}"},
		{"GET", "/v1/leases/" + secret, ""},
		{"POST", "/v1/leases/" + secret + "/force-release", `{"reason":"x"}`},
		{"POST", "/v1/batch", `{"operations":[` + acquireOp + `]}`},
		{"POST", "/v1/batch", `{"operations":`},
		{"POST", keepalive, `{"ttl":"1501ms"}`},
		{"POST", multiKeepalive, `{"lease":"` + secret + `","ttl":"1501ms"}`},
	} {
		f.ask(r[0], r[1], r[2], f.expired...).wantStatus(http.StatusUnauthorized)
	}
	f.ask("POST", "/v1/namespaces/other/locks/a/acquire?cancel=true", withLease).wantStatus(http.StatusForbidden)
	if f.svc.changesSeen() != 0 || f.svc.changedTTL != 0 {
		t.Error("a refused request had an effect")
	}
	f.ask("POST", keepalive, `{"ttl":"1500ms"}`).wantStatus(http.StatusOK)

	for _, change := range []func(*access.Policy){
		func(p *access.Policy) { p.Grants = nil },
		func(p *access.Policy) { p.Grants[0].Rules = access.Rules{{Verb: access.Read, Namespace: "status"}} },
		func(p *access.Policy) { p.Issuers[0].Name = "other" }, // the grant is then for a certificate
		func(p *access.Policy) { p.Issuers[0].RenewBySecret = false },
	} {
		p := f.policy()
		change(p)
		f.svc.setPolicy(p)
		f.wantOnEveryRoute(false, secret, f.expired)
	}
}

// wantCodes checks the code of each result of a list, which is "" for a success.
func wantCodes(t *testing.T, a *answered, want ...string) {
	t.Helper()
	a.wantStatus(http.StatusOK)
	var got []string
	for _, result := range a.object()["results"].([]any) {
		code, _ := result.(map[string]any)["code"].(string)
		got = append(got, code)
	}
	if !slices.Equal(got, want) {
		t.Errorf("the codes are %q, want %q", got, want)
	}
}

func keepaliveOf(secrets ...string) string {
	return `{"leases":["` + strings.Join(secrets, `","`) + `"]}`
}

func TestR42EachLeaseIsJudgedByItself(t *testing.T) {
	f := newSecretFixture(t)
	secrets := []string{secretOf(ofTokenWithSameName, 0), secretOf(ofJWT, 0), "wrong", secretOf(ofEndedLease, 0)}
	want := []string{"unauthenticated", "", "unauthenticated", "lease_not_found"}
	ops := acquireOp
	for _, secret := range secrets {
		ops += "," + releaseOpWith(secret)
	}
	wantCodes(t, f.ask("POST", "/v1/batch", `{"operations":[`+ops+`]}`), append([]string{"unavailable"}, want...)...)
	if sent := f.svc.last().GetBatch().Operations; len(sent) != 1 || sent[0].Position != 2 {
		t.Errorf("the groups got %v", sent)
	}
	wantCodes(t, f.untilAvailable(keepaliveOf(secrets...)), want...)

	secrets = nil
	for i := range api.MaxKeepaliveLeases {
		secrets = append(secrets, secretOf(ofJWT, i))
	}
	wantCodes(t, f.untilAvailable(keepaliveOf(secrets...)), make([]string, len(secrets))...)
}

func TestBatchWithoutCredentialsHasTheUsualLimit(t *testing.T) {
	f := newSecretFixture(t)
	secret := secretOf(ofJWT, 0)
	padded := func(body string, size int) string { return body + strings.Repeat(" ", size-len(body)) }
	batch := `{"operations":[` + releaseOpWith(secret) + `]}`
	wantCodes(t, f.ask("POST", "/v1/batch", padded(batch, 2*maxBodyBytes), bearer(f.issuer.Sign(nil))...), "")
	for _, headers := range [][]string{nil, f.expired} {
		wantCodes(t, f.ask("POST", "/v1/batch", padded(batch, maxBodyBytes), headers...), "")
		f.ask("POST", "/v1/batch", padded(batch, maxBodyBytes+1), headers...).wantStatus(http.StatusUnauthorized)
	}

	// A holder's other requests keep their limits.
	secrets := slices.Repeat([]string{secret}, api.MaxKeepaliveLeases)
	renewal := padded(keepaliveOf(secrets...), maxLongBodyBytes)
	wantCodes(t, f.ask("POST", "/v1/leases/keepalive", renewal, f.expired...), make([]string, len(secrets))...)
	release := padded(`{"lease":"`+secret+`"}`, maxLongBodyBytes)
	f.ask("POST", "/v1/multilock/release", release, f.expired...).wantStatus(http.StatusOK)
}

// untilAvailable retries a keepalive while the lookup of a lease is late, as a client does.
func (f *secretFixture) untilAvailable(body string) *answered {
	for {
		if a := f.ask("POST", "/v1/leases/keepalive", body); !strings.Contains(a.text, "unavailable") {
			return a
		}
	}
}

func TestR42SlowGroupDelaysNoOther(t *testing.T) {
	f := newSecretFixture(t)
	body := keepaliveOf(secretOf(ofSlowGroup, 0), secretOf(ofJWT, 0))
	for range 2 {
		wantCodes(t, f.ask("POST", "/v1/leases/keepalive", body), "unavailable", "")
	}
	if reads := f.svc.reads.Load(); reads > 2 {
		t.Errorf("%d reads: the first request has waited for the end of the slow lookup", reads)
	}
}

// The JWT expires between a release and its retry, and the release may have ended the lease.
func TestR42RetryKeepsItsKey(t *testing.T) {
	f := newSecretFixture(t)
	for kind, retry := range map[byte][]string{ofJWT: nil, ofEndedLease: f.expired} {
		secret := secretOf(kind, 0)
		var sent []string
		for _, headers := range [][]string{bearer(f.issuer.Sign(nil)), retry} {
			keyed := append([]string{idempotencyHeader, "k"}, headers...)
			f.ask("DELETE", "/v1/leases/"+secret, "", keyed...).wantStatus(http.StatusOK)
			key := f.svc.last().Key.CanonicalHash
			wantCodes(t, f.ask("POST", "/v1/batch", `{"operations":[`+releaseOpWith(secret)+`]}`, keyed...), "")
			sent = append(sent, fmt.Sprint(key, f.svc.last().GetBatch().Lane))
		}
		if sent[0] != sent[1] {
			t.Errorf("lease %d: the keys and lanes are %v", kind, sent)
		}
	}
}

// The retry of a release has a valid JWT whose key the node lacks. lease_not_found would make its client report a loss.
func TestR42RetryAwaitsTheKeyOfItsJWT(t *testing.T) {
	t.Parallel() // the node waits for the issuer
	f := newSecretFixture(t)
	f.issuer.GoDown()
	f.issuer.Rotate()
	secret := secretOf(ofEndedLease, 0)
	keyed := append([]string{idempotencyHeader, "k"}, bearer(f.issuer.Sign(nil))...)
	batch := `{"operations":[` + releaseOpWith(secret) + "," + releaseOpWith(secretOf(ofJWT, 0)) + `]}`
	wantCodes(t, f.ask("POST", "/v1/batch", batch, keyed...), "unavailable", "")
	f.ask("POST", "/v1/leases/"+secret+"/keepalive", "", keyed[2:]...).wantStatus(http.StatusNotFound)
	f.ask("DELETE", "/v1/leases/"+secret, "", keyed...).wantStatus(http.StatusServiceUnavailable)
}

// The node still knows the maker of the first lease, and the expired JWT names that of the second.
func TestR42WithdrawalOfANewKeyNeedsALivingLease(t *testing.T) {
	f := newSecretFixture(t)
	var isKeyKnown atomic.Bool
	var executed atomic.Int64
	f.svc.do = func(ctx context.Context, _ *leasepb.Command) (*leasepb.Result, error) {
		if refusal := overload.NewWorkRefusal(ctx); refusal != nil && !isKeyKnown.Load() {
			return nil, refusal
		}
		executed.Add(1)
		return nil, lease.ErrWithdrawn
	}
	withdraw := func(kind byte) *answered {
		body := `{"lease":"` + secretOf(kind, 0) + `"}`
		return f.ask("POST", acquirePath+"?cancel=true", body, append([]string{idempotencyHeader, "k"}, f.expired...)...)
	}
	withdraw(ofJWT).wantStatus(http.StatusNoContent)
	f.svc.haveAllEnded.Store(true)
	for _, kind := range []byte{ofJWT, ofEndedLease} {
		isKeyKnown.Store(false)
		withdraw(kind).wantProblem(http.StatusNotFound, "lease_not_found")
		isKeyKnown.Store(true)
		withdraw(kind).wantStatus(http.StatusNoContent)
	}
	if n := executed.Load(); n != 3 {
		t.Errorf("%d withdrawals were executed, want 3", n)
	}
}

// A job whose grant is removed may keep other rules, under its own name or as anyone.
func TestR42RenewalsNeedALockRule(t *testing.T) {
	f := newSecretFixture(t)
	secret, reading := secretOf(ofJWT, 0), access.Rules{{Verb: access.Read, Namespace: "status"}}
	want := func(status int, headers []string) {
		t.Helper()
		f.ask("POST", "/v1/leases/"+secret+"/keepalive", "", headers...).wantStatus(status)
		f.ask("POST", "/v1/leases/keepalive", keepaliveOf(secret), headers...).wantStatus(status)
	}
	text, token := tokenFor(1, "sidecar", "metrics")
	p := f.policy()
	p.Tokens, p.Grants = []access.Token{token}, append(p.Grants, access.Grant{Name: access.Anyone, Rules: reading})
	f.svc.setPolicy(p)
	want(http.StatusOK, nil)
	want(http.StatusOK, bearer(f.issuer.Sign(nil)))

	removed := *p
	removed.Grants = []access.Grant{{Name: "ci:*", Rules: reading}, p.Grants[1]}
	f.svc.setPolicy(&removed)
	want(http.StatusUnauthorized, nil)
	want(http.StatusUnauthorized, f.expired)
	want(http.StatusForbidden, bearer(f.issuer.Sign(nil)))
	want(http.StatusOK, bearer(text))
}

func TestR42SecretDoesNotReplaceACertificate(t *testing.T) {
	f := newSecretFixture(t)
	p := f.policy()
	p.Open = true
	f.svc.setPolicy(p)
	f.node = start(t, f.svc, func(c *Config) { c.HasClientCA = true })
	f.wantOnEveryRoute(false, secretOf(ofJWT, 0), f.expired)

	wantAdvice := func(needsCertificate bool) {
		t.Helper()
		problem := f.ask("GET", "/v1/whoami", "").wantProblem(http.StatusUnauthorized, "unauthenticated")
		asksForToken := strings.Contains(f.ask("GET", "/ui/locks", "").text, "token-form")
		if (problem["needs_certificate"] == true) != needsCertificate || asksForToken == needsCertificate {
			t.Errorf("needs a certificate: %t, but the page asks for a token: %t, after %v",
				needsCertificate, asksForToken, problem)
		}
	}
	wantAdvice(true)
	f.svc.setPolicy(f.policy())
	wantAdvice(false)
}

// homeOnlyService has leases with locks in a group that is down.
type homeOnlyService struct{ *makersService }

func (homeOnlyService) ReadLease(context.Context, lease.ID) (*leasepb.LeaseView, error) {
	return nil, &api.UnavailableError{Reason: "no leader"}
}

func TestR42RenewalNeedsOnlyTheHomeGroup(t *testing.T) {
	f := newSecretFixture(t)
	n := start(t, homeOnlyService{f.svc})
	n.ask("POST", "/v1/leases/"+secretOf(ofJWT, 0)+"/keepalive", "", f.expired...).wantStatus(http.StatusOK)
}
