package httpapi

import (
	"context"
	"encoding/json/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/internal/access"
	"lockd/lease"
	"lockd/sharding"
)

func (f *rateFixture) history(lockPath string, headers ...string) (history api.LockHistory) {
	f.t.Helper()
	body := f.call("GET", lockPath+"/history", "", headers...).wantStatus(http.StatusOK)
	if err := json.Unmarshal([]byte(body), &history, json.RejectUnknownMembers(true)); err != nil {
		f.t.Fatal(err)
	}
	return history
}

func (f *rateFixture) wantLastReport(lockPath string, status int, reason string) {
	f.t.Helper()
	holds := f.history(lockPath).Holds
	if len(holds) == 0 || holds[0].ExitStatus == nil || *holds[0].ExitStatus != status || holds[0].Reason != reason {
		f.t.Errorf("%s has the holds %+v, want status %d and reason %q", lockPath, holds, status, reason)
	}
}

func TestHistoryShowsHowEachHoldEnded(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		if body := f.call("GET", nightlyPath+"/history", "").wantStatus(http.StatusOK); body != `{"holds":[]}`+"\n" {
			t.Errorf("an unknown lock has %s", body)
		}
		grant := f.post(acquirePath, `{"owner":"first"}`)
		time.Sleep(5 * time.Second)
		f.post(nightlyPath+"/release?exit_status=0", grant)
		f.post(nightlyPath+"/release", f.post(acquirePath, `{"owner":"too short"}`))
		f.post(acquirePath, `{"owner":"second","ttl":"1s"}`)
		f.post(acquirePath, `{"owner":"third","wait":"1m"}`)
		f.post(nightlyPath+"/force-release", `{"reason":"it hangs"}`)

		history := f.history(nightlyPath)
		var got []string
		for _, h := range history.Holds {
			got = append(got, h.Owner+" "+h.End+" "+h.Reason)
		}
		if want := []string{"third forced it hangs", "second expired ", "first released "}; !slices.Equal(got, want) {
			t.Fatalf("got %q, want %q", got, want)
		}
		first := history.Holds[2]
		if first.EndedAt.Sub(first.AcquiredAt.Time) != 5*time.Second || !history.LastSuccessAt.Equal(first.EndedAt.Time) {
			t.Errorf("the first hold is %+v, and the last success at %v", first, history.LastSuccessAt)
		}
	})
}

func TestReportIsInTheBodyOrInTheQuery(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		for _, route := range []string{nightlyPath + "/release", multiRelease} {
			for _, c := range []struct{ query, members string }{
				{"?exit_status=3&reason=disk+full", ""},
				{"", `"exit_status":3,"reason":"disk full",`},
				{"?reason=disk%20full%0A", `"exit_status":"3",`},
				{"?exit_status=3&lock_delay=0s", `"exit_status":3,"reason":"disk full","lock_delay":"0ms",`},
			} {
				a := f.call("POST", acquirePath, "")
				f.post(route+c.query, "{"+c.members+a.text[1:])
				f.wantLastReport(nightlyPath, 3, "disk full")
				secret := f.call("POST", acquirePath, "").header.Get("Lockd-Lease")
				f.post(route+c.query, "{"+c.members+`"lease":"`+secret+`"}`)
				f.wantLastReport(nightlyPath, 3, "disk full")
			}
		}
		if holds := f.history(nightlyPath).Holds; len(holds) != 16 {
			t.Errorf("%d holds are recorded", len(holds))
		}

		grant := f.post(acquirePath, "")
		for query, field := range map[string]string{
			"exit_status=0": "exit_status", "reason=b": "reason", "lock_delay=2m": "lock_delay",
			"lock_delay=60": "lock_delay", "status=1": "status",
		} {
			body := `{"exit_status":1,"reason":"a","lock_delay":"1m",` + grant[1:]
			f.call("POST", nightlyPath+"/release?"+query, body).wantInvalid(field)
		}
		f.post(nightlyPath+"/release?lock_delay=1m", grant)
		if lock := f.call("GET", nightlyPath, "").text; !strings.Contains(lock, "closed_for_ms") {
			t.Errorf("the lock is not closed: %s", lock)
		}
	})
}

func TestOddExitStatusReleasesWithAFailure(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		for _, route := range []string{nightlyPath + "/release", multiRelease} {
			for _, status := range []string{"-9", "256", "3221225477", "1e30", "0.5", "false", `""`, `"None"`} {
				f.post(route+"?reason=query&exit_status="+strings.Trim(status, `"`), f.post(acquirePath, ""))
				f.wantLastReport(nightlyPath, 255, "query")
				f.post(route, `{"reason":"body","exit_status":`+status+","+f.post(acquirePath, "")[1:])
				f.wantLastReport(nightlyPath, 255, "body")
			}
		}
	})
}

func TestRefusalShowsASilentHolder(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		secret := f.call("POST", acquirePath, `{"ttl":"1h"}`).header.Get("Lockd-Lease")
		f.post("/v1/leases/"+secret+"/keepalive", `{"ttl":"30s"}`)
		for _, wantSilent := range []bool{false, true} {
			time.Sleep(20 * time.Second)
			for _, body := range []string{f.call("POST", acquirePath, "").text, f.call("GET", nightlyPath, "").text} {
				var lock api.BlockingLock
				if err := json.Unmarshal([]byte(body), &lock); err != nil {
					t.Fatal(err)
				}
				if h := lock.Holders[0]; h.TTLMillis != 30_000 || h.IsSilent() != wantSilent {
					t.Errorf("got %s, want a TTL of 30s and silence: %v", body, wantSilent)
				}
			}
		}
	})
}

func TestReportTravelsInEveryPartOfARelease(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		locks := `"locks":[{"namespace":"jobs","lock":"nightly"},{"namespace":"` + f.remote + `","lock":"nightly"}]`
		for i, c := range []struct{ hasKey, namesLocks, isGrant bool }{
			{}, {hasKey: true}, {namesLocks: true}, {hasKey: true, namesLocks: true}, {isGrant: true},
			{hasKey: true, isGrant: true},
		} {
			a := f.call("POST", multiAcquire, "{"+locks+"}")
			body := `{"lease":"` + a.header.Get("Lockd-Lease") + `"}`
			if c.namesLocks {
				body = "{" + locks + "," + body[1:]
			} else if c.isGrant {
				body = a.text
			}
			var key []string
			if c.hasKey {
				key = f.newKey()
			}
			reason := strings.Repeat("x", i+1)
			f.call("POST", multiRelease+"?exit_status=1&reason="+reason, body, key...).wantStatus(http.StatusOK)
			if c.hasKey { // the report is outside the key's fingerprint, and the first one wins
				f.call("POST", multiRelease+"?exit_status=0", body, key...).wantStatus(http.StatusOK)
				f.call("POST", multiRelease, body, key...).wantStatus(http.StatusOK)
			}
			f.wantLastReport(nightlyPath, 1, reason)
			f.wantLastReport("/v1/namespaces/"+f.remote+"/locks/nightly", 1, reason)
		}
	})
}

func TestBadReasonCostsNoRelease(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		f.post(nightlyPath+"/release?exit_status=1&reason="+url.QueryEscape("caf\xe9\r\nagain"), f.post(acquirePath, ""))
		f.wantLastReport(nightlyPath, 1, "caf\ufffd again")
		f.post(nightlyPath+"/release", "{\"exit_status\":2,\"reason\":\"caf\xe9\","+f.post(acquirePath, "")[1:])
		f.wantLastReport(nightlyPath, 2, "caf\ufffd")
		f.post(nightlyPath+"/release", `{"reason":"\ud800","exit_status":"\ud800",`+f.post(acquirePath, "")[1:])
		f.wantLastReport(nightlyPath, 255, "\ufffd")
		f.call("POST", nightlyPath+"/release", `{"reason":"\ud800","token":"\ud800"}`).wantInvalid("token")

		secret := f.call("POST", acquirePath, "").header.Get("Lockd-Lease")
		reason := `\ud800 ` + secret + " " + strings.Repeat("é", 10_000)
		f.post(nightlyPath+"/release", `{"reason":"`+reason+`","lease":"`+secret+`"}`)
		got := f.history(nightlyPath).Holds[0].Reason
		isShortened := len(got) <= lease.MaxReportReasonBytes && strings.HasSuffix(got, "é…")
		if !isShortened || !utf8.ValidString(got) || strings.Contains(got, secret) {
			t.Errorf("the reason is %q", got)
		}
	})
}

// clusterWithPolicy is a real node with a fixed policy.
type clusterWithPolicy struct {
	*sharding.Node
	policy *access.Policy
}

func (c clusterWithPolicy) AccessPolicy(context.Context) (*access.Policy, error) {
	return c.policy, nil
}

func TestOnlyCallersThatMayForceSeeWhoDid(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		skipToPlausibleDate() // before the tokens get their expiry
		ops, opsToken := tokenFor(1, "ops", "force:jobs", "lock:jobs", "read:jobs")
		reader, readerToken := tokenFor(2, "reader", "read:jobs/nightly", "force:jobs/other")
		f := newRealFixture(t, guard.Quotas{}, func(n *sharding.Node) Service {
			return clusterWithPolicy{n, policyOf(opsToken, readerToken)}
		})
		for _, forcesLease := range []bool{false, true} {
			secret := f.call("POST", acquirePath, `{"wait":"1m"}`, bearer(ops)...).header.Get("Lockd-Lease")
			path := nightlyPath
			if forcesLease {
				path = "/v1/leases/" + secret[:leaseIDLength]
			}
			reason := "it hangs: " + secret
			f.call("POST", path+"/force-release", `{"reason":"`+reason+`"}`, bearer(ops)...).wantStatus(http.StatusOK)
			for token, want := range map[string]string{ops: "ops", reader: ""} {
				h := f.history(nightlyPath, bearer(token)...).Holds[0]
				if h.ForcedBy != want || !strings.HasPrefix(h.Reason, "it hangs") || strings.Contains(h.Reason, secret) {
					t.Errorf("got %+v, want it forced by %q", h, want)
				}
			}
		}
		f.call("GET", "/v1/namespaces/jobs/locks/weekly/history", "", bearer(reader)...).wantStatus(http.StatusForbidden)
	})
}
