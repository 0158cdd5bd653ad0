package httpapi

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"lockd/api"
	"lockd/internal/access"
)

const declaredPath = "/etc/lockd/access.yaml"

// declaredFixture is a node with a stored admin token, and an access file with another.
type declaredFixture struct {
	*node
	svc              *fakeService
	stored, declared []string // the headers of the two tokens
	declaredID       string
	differs          atomic.Bool
}

func startDeclared(t *testing.T) *declaredFixture {
	secret := "lockd_" + strings.Repeat("aZ09", 8)
	token, err := ParseDeclaredToken("terraform", []string{"admin"})
	if err == nil {
		token.ID, token.Hash, err = access.ParseDeclaredSecret(secret)
	}
	if err != nil {
		t.Fatal(err)
	}
	storedSecret, storedToken := tokenFor(1, "root", "admin")
	stored := policyOf(storedToken)
	stored.Grants = []access.Grant{{Name: "old", Rules: storedToken.Rules}}
	f := &declaredFixture{stored: bearer(storedSecret), declared: bearer(secret), declaredID: string(token.ID)}
	f.svc = &fakeService{policy: stored.WithDeclaration(&access.Declaration{
		Path: declaredPath, Tokens: []access.Token{token}, Fault: "line 3: wrong",
		Issuers: []access.Issuer{{Name: "k8s", Audience: "lockd", NameClaim: "sub", JWKS: []byte(`{"keys":[]}`)}},
	})}
	f.node = start(t, f.svc, func(c *Config) {
		c.CompareAccessFiles = func() access.FileComparison {
			if f.differs.Load() {
				return access.FileComparison{DifferentNodes: []string{"n2"}}
			}
			return access.FileComparison{}
		}
	})
	return f
}

func TestDeclaredAccessCannotBeChanged(t *testing.T) {
	f := startDeclared(t)
	for _, r := range [][3]string{
		{"PUT", "/v1/access/grants/web", `{"rules":["read"]}`},
		{"PUT", "/v1/access/grants/old", `{"rules":[]}`},
		{"PUT", issuersPath + "/ci", `{"url":"http://127.0.0.1:1","audience":"lockd"}`},
		{"DELETE", issuersPath + "/k8s"},
		{"DELETE", tokenPath + "/" + f.declaredID},
		{"POST", tokenPath + "/" + f.declaredID + "/rotate"},
		{"POST", "/v1/access/invitations", `{"node":"n2"}`},
	} {
		problem := f.ask(r[0], r[1], r[2], f.declared...).wantProblem(http.StatusConflict, string(api.ChangeConflict))
		if !strings.Contains(problem["detail"].(string), declaredPath) {
			t.Errorf("%v: %v does not name the file", r, problem)
		}
	}
	if n := f.svc.changesSeen(); n > 0 {
		t.Errorf("%d changes have reached the cluster", n)
	}
	f.ask("POST", tokenPath, `{"name":"ci","rules":["read"]}`, f.declared...).wantStatus(http.StatusCreated)
	f.ask("POST", "/v1/access/invitations", `{"node":"n2"}`, f.stored...).wantStatus(http.StatusCreated)
}

func TestListAndCheckDescribeTheAccessFile(t *testing.T) {
	f := startDeclared(t)
	f.differs.Store(true)
	for path, parts := range map[string][]string{
		"/v1/access": {
			`"grants":[]`, `"declared":true`, `"path":"` + declaredPath, `"error":"line 3: wrong"`,
			`"stored_grants":[{"name":"old"`, `"access_file_differs_at":["n2"]`,
		},
		"/v1/access/check?name=terraform&needs=backup": {`"allowed":true`, "line 3: wrong", "may apply at n2"},
		"/v1/whoami": {`"name":"terraform"`, f.declaredID, `"rules":["admin"]`},
	} {
		a := f.ask("GET", path, "", f.declared...)
		for _, part := range parts {
			if !strings.Contains(a.wantStatus(http.StatusOK), part) {
				t.Errorf("%s lacks %s: %s", path, part, a.text)
			}
		}
		if path == "/v1/access" {
			readDocument(t).check(t, &route{method: "GET", path: path}, a)
		}
	}
}

func TestHoldersAreSentToAnotherNodeWhileAccessFilesDiffer(t *testing.T) {
	f := startDeclared(t)
	const lock = "/v1/namespaces/jobs/locks/a/"
	unknown := "Bearer lockd_" + strings.Repeat("new1", 8)
	send := func(h http.Handler, method, path string) (status int, isClosed bool) {
		w, r := httptest.NewRecorder(), localRequest(method, path, "{}")
		r.Header.Set("Authorization", unknown)
		h.ServeHTTP(w, r)
		return w.Code, w.Header().Get("Connection") == "close"
	}
	consul := f.server.NewConsulServer(http.NotFoundHandler()).Handler
	for _, differs := range []bool{false, true} {
		f.differs.Store(differs)
		for path, isOfHolder := range map[string]bool{
			"/v1/leases/keepalive": true, lock + "keepalive": true, lock + "release": true, batchPath: true,
			lock + "acquire": false, tokenPath: false,
		} {
			want := http.StatusUnauthorized
			if differs && isOfHolder {
				want = http.StatusServiceUnavailable
			}
			status, isClosed := send(f.server.Handler(), "POST", path)
			if status != want || isClosed != (differs && isOfHolder) {
				t.Errorf("%s, files differ %v: %d, closed %v", path, differs, status, isClosed)
			}
		}
		status, isClosed := send(consul, "PUT", "/v1/session/renew/a")
		if (status == http.StatusInternalServerError) != differs || isClosed != differs {
			t.Errorf("Consul's API, files differ %v: %d, closed %v", differs, status, isClosed)
		}
	}
	if n := f.svc.changesSeen(); n > 0 {
		t.Errorf("%d requests have reached the cluster", n)
	}
}
