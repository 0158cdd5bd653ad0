package httpapi

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"lockd/lease"
)

func TestEveryKindOfGrantCanBeSentBack(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		const nightly = `{"namespace":"jobs","lock":"nightly"`
		oneLock, severalLocks := []string{nightlyPath, "/v1/multilock"}, []string{"/v1/multilock"}
		for _, c := range []struct {
			path, body string
			routes     []string
		}{
			{acquirePath, `{"owner":"\"lease_id\""}`, oneLock},
			{acquirePath, `{"mode":"shared"}`, oneLock},
			{acquirePath, `{"pool":["a","b"],"permits":2}`, oneLock},
			{multiAcquire, `{"locks":[` + nightly + `,"pool":["a","b"]}]}`, oneLock},
			{multiAcquire, `{"any":true,"locks":[` + nightly + `},{"namespace":"jobs","lock":"b"}]}`, oneLock},
			{multiAcquire, `{"locks":[` + nightly + `},{"namespace":"` + f.remote + `","lock":"b"}]}`, severalLocks},
		} {
			for _, route := range c.routes {
				key := f.newKey()
				first := f.call("POST", c.path, c.body, key...).wantStatus(http.StatusOK)
				repeated := f.call("POST", c.path, c.body, key...).wantStatus(http.StatusOK)
				f.post(route+"/keepalive", first)
				f.post(route+"/keepalive", repeated)
				f.post(route+"/release", repeated)
				time.Sleep(time.Second) // until the home group has learned that the lease has left the other one
				f.call("POST", route+"/keepalive", first).wantProblem(http.StatusNotFound, "lease_not_found")
			}
		}
	})
}

func TestGrantOfALaterReleaseCanBeSentBack(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		const nightly = `{"locks":[{"namespace":"jobs","lock":"nightly"}]}`
		for _, acquire := range [][2]string{{acquirePath, "{}"}, {multiAcquire, nightly}} {
			for _, route := range []string{nightlyPath, "/v1/multilock"} {
				grant := strings.ReplaceAll(f.post(acquire[0], acquire[1]), "{", `{"served_by":{"nodes":["n2"]},`)
				f.post(route+"/keepalive", grant)
				f.post(route+"/release", grant)
			}
		}
		made := strings.Replace(f.call("POST", "/v1/leases", "").text, "{", `{"served_by":"n2",`, 1)
		f.post(multiKeepalive, made)
		f.post("/v1/leases/revoke", made)
	})
}

func TestGrantReleasesOnlyItsOwnLocks(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		withLease := `{"lease":"` + f.newLease() + `"}`
		other := f.post("/v1/namespaces/jobs/locks/other/acquire", withLease)
		grant := f.post(acquirePath, withLease)
		f.post(multiRelease, `{"lock_delay":"1m",`+grant[1:])
		f.post(multiKeepalive, other)
		if lock := f.call("GET", nightlyPath, "").text; !strings.Contains(lock, "closed_for_ms") {
			t.Errorf("the lock is not closed: %s", lock)
		}
	})
}

func TestNewLeaseCanBeSentBack(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		made := f.call("POST", "/v1/leases", "")
		grant := f.post(acquirePath, `{"lease":"`+made.header.Get("Lockd-Lease")+`"}`)
		f.call("POST", multiRelease, made.text).wantInvalid("token")
		f.call("POST", "/v1/leases/revoke", grant).wantInvalid("lease_id")
		f.post(multiKeepalive, made.text)
		f.post(multiKeepalive, grant)
		f.post("/v1/leases/revoke", made.text)
		problem := f.call("POST", multiKeepalive, grant).wantProblem(http.StatusNotFound, "lease_not_found")
		if !strings.Contains(problem["detail"].(string), stopWorking) {
			t.Errorf("the holder is told %q", problem["detail"])
		}
	})
}

func TestWrongGrantHasNoEffect(t *testing.T) {
	svc := new(fakeService)
	svc.keepalive = func([]lease.ID) []lease.KeepaliveResult { panic("the lease was renewed") }
	n := prepare(t, svc)
	const nightly = `"namespace":"jobs","lock":"nightly"`
	lockRoute, multiRoute := []string{nightlyPath}, []string{"/v1/multilock"}
	bothRoutes := append(lockRoute, multiRoute...)
	for _, c := range []struct {
		members, field string
		routes         []string
	}{
		{`"namespace":"jobs","lock":"weekly","token":1`, "lock", lockRoute},
		{`"namespace":"other","lock":"nightly","token":1`, "namespace", lockRoute},
		{`"grants":[{"namespace":"jobs","lock":"weekly","token":1}]`, "grants[0].lock", lockRoute},
		{`"grants":[{` + nightly + `,"token":1},{"namespace":"a","lock":"b","token":1}]`, "grants", lockRoute},
		{`"token":1`, "grants", multiRoute},
		{`"grants":[{"lock":"a","token":1}]`, "grants[0].namespace", multiRoute},
		{`"grants":[{` + nightly + `,"token":1},{` + nightly + `,"token":2}]`, "grants[1]", multiRoute},
		{`"namespace":"jobs","owner":"a new lease","ttl":"30s"`, "token", lockRoute},
		{`"ttl":"30s"`, "token", bothRoutes},
		{nightly + `,"token":0`, "token", bothRoutes},
		{nightly + `,"token":null`, "token", bothRoutes},
		{`"grants":[]`, "grants", bothRoutes},
		{`"grants":null`, "token", bothRoutes},
		{`"grants":[{` + nightly + `}]`, "grants[0].token", bothRoutes},
		{`"token":2,"grants":[{` + nightly + `,"token":1}]`, "grants", bothRoutes},
		{nightly + `,"tokn":1`, "token", bothRoutes},
		{nightly + `,"token":1,"lock_dealy":"1m"`, "lock_dealy", bothRoutes},
		{nightly + `,"token":1,"LockDelay":"1m"`, "LockDelay", bothRoutes},
		{nightly + `,"token":1,"delay":"1m"`, "delay", bothRoutes},
		{nightly + `,"token":1,"locks":[]`, "locks", bothRoutes},
	} {
		for _, route := range c.routes {
			for _, action := range []string{"/keepalive", "/release"} {
				body := `{"lease":"` + fakeLeaseSecret + `","lease_id":"` + fakeID.String() + `",` + c.members + "}"
				n.call("POST", route+action, body).wantInvalid(c.field)
			}
		}
	}
	withLease := `{"lease":"` + fakeLeaseSecret + `",`
	n.call("POST", nightlyPath+"/release", withLease+`"lease_id":"another","token":1}`).wantInvalid("lease_id")
	n.call("POST", nightlyPath+"/release", withLease+`"owner":"no grant"}`).wantInvalid("owner")
	// An acquire that failed has left the script's variable empty.
	n.call("POST", nightlyPath+"/keepalive", "").wantInvalid("lease")
	if svc.changesSeen() > 0 {
		t.Errorf("a refused request was carried out: %v", svc.last())
	}
}

func TestGrantIsRecognizedByItsLeaseID(t *testing.T) {
	for body, want := range map[string]bool{
		`{"lease":"a.b","lease_id":"a"}`:              true,
		` { "grants": [{"a": 1}], "lease_id" : "a" }`: true,
		`{"lease\u005fid":"a"}`:                       true,
		"{\"reason\":\"\xff\",\"lease_id\":\"a\"}":    true,
		`{"lease_id":null}`:                           false,
		`{"reason":"lease_id"}`:                       false,
		`{"locks":[{"lease_id":"a"}]}`:                false,
		`["lease_id","a"]`:                            false,
		`{} "lease_id" "a"`:                           false,
		`{"lease":`:                                   false,
		``:                                            false,
	} {
		scanned := []byte(body)
		if got := hasLeaseID(scanned); got != want || string(scanned) != body {
			t.Errorf("%q: got %v, want %v; the body is now %q", body, got, want, scanned)
		}
	}
}

func TestDamagedGrantIsRefused(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		grant := strings.TrimSpace(f.post(acquirePath, "{}"))
		unclosed := strings.TrimSuffix(grant, "}")
		for _, body := range []string{unclosed, grant + grant, unclosed + `,"token":9}`, unclosed + `,"ttl":"1s"}`} {
			refusal := f.call("POST", nightlyPath+"/release", body)
			problem := refusal.wantProblem(http.StatusBadRequest, "invalid_request")
			if strings.Contains(problem["detail"].(string), `{"ttl"`) {
				t.Errorf("the example is not a body for a release: %s", problem["detail"])
			}
		}
		f.post(nightlyPath+"/keepalive", grant)
	})
}
