package httpapi

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// bodyRoute is a route that accepts a body, with what the OpenAPI document says about that.
type bodyRoute struct {
	*route
	example
	members map[string]any
}

// routesWithBodies returns all routes but those for GET and for the forms of web pages.
func routesWithBodies(t testing.TB) (routes []bodyRoute) {
	d := readDocument(t)
	for _, rt := range everyRoute() {
		if rt.method == http.MethodGet || strings.HasPrefix(rt.path, "/ui/") {
			continue
		}
		r := bodyRoute{route: rt, example: examples[rt.method+" "+rt.path]}
		operation := []string{"paths", rt.path, strings.ToLower(rt.method)}
		if d.at(append(operation, "requestBody")...) != nil {
			properties := append(operation, "requestBody", "content", "application/json", "schema", "properties")
			r.members = d.at(properties...).(map[string]any)
		}
		routes = append(routes, r)
	}
	return routes
}

// checkBody sends a body to the route, whose service accepts everything. The route must refuse it with a reason, unless
// it is empty or one JSON object. That may have undocumented members only if it is a returned grant.
func (r bodyRoute) checkBody(t *testing.T, body []byte) {
	svc := new(fakeService)
	if strings.HasPrefix(r.route.path, "/v1/access") {
		svc.policy = adminPolicy()
	}
	request, response := localRequest(r.method, r.example.path, string(body)), httptest.NewRecorder()
	request.RemoteAddr = "127.0.0.1:1"
	server := New(Config{}, svc)
	defer server.Drain()
	server.Handler().ServeHTTP(response, request)

	if response.Code >= http.StatusBadRequest {
		var problem struct {
			Detail string `json:"detail"`
		}
		err := json.Unmarshal(response.Body.Bytes(), &problem)
		if err != nil || problem.Detail == "" || response.Code >= http.StatusInternalServerError || string(body) == r.body {
			t.Errorf("%s %s: %q gets %d %s", r.method, r.route.path, body, response.Code, response.Body)
		}
		return
	}
	body = bytes.TrimLeft(body, byteOrderMark)
	if len(body) == 0 || isEmpty(body, "[]") {
		return
	}
	var members map[string]jsontext.Value
	if err := json.Unmarshal(body, &members, jsontext.AllowInvalidUTF8(true)); err != nil || len(body) > r.limit() {
		t.Errorf("%s %s accepts %q: %v", r.method, r.route.path, body, err)
	}
	_, isGrant := members["lease_id"]
	for name := range members {
		if r.members[name] == nil && !isGrant {
			t.Errorf("%s %s accepts the undocumented %q in %q", r.method, r.route.path, name, body)
		}
	}
}
