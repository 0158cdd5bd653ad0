package httpapi

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"lockd/api"
	"lockd/internal/access"
)

// startWithAnonymousRules starts a node of a secured cluster that has stored rules for anyone.
func startWithAnonymousRules(t *testing.T, isSecure bool, texts ...string) *namesFixture {
	rules, err := access.ParseRules(texts)
	if err != nil {
		t.Fatal(err)
	}
	svc := &fakeService{policy: &access.Policy{Grants: []access.Grant{{Name: access.Anyone, Rules: rules}}}}
	return &namesFixture{t: t, svc: svc, node: start(t, svc, func(c *Config) { c.IsSecure = isSecure })}
}

// locksEverything has rules that allow the lock jobs/x, and whether they allow all other locks too.
var locksEverything = map[string]bool{
	"lock": true, "lock:*": true, "lock:*/*": true, "admin": true, "lock:jobs": false, "lock:*/x": false,
}

func TestSecureNodeIgnoresUnlimitedAnonymousLocks(t *testing.T) {
	for rule, isUnlimited := range locksEverything {
		for _, isSecure := range []bool{false, true} {
			f := startWithAnonymousRules(t, isSecure, rule, "metrics")
			isIgnored := isSecure && isUnlimited
			wantStatus, wantRules := http.StatusOK, []string{rule, "metrics"}
			if isIgnored {
				wantStatus, wantRules = http.StatusUnauthorized, []string{"metrics"}
			}

			acquire := localRequest("POST", "/v1/namespaces/jobs/locks/x/acquire", "{}")
			if status := f.serve(acquire, access.NoProof, "", "", nil); status != wantStatus {
				t.Errorf("%s, secure %v: an acquire gets %d, want %d", rule, isSecure, status, wantStatus)
			}
			var caller api.AccessCaller
			f.serve(localRequest("GET", "/v1/whoami", ""), access.NoProof, "", "", &caller)
			if !slices.Equal(caller.Rules, wantRules) {
				t.Errorf("%s, secure %v: whoami shows %v, want %v", rule, isSecure, caller.Rules, wantRules)
			}
			check := f.can(access.Anyone, "lock:jobs/x")
			isExplained := strings.Contains(strings.Join(check.Warnings, " "), "ignores the rule "+rule)
			if check.Allowed == isIgnored || isExplained != isIgnored {
				t.Errorf("%s, secure %v: the check says %+v", rule, isSecure, check)
			}
			// Other nodes may follow the stored rule, so the admin must still see it.
			var stored api.AccessPolicy
			f.asOperator("GET", "/v1/access", "", &stored)
			if len(stored.Grants) != 1 || !slices.Equal(stored.Grants[0].Rules, []string{rule, "metrics"}) {
				t.Errorf("%s, secure %v: the list has %+v", rule, isSecure, stored.Grants)
			}
		}
	}
}

func TestSecureNodeRefusesNewUnlimitedAnonymousLocks(t *testing.T) {
	for rule, isUnlimited := range locksEverything {
		for _, isSecure := range []bool{false, true} {
			f := startWithAnonymousRules(t, isSecure, "lock")
			body, want := `{"rules":["metrics","`+rule+`"]}`, http.StatusOK
			if isSecure && isUnlimited {
				want = http.StatusBadRequest
			}
			status := f.asOperator("PUT", "/v1/access/grants/anyone", body, nil)
			if isStored := f.svc.changesSeen() > 0; status != want || isStored != (want == http.StatusOK) {
				t.Errorf("%s, secure %v: %d, stored %v", rule, isSecure, status, isStored)
			}
			if status := f.asOperator("PUT", "/v1/access/grants/web.example.com", body, nil); status != http.StatusOK {
				t.Errorf("%s for a certificate, secure %v: %d", rule, isSecure, status)
			}
			if status := f.asOperator("PUT", "/v1/access/grants/anyone", `{"rules":[]}`, nil); status != http.StatusOK {
				t.Errorf("the removal, secure %v: %d", isSecure, status)
			}
		}
	}
}
