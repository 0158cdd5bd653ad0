package consulapi

import (
	"encoding/json"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

func TestCreateSession(t *testing.T) {
	for body, want := range map[string]struct {
		owner          string
		ttl, lockDelay time.Duration
	}{
		`{"Name":"Consul API Lock","TTL":"15s"}`:                                                {"Consul API Lock", 30 * time.Second, 15 * time.Second},
		`{"name":"a","ttl":"10s","lockdelay":"5000ms","Behavior":"release"}`:                    {"a", 20 * time.Second, 5 * time.Second},
		`{"TTL":"1h","LockDelay":5,"Behavior":"delete","NodeChecks":["serfHealth"],"Node":"x"}`: {"", 2 * time.Hour, 5 * time.Second},
		`{"TTL":"1h","LockDelay":2000000000}`:                                                   {"", 2 * time.Hour, 2 * time.Second},
		`{"TTL":"1h","LockDelay":"0s"}`:                                                         {"", 2 * time.Hour, 0},
		`{"TTL":"1h","LockDelay":"2m"}`:                                                         {"", 2 * time.Hour, time.Minute},
		`{"TTL":"1h","LockDelay":1e30}`:                                                         {"", 2 * time.Hour, time.Minute},
		`{"TTL":"1h","Name":"` + strings.Repeat("x", 255) + `ü"}`:                               {strings.Repeat("x", 255), 2 * time.Hour, 15 * time.Second},
		`{"TTL":"1h","Name":"two\nlines"}`:                                                      {"two lines", 2 * time.Hour, 15 * time.Second},
	} {
		f := new(fakeService)
		response := send(t, newTestServer(f), "PUT /v1/session/create", body)
		text := readBody(t, response)
		var created struct{ ID string }
		if err := json.Unmarshal([]byte(text), &created); err != nil || response.StatusCode != http.StatusOK {
			t.Errorf("%s: %d %s", body, response.StatusCode, text)
			continue
		}
		got := f.command.GetCreateLease()
		if got.New.Owner != want.owner || got.New.TtlMs != want.ttl.Milliseconds() || got.New.LockDelayMs != want.lockDelay.Milliseconds() {
			t.Errorf("%s: created %v, want %v", body, got.New, want)
		}
		if got.Namespace != "old" || lease.IDFromBytes(got.Lease) != sessionLeaseID("old", "", created.ID) {
			t.Errorf("%s: the session %s is not that of the lease %v", body, created.ID, got)
		}
	}
}

// requireReportedTTL checks the TTL that a renewal and a read of the test's session report.
func requireReportedTTL(t *testing.T, view *leasepb.LeaseView, want string) {
	t.Helper()
	for _, request := range []string{"PUT /v1/session/renew/", "GET /v1/session/info/"} {
		text := readBody(t, send(t, newTestServer(&fakeService{lease: view}), request+testSession, ""))
		if !strings.Contains(text, `"TTL":"`+want+`"`) {
			t.Errorf("%s for the lease %v: %s, want the TTL %s", request, view, text, want)
		}
	}
}

func TestSessionLastsTwiceTheTTLThatItReports(t *testing.T) {
	for _, tt := range []struct {
		requested, reported string
		lasts               time.Duration
	}{
		{"10s", "10s", 20 * time.Second},
		{"10.0019s", "10.0019s", 20003 * time.Millisecond},
		{"12h", "12h0m0s", 24 * time.Hour},
		{"13h", "13h0m0s", 24 * time.Hour},
		{"24h", "24h0m0s", 24 * time.Hour},
	} {
		f := new(fakeService)
		send(t, newTestServer(f), "PUT /v1/session/create", `{"TTL":"`+tt.requested+`"}`)
		created := f.command.GetCreateLease().GetNew()
		if created.GetTtlMs() != tt.lasts.Milliseconds() {
			t.Fatalf("TTL %q: created %v, want a lease of %v", tt.requested, created, tt.lasts)
		}
		requireReportedTTL(t, &leasepb.LeaseView{TtlMs: created.TtlMs, Metadata: created.Metadata}, tt.reported)
	}
}

func TestOtherSessionsReportTheTTLOfTheirLease(t *testing.T) {
	requested := []*leasepb.MetadataPair{{Key: "consul_ttl", Value: "1m0s"}}
	requireReportedTTL(t, &leasepb.LeaseView{TtlMs: 30_000}, "30s")                   // created by an earlier release
	requireReportedTTL(t, &leasepb.LeaseView{TtlMs: 5000, Metadata: requested}, "5s") // changed in the REST API
}

func TestDestroyAppliesTheLockDelay(t *testing.T) {
	for _, delay := range []int64{0, 1, 15_000, 60_000} {
		f := &fakeService{lease: &leasepb.LeaseView{TtlMs: 30_000, LockDelayMs: delay}}
		send(t, newTestServer(f), "PUT /v1/session/destroy/"+testSession, "")
		// Only a forced end has a lock-delay.
		if end := f.command.GetEndLease(); end == nil || end.Forced != (delay > 0) || end.GetLockDelayMs() != delay {
			t.Errorf("lock-delay of %d ms: %v", delay, f.command)
		}
	}
}

func TestDestroyEndsNoLeaseWhoseLockDelayIsUnknown(t *testing.T) {
	f := &fakeService{err: lease.ErrUnavailable}
	response := send(t, newTestServer(f), "PUT /v1/session/destroy/"+testSession, "")
	if response.StatusCode != http.StatusInternalServerError || f.command != nil {
		t.Errorf("%s after the command %v", response.Status, f.command)
	}
}

func TestCreateSessionRefuses(t *testing.T) {
	for body, want := range map[string]struct {
		status int
		text   string
	}{
		`{"TTL":"5s"}`:   {http.StatusInternalServerError, "Invalid Session TTL"},
		`{"TTL":"14d"}`:  {http.StatusInternalServerError, "Invalid Session TTL"},
		`{"TTL":"25h"}`:  {http.StatusInternalServerError, "Invalid Session TTL"},
		`{"TTL":"soon"}`: {http.StatusInternalServerError, "Invalid Session TTL"},
		"":               {http.StatusBadRequest, "needs a TTL"},
		"null":           {http.StatusBadRequest, "needs a TTL"},
		`{"Name":"a","NodeChecks":["serfHealth"]}`: {http.StatusBadRequest, "needs a TTL"},
		`{"TTL":""}`:                     {http.StatusBadRequest, "needs a TTL"},
		`{"TTL":"0s"}`:                   {http.StatusBadRequest, "needs a TTL"},
		`{"TTL":"1h","Behavior":"keep"}`: {http.StatusBadRequest, "release or delete"},
		`{"LockDelay":"soon"}`:           {http.StatusBadRequest, "soon"},
		`{"LockDelay":[]}`:               {http.StatusBadRequest, "decode"},
		`{`:                              {http.StatusBadRequest, "decode"},
	} {
		response := send(t, newTestServer(new(fakeService)), "PUT /v1/session/create", body)
		if text := readBody(t, response); response.StatusCode != want.status || !strings.Contains(text, want.text) {
			t.Errorf("%s: %d %s, want %v", body, response.StatusCode, text, want)
		}
	}
}

// Whatever a program sends, a lease keeps the bounds of the REST API.
func FuzzCreateSession(f *testing.F) {
	for _, body := range []string{`{"Name":"a","TTL":"15s","LockDelay":"15000ms"}`, `{"TTL":"1h","LockDelay":-1e30}`, `{"TTL":"1h","LockDelay":"-200000h"}`, `{"TTL":"1e3s"}`} {
		f.Add(body)
	}
	f.Fuzz(func(t *testing.T, body string) {
		service := new(fakeService)
		response := send(t, newTestServer(service), "PUT /v1/session/create", body)
		created := service.command.GetCreateLease().GetNew()
		if (created != nil) != (response.StatusCode == http.StatusOK) {
			t.Fatalf("%s after the command %v", response.Status, service.command)
		}
		if created == nil {
			return
		}
		if created.TtlMs < 20_000 || created.TtlMs > 86_400_000 || created.LockDelayMs < 0 || created.LockDelayMs > 60_000 {
			t.Errorf("out of bounds: %v", created)
		}
		if len(created.Owner) > 256 || !isPlainText(created.Owner) {
			t.Errorf("owner %q", created.Owner)
		}
	})
}

func TestSessionIDsAreUUIDs(t *testing.T) {
	uuid := regexp.MustCompile(`^[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$`)
	first, second := newSessionID(), newSessionID()
	if !uuid.MatchString(first) || !uuid.MatchString(second) || first == second {
		t.Errorf("%s, %s", first, second)
	}
}
