package httpapi

import (
	"net/http"
	"regexp"
	"strings"
	"testing"
)

var ttlMember = regexp.MustCompile(`"ttl":"[^"]*"`)

func withTTL(grant, value string) string { return ttlMember.ReplaceAllString(grant, `"ttl":`+value) }

func TestKeepaliveRefusesAnEditedTTLInAGrant(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		grant := f.post(acquirePath, `{"ttl":"14d"}`)
		made := f.call("POST", "/v1/leases", `{"ttl":"14d"}`).text
		for _, c := range [][2]string{
			{nightlyPath + "/keepalive", grant}, {multiKeepalive, grant}, {multiKeepalive, made},
		} {
			route, body := c[0], c[1]
			for _, edited := range []string{`"21d"`, `"504h"`, `"5m"`} {
				f.call("POST", route, withTTL(body, edited)).wantInvalid("ttl")
			}
			for _, same := range []string{
				`"14d"`, `"336h"`, `""`, `null`,
				`"300s"`, `"1500ms"`, `"5m0s"`, // from before a change of the TTL
				`1209600`, `1209600000`, `"1209600"`, `"P14D"`, `"14.00:00:00"`, `{"secs":1209600}`, `0`, `"0"`,
			} {
				if renewed := f.post(route, withTTL(body, same)); !strings.Contains(renewed, `"ttl":"1209600s"`) {
					t.Errorf("%s with %s: %s", route, same, renewed)
				}
			}
		}
		f.post(nightlyPath+"/release", withTTL(grant, `"21d"`))
		f.post("/v1/leases/revoke", withTTL(made, `{}`))
		f.call("POST", multiKeepalive, withTTL(grant, `"14d"`)).wantProblem(http.StatusNotFound, "lease_not_found")
		f.post(multiKeepalive, withTTL(f.post(acquirePath, `{"ttl":"5m"}`), `"5m0s"`))
	})
}

func TestKeepaliveAcceptsALongTTLBackInAnyUnit(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		secret := f.call("POST", "/v1/leases", `{"ttl":"14d"}`).header.Get("Lockd-Lease")
		f.post(acquirePath, `{"lease":"`+secret+`"}`)
		withLease := `{"lease":"` + secret + `",`
		for route, start := range map[string]string{
			nightlyPath + "/keepalive": withLease, multiKeepalive: withLease, "/v1/leases/" + secret + "/keepalive": "{",
		} {
			f.post(route, start+`"ttl":"1209600s"}`)
			f.post(route, start+`"ttl":"336h"}`)
			f.call("POST", route, start+`"ttl":"504h"}`).wantInvalid("ttl")
		}
	})
}
