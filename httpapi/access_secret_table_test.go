package httpapi

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/httpapi/internal/leasemakers"
	"lockd/internal/access"
	"lockd/lease"
)

func TestR42SecretTable(t *testing.T) {
	f := newSecretFixture(t)
	// An expired JWT names its caller only once the node has the issuer's keys, for which this request waits.
	f.ask("GET", "/v1/whoami", "", bearer(f.issuer.Sign(nil))...).wantStatus(http.StatusOK)

	errNoLeader := errors.New("no leader")
	secrets := map[string]string{"wrong": "wrong", "newerKey": secretOf(0, 0)[:leaseSecretLength] + "999"}
	lookups := make(map[lease.ID]leasemakers.Result)
	for name, found := range map[string]leasemakers.Result{
		"ofA": {Name: "ci:a"}, "ofB": {Name: "ci:b"}, "ofReader": {Name: "ci:reader"}, "ofToken": {},
		"ended": {Err: lease.ErrLeaseNotFound}, "unreadable": {Err: errNoLeader},
	} {
		id := lease.NewID("jobs", [12]byte{byte(len(lookups) + 1)})
		secrets[name], lookups[id] = newLeaseProofs(fakeLeaseKeys).leaseSecret(id), found
	}
	f.server.makers = leasemakers.New(func(_ context.Context, id lease.ID) (string, error) {
		return lookups[id].Name, lookups[id].Err
	})
	for id := range lookups { // Fill the cache, because a renewal of several leases hardly waits for lookups.
		f.server.makers.Find([]lease.ID{id}, 0)
	}

	invalid, keyMissing := new(guard.UnauthenticatedError), new(api.UnavailableError)
	expired := func(subject string) string { return f.issuer.JWT(subject, -time.Hour) }
	requests := map[string]struct {
		countedAs countedAs
		jwt       string
		refusal   error
	}{
		"renewal":        {asRenewal, "", invalid},
		"renewalExpired": {asRenewal, expired("job"), invalid},
		"renewalNoKey":   {asRenewal, "", keyMissing},
		"release":        {notCounted, "", invalid},
		"releaseReader":  {notCounted, expired("reader"), invalid},
		"releaseNoKey":   {notCounted, "", keyMissing},
		"releaseExpired": {notCounted, expired("job"), invalid},
		"releaseBusy":    {notCounted, expired("job"), keyMissing},
		"withdrawal":     {asAcquire, expired("job"), invalid},
	}
	const (
		unnamed = "renewal renewalExpired renewalNoKey release releaseReader"
		noKey   = "releaseNoKey"
		named   = "releaseExpired releaseBusy withdrawal"
		others  = unnamed + " " + noKey
		all     = others + " " + named
	)
	for _, row := range []struct{ clusters, requests, leases, verdicts, caller string }{
		{"secure open", all, "wrong", "refused", ""},
		{"secure open", all, "newerKey", "newerKey", ""},
		{"secure open", others, "unreadable", "noLeader", ""},
		{"secure open", named, "unreadable", "noLeader", "ci:job"},
		{"secure open", unnamed, "ended", "notFound", ""},
		{"secure open", noKey, "ended", "refused", ""},
		{"secure open", named, "ended", "served", "ci:job"},

		{"secure", others, "ofA", "served", "ci:a"},
		{"secure", named, "ofA", "served", "ci:job"},
		{"secure", others, "ofToken ofReader", "refused refused", ""},
		{"secure", named, "ofToken ofReader", "refused refused", "ci:job"},
		{"open", all, "ofA ofToken ofReader", "served served served", access.Anyone},

		{"secure", others, "wrong ofToken ofB ofA", "refused refused served served", "ci:b"},
		{"secure", others, "ofA ofB ofReader", "served served refused", "ci:a"},
		{"secure", named, "wrong ofB ended", "refused served served", "ci:job"},
		{"open", named, "ended ofToken unreadable", "served served noLeader", access.Anyone},
	} {
		for cluster := range strings.FieldsSeq(row.clusters) {
			p := f.policy()
			p.Open = cluster == "open"
			for _, name := range []string{"ci:a", "ci:b"} {
				p.Grants = append(p.Grants, access.Grant{Name: name, Rules: p.Grants[0].Rules})
			}
			if !p.Open { // in an open cluster, any grant would let it lock
				p.Grants = append(p.Grants, access.Grant{Name: "ci:reader", Rules: access.Rules{{Verb: access.Read}}})
			}
			f.svc.setPolicy(p)
			for name := range strings.FieldsSeq(row.requests) {
				request := requests[name]
				x := &requestContext{server: f.server, matchedRoute: &route{countedAs: request.countedAs}}
				x.bySecret = secretAdmission{refusal: request.refusal, verdicts: make(map[string]error)}
				r := localRequest("POST", "/", "")
				r.Header.Set("Authorization", "Bearer "+request.jwt)
				var sent, got []string
				for name := range strings.FieldsSeq(row.leases) {
					sent = append(sent, secrets[name])
				}
				caller, err := x.judgeSecrets(r, sent)
				for _, secret := range sent {
					got = append(got, map[error]string{
						nil: "served", request.refusal: "refused", errNewerLeaseKey: "newerKey",
						errNoLeader: "noLeader", lease.ErrLeaseNotFound: "notFound",
					}[x.bySecret.verdictFor(secret)])
				}
				if err != nil || strings.Join(got, " ") != row.verdicts || caller.Name != row.caller {
					t.Errorf("%s cluster, %s, leases %s: %v as %q (%v), want %s as %q",
						cluster, name, row.leases, got, caller.Name, err, row.verdicts, row.caller)
				}
			}
		}
	}
}
