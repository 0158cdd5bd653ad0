package consulapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"lockd/internal/access"
	"lockd/internal/audit"
	"lockd/lease"
	"lockd/lease/leasepb"
)

func TestCallersNeedRules(t *testing.T) {
	for name, tt := range map[string]struct {
		rules   []string
		allowed []string
	}{
		"no rules":     {nil, nil},
		"another verb": {[]string{"metrics"}, []string{"info", "renew", "destroy", "self"}},
		"another lock": {[]string{"lock:old/b"}, []string{
			"create", "register", "info", "renew", "destroy", "self",
		}},
		"another namespace": {[]string{"lock:new"}, []string{"info", "renew", "destroy", "self"}},
		"read":              {[]string{"read:old"}, []string{"get", "info", "renew", "destroy", "self"}},
		"lock": {[]string{"lock:old/a"}, []string{
			"get", "acquire", "release", "delete", "create", "register", "info", "renew", "destroy", "self",
		}},
	} {
		rules, err := access.ParseRules(tt.rules)
		if err != nil {
			t.Fatal(err)
		}
		allowed := make(map[string]bool)
		for _, request := range tt.allowed {
			allowed[request] = true
		}
		for what, request := range map[string]string{
			"get": "GET /v1/kv/a", "acquire": "PUT /v1/kv/a?acquire=" + testSession, "release": "PUT /v1/kv/a?release=" + testSession, "delete": "DELETE /v1/kv/a",
			"create": "PUT /v1/session/create", "info": "GET /v1/session/info/" + testSession, "renew": "PUT /v1/session/renew/" + testSession,
			"destroy": "PUT /v1/session/destroy/" + testSession, "self": "GET /v1/agent/self",
			"register": "PUT /v1/catalog/register",
		} {
			s := newTestServer(new(fakeService))
			status := sendAs(t, s, access.Caller{Name: "ci", Rules: rules}, request, "").StatusCode
			if (status != http.StatusForbidden) != allowed[what] {
				t.Errorf("%s: %s is answered with %d", name, what, status)
			}
		}
	}
}

func TestRefusalsAreCounted(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.json")
	log, err := audit.Open(path, "n1", zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	s := New(Config{Namespace: "old", AuditLog: log}, new(fakeService))
	for _, request := range []string{"GET /v1/kv/a", "PUT /v1/kv/a?acquire=" + testSession, "GET /v1/unknown"} {
		sendAs(t, s, access.Caller{Name: "ci"}, request, "")
	}
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}
	if text, err := os.ReadFile(path); err != nil || !strings.Contains(string(text), `"caller":"ci"`) || !strings.Contains(string(text), `"count":2}`) {
		t.Errorf("the audit log has %s, %v", text, err)
	}
}

// Every reader of a key sees its session, and must not be able to end it.
func TestSessionsBelongToTheirCaller(t *testing.T) {
	f := new(fakeService)
	s := newTestServer(f)
	rules := access.Rules{{Verb: access.Lock}}
	var ends []string
	for _, name := range []string{"victim", "reader", "victim"} {
		sendAs(t, s, access.Caller{Name: name, Rules: rules}, "PUT /v1/session/destroy/"+testSession, "")
		ends = append(ends, string(f.command.GetEndLease().Lease))
	}
	if ends[0] == ends[1] || ends[0] != ends[2] {
		t.Errorf("the leases are %x", ends)
	}
}

// A caller with too many requests can still keep its locks and give them back. Programs watch
// the keys that they hold, and give them up after an error.
func TestOnlyNewSessionsAndLocksAreLimited(t *testing.T) {
	s := newTestServer(new(fakeService))
	s.cfg.CountRequest = func(c *access.Caller) error { return fmt.Errorf("%w: slower, %s", lease.ErrQuotaExceeded, c.Name) }
	for request, status := range map[string]int{
		"PUT /v1/session/create":                 500, // the only status after which Consul's client tries again
		"PUT /v1/kv/a?acquire=" + testSession:    500,
		"PUT /v1/kv/a?release=" + testSession:    200,
		"GET /v1/kv/a?index=1&wait=1s":           404, // nobody holds it
		"DELETE /v1/kv/a":                        200,
		"PUT /v1/session/renew/" + testSession:   200,
		"PUT /v1/session/destroy/" + testSession: 200,
	} {
		response := sendAs(t, s, access.Operator("ci"), request, "")
		if body := readBody(t, response); response.StatusCode != status || (status == 500) != (body == "quota exceeded: slower, ci") {
			t.Errorf("%s: %d %s, want %d", request, response.StatusCode, body, status)
		}
	}
}

// A client that appends "?token=" to a URL with a query, or escapes the question mark, misplaces its token.
func TestErrorsHideMisplacedTokens(t *testing.T) {
	token, _, _ := access.NewToken([access.TokenRandomBytes]byte{1})
	for request, serviceErr := range map[string]error{
		"PUT /v1/kv/a?acquire=" + testSession + "?token=":    lease.ErrLeaseNotFound,
		"PUT /v1/session/renew/" + testSession + "%3Ftoken=": lease.ErrLeaseNotFound,
		"GET /v1/kv/a%3Ftoken=":                              errors.New("unexpected"),
	} {
		var log strings.Builder
		s := New(Config{Namespace: "old", Logger: zerolog.New(&log)}, &fakeService{err: serviceErr})
		output := readBody(t, send(t, s, request+token, "")) + log.String()
		if strings.Contains(output, token) || !strings.Contains(output, "token=(secret)") {
			t.Errorf("%s: %s", request, output)
		}
	}
}

// Only the commands that end something may bypass the rate, and without a key: a group would store that for minutes.
func TestNoRouteStoresAnythingBeyondTheRate(t *testing.T) {
	svc := &commandRecorder{Service: new(fakeService)}
	s := New(Config{Namespace: "old", CountRequest: func(*access.Caller) error { return lease.ErrQuotaExceeded }}, svc)
	for _, rt := range s.routes {
		path := rt.path
		if strings.HasSuffix(path, "/") {
			path += testSession
		}
		for _, query := range []string{"", "?acquire=" + testSession, "?release=" + testSession} {
			readBody(t, sendAs(t, s, access.Operator("ci"), rt.method+" "+path+query, ""))
		}
	}
	if len(svc.commands) == 0 {
		t.Error("no release was executed")
	}
	for _, cmd := range svc.commands {
		if cmd.Key != nil || cmd.GetRelease() == nil && cmd.GetEndLease() == nil {
			t.Errorf("executed beyond the rate: %v", cmd)
		}
	}
}

type commandRecorder struct {
	Service
	commands []*leasepb.Command
}

func (r *commandRecorder) ExecuteCommand(ctx context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
	r.commands = append(r.commands, cmd)
	return r.Service.ExecuteCommand(ctx, cmd)
}

func TestSessionOfAJWTIsRenewedOnlyWithALockRule(t *testing.T) {
	s := newTestServer(new(fakeService))
	for verb, status := range map[access.Verb]int{access.Lock: 200, access.Read: 403} {
		c := access.Caller{Name: "ci:job", Issuer: new(access.Issuer), Rules: access.Rules{{Verb: verb}}}
		response := sendAs(t, s, c, "PUT /v1/session/renew/"+testSession, "")
		if body := readBody(t, response); response.StatusCode != status {
			t.Errorf("with %s: %d %s, want %d", verb, response.StatusCode, body, status)
		}
	}
}

func TestRefusalIsTemporaryWhileAccessFilesDiffer(t *testing.T) {
	for differs, want := range map[bool]int{false: http.StatusForbidden, true: http.StatusInternalServerError} {
		s := New(Config{Namespace: "old", AccessFilesDiffer: func() bool { return differs }}, new(fakeService))
		response := sendAs(t, s, access.Caller{Name: "ci"}, "PUT /v1/session/renew/"+testSession, "")
		if isClosed := response.Header.Get("Connection") == "close"; response.StatusCode != want || isClosed != differs {
			t.Errorf("files differ %v: %d, closed %v", differs, response.StatusCode, isClosed)
		}
	}
}
