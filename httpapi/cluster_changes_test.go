package httpapi

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

const (
	fakeChangeJSON = `{"change":"7/a","kind":"remove_node","node":"n3","force":true,"state":"running",` +
		`"progress":{"done":3,"total":8,"unit":"replicas"},"detail":"n4 catches up with group 2","started_at":"2026-01-02T03:04:05.678Z"}`
	fakeMoveJSON = `{"move":981,"from":1,"to":3,"state":"importing","ranges":12,"progress":{"done":3,"total":14,"unit":"namespaces"},"change":"7/a"}`
	fakePlanJSON = `{"epoch":5,"namespaces":{"moved":30,"total":120},"moves":[{"from":1,"to":3,"namespaces":14},{"from":2,"to":3,"namespaces":16}],` +
		`"replicas":[{"group":3,"node":"n1","action":"add"},{"group":3,"node":"n2","action":"remove"}],"leaders":[{"group":2,"from":"n1","to":"n2"}]}`
)

// changeCalls has every request for a change, with the expected call of the Service and
// the expected fields of the audit line.
var changeCalls = []struct {
	method, path, body string
	want               api.ChangeRequest
	audit              string
}{
	{"DELETE", "/v1/cluster/nodes/n3", "", api.ChangeRequest{Kind: api.RemoveNode, Node: "n3"}, `"action":"remove_node","target":"n3"`},
	{"DELETE", "/v1/cluster/nodes/n3?force=true", "", api.ChangeRequest{Kind: api.RemoveNode, Node: "n3", Force: true}, `"action":"remove_node","target":"n3","request":{"force":"true"}`},
	{"POST", "/v1/cluster/nodes/n3/drain", "", api.ChangeRequest{Kind: api.DrainNode, Node: "n3"}, `"action":"drain_node","target":"n3"`},
	{"DELETE", "/v1/cluster/nodes/n3/drain", "{}", api.ChangeRequest{Kind: api.UndrainNode, Node: "n3"}, `"action":"undrain_node","target":"n3"`},
	{"POST", "/v1/cluster/groups", `{"add":4}`, api.ChangeRequest{Kind: api.AddGroups, Add: 4}, `"action":"add_groups","request":{"add":4}`},
	{"DELETE", "/v1/cluster/groups/7", "", api.ChangeRequest{Kind: api.RemoveGroup, Group: 7}, `"action":"remove_group","target":"7"`},
	{"POST", "/v1/cluster/groups?force=true", `{"add":4}`, api.ChangeRequest{Kind: api.AddGroups, Add: 4, Force: true},
		`"action":"add_groups","request":{"add":4,"force":"true"}`},
	{"DELETE", "/v1/cluster/groups/7?force=true", "", api.ChangeRequest{Kind: api.RemoveGroup, Group: 7, Force: true},
		`"action":"remove_group","target":"7","request":{"force":"true"}`},
}

func TestChangesAreRequested(t *testing.T) {
	for _, call := range changeCalls {
		t.Run(call.method+" "+call.path, func(t *testing.T) {
			svc := new(fakeService)
			n := start(t, svc)
			a := n.ask(call.method, call.path, call.body)
			a.wantJSON(http.StatusAccepted, `{"change":"7/a"}`)
			if got := a.header.Get("Location"); got != "/v1/cluster/changes/7%2Fa" {
				t.Errorf("Location %q", got)
			}
			dry := call.path + "?dry_run=true"
			if strings.Contains(call.path, "?") {
				dry = call.path + "&dry_run=true"
			}
			n.ask(call.method, dry, call.body).wantJSON(http.StatusOK, fakePlanJSON)
			if want := []askedChange{{call.want, false, nil}, {call.want, true, nil}}; len(svc.asked) != 2 || svc.asked[0] != want[0] || svc.asked[1] != want[1] {
				t.Errorf("asked for %+v, want %+v", svc.asked, want)
			}
		})
	}
}

// auditLines returns the decoded lines of the audit log.
func (n *node) auditLines() []map[string]any {
	n.t.Helper()
	var lines []map[string]any
	for line := range strings.Lines(n.audit.String()) {
		var fields map[string]any
		if err := json.Unmarshal([]byte(line), &fields); err != nil {
			n.t.Fatalf("%q: %v", line, err)
		}
		lines = append(lines, fields)
	}
	return lines
}

// wantAudit expects one audit line with these fields, besides the ones that every line
// has.
func (n *node) wantAudit(fields string) {
	n.t.Helper()
	lines := n.auditLines()
	if len(lines) != 1 {
		n.t.Fatalf("audit:\n%s", n.audit)
	}
	if address, _ := lines[0]["address"].(string); !strings.HasPrefix(address, "127.0.0.1:") || lines[0]["message"] != "audit" {
		n.t.Errorf("audit: %s", n.audit)
	}
	if lines[0]["caller"] != "anyone" {
		n.t.Errorf("audit line of the caller %v", lines[0]["caller"])
	}
	if lines[0]["node"] != "n1" {
		n.t.Errorf("audit line of another node: %s", n.audit)
	}
	delete(lines[0], "node")
	delete(lines[0], "caller")
	delete(lines[0], "address")
	delete(lines[0], "message")
	got, _ := json.Marshal(lines[0])
	var want map[string]any
	if err := json.Unmarshal([]byte("{"+fields+"}"), &want); err != nil {
		n.t.Fatal(err)
	}
	if sorted, _ := json.Marshal(want); string(got) != string(sorted) {
		n.t.Errorf("audit\n%s\nwant\n%s", got, sorted)
	}
}

// Every request for a change writes one audit line, even if it is refused or a dry run.
func TestChangesAreAudited(t *testing.T) {
	for _, call := range changeCalls {
		t.Run(call.method+" "+call.path, func(t *testing.T) {
			n := start(t, new(fakeService))
			n.ask(call.method, call.path, call.body, "X-Request-Id", "r-1")
			n.wantAudit(call.audit + `,"outcome":"done","result":{"change":"7/a"},"request_id":"r-1"`)

			svc := new(fakeService)
			svc.fail(&api.RefusedError{Code: api.WouldLoseQuorum, Detail: "group 2 would be left with 1 of 3"})
			n = start(t, svc)
			a := n.ask(call.method, call.path, call.body, "X-Request-Id", "r-2")
			if p := a.wantProblem(http.StatusConflict, "would_lose_quorum"); p["detail"] != "group 2 would be left with 1 of 3" {
				t.Errorf("detail %v", p["detail"])
			}
			n.wantAudit(call.audit + `,"outcome":"would_lose_quorum","request_id":"r-2"`)

			n = start(t, new(fakeService))
			separator := "?"
			if strings.Contains(call.path, "?") {
				separator = "&"
			}
			n.ask(call.method, call.path+separator+"typo=true", call.body).wantInvalid("typo")
			n.ask(call.method, call.path+separator+"dry_run=true", call.body)
			if lines := n.auditLines(); len(lines) != 1 || lines[0]["request"].(map[string]any)["dry_run"] != "true" || lines[0]["result"] != nil {
				t.Errorf("audit: %s", n.audit)
			}
		})
	}
}

// Without the key, a client that repeats the request after a lost response would add the
// groups twice.
func TestChangesHaveTheirIdempotencyKey(t *testing.T) {
	svc := new(fakeService)
	n := start(t, svc)
	for _, body := range []string{`{"add":4}`, `{"add":4}`, `{"add":5}`} {
		n.ask("POST", "/v1/cluster/groups", body, "Idempotency-Key", "k").wantJSON(http.StatusAccepted, `{"change":"7/a"}`)
	}
	first, again, other := svc.asked[0].key, svc.asked[1].key, svc.asked[2].key
	if first == nil || string(first.Hash) != string(again.Hash) || string(first.BodyHash) != string(again.BodyHash) {
		t.Errorf("a repeat has the key %v, the first %v", again, first)
	}
	if string(first.Hash) != string(other.Hash) || string(first.BodyHash) == string(other.BodyHash) {
		t.Errorf("another request has the key %v, the first %v", other, first)
	}
	for _, path := range []string{"/v1/cluster/nodes/n3", "/v1/cluster/nodes/n3?force=true"} {
		n.ask("DELETE", path, "", "Idempotency-Key", "k").wantJSON(http.StatusAccepted, `{"change":"7/a"}`)
	}
	if plain, forced := svc.asked[3].key, svc.asked[4].key; string(plain.Hash) != string(forced.Hash) || string(plain.BodyHash) == string(forced.BodyHash) {
		t.Errorf("by force it has the key %v, without %v", forced, plain)
	}
	n.ask("POST", "/v1/cluster/groups", `{"add":4}`, "Idempotency-Key", "").wantInvalid("Idempotency-Key")
	svc.fail(lease.ErrIdempotencyMismatch)
	n.ask("POST", "/v1/cluster/groups", `{"add":5}`, "Idempotency-Key", "k").wantProblem(http.StatusUnprocessableEntity, "idempotency_mismatch")
}

func TestInvalidChangeRequests(t *testing.T) {
	svc := &fakeService{do: func(context.Context, *leasepb.Command) (*leasepb.Result, error) { panic("no lock is asked for") }}
	n := start(t, svc)
	for _, test := range []struct{ method, path, body, field string }{
		{"DELETE", "/v1/cluster/nodes/-n3", "", "node"},
		{"DELETE", "/v1/cluster/nodes/", "", "node"},
		{"DELETE", "/v1/cluster/nodes/" + strings.Repeat("n", 64), "", "node"},
		{"DELETE", "/v1/cluster/nodes/a%2Fb", "", "node"},
		{"DELETE", "/v1/cluster/nodes/n3?force=false", "", "force"},
		{"DELETE", "/v1/cluster/nodes/n3?force=true&force=true", "", "force"},
		{"DELETE", "/v1/cluster/nodes/n3?dry_run=1", "", "dry_run"},
		{"DELETE", "/v1/cluster/nodes/n3?dry_run=%ff", "", "dry_run"},
		{"DELETE", "/v1/cluster/nodes/n3", `{"force":true}`, "force"},
		{"POST", "/v1/cluster/nodes/n3/drain?force=true", "", "force"},
		{"POST", "/v1/cluster/nodes/n3/drain", "[1]", "body"},
		{"DELETE", "/v1/cluster/nodes/n3/drain?dryrun=true", "", "dryrun"},
		{"POST", "/v1/cluster/groups", "", "add"},
		{"POST", "/v1/cluster/groups", `{"add":0}`, "add"},
		{"POST", "/v1/cluster/groups", `{"add":1025}`, "add"},
		{"POST", "/v1/cluster/groups", `{"add":"four"}`, "add"},
		{"POST", "/v1/cluster/groups", `{"add":4,"add":4}`, "add"},
		{"POST", "/v1/cluster/groups", `{"remove":4}`, "remove"},
		{"DELETE", "/v1/cluster/groups/0", "", "group"},
		{"DELETE", "/v1/cluster/groups/-1", "", "group"},
		{"DELETE", "/v1/cluster/groups/two", "", "group"},
		{"DELETE", "/v1/cluster/groups/2?force=false", "", "force"},
		{"POST", "/v1/cluster/groups/2/leader", "", "node"},
		{"POST", "/v1/cluster/groups/2/leader", `{"node":"n 2"}`, "node"},
		{"POST", "/v1/cluster/groups/2/leader", `{"node":2}`, "node"},
		{"POST", "/v1/cluster/groups/2/leader?dry_run=true", `{"node":"n2"}`, "dry_run"},
		{"POST", "/v1/cluster/groups/x/leader", `{"node":"n2"}`, "group"},
		{"GET", "/v1/cluster/changes?limit=1", "", "limit"},
		{"GET", "/v1/cluster/changes/%00", "", "change"},
		{"GET", "/v1/cluster/changes/" + strings.Repeat("7", 129), "", "change"},
		{"DELETE", "/v1/cluster/changes/7", `{"a":1}`, "a"},
		{"GET", "/v1/cluster/moves?x", "", "x"},
	} {
		t.Run(test.method+" "+test.path+" "+test.body, func(t *testing.T) {
			n.ask(test.method, test.path, test.body).wantInvalid(test.field)
		})
	}
	if len(svc.asked) > 0 || strings.Contains(n.audit.String(), `"outcome":"done"`) {
		t.Errorf("asked for %+v, audit: %s", svc.asked, n.audit)
	}
}

func TestPathsOfChangesAnswerTheirMethodsOnly(t *testing.T) {
	n := start(t, new(fakeService))
	for path, allow := range map[string]string{
		"/v1/cluster/nodes/n3":        "DELETE",
		"/v1/cluster/nodes/n3/drain":  "POST, DELETE",
		"/v1/cluster/groups":          "POST",
		"/v1/cluster/groups/2":        "DELETE",
		"/v1/cluster/groups/2/leader": "POST",
		"/v1/cluster/changes":         "GET, HEAD",
		"/v1/cluster/changes/7":       "GET, HEAD, DELETE",
		"/v1/cluster/moves":           "GET, HEAD",
	} {
		a := n.ask("PUT", path, "")
		a.wantProblem(http.StatusMethodNotAllowed, "method_not_allowed")
		if got := a.header.Get("Allow"); got != allow {
			t.Errorf("%s allows %q, want %q", path, got, allow)
		}
	}
}

func TestLead(t *testing.T) {
	var group uint64
	var node string
	svc := &fakeService{lead: func(_ context.Context, g uint64, n string) error { group, node = g, n; return nil }}
	n := start(t, svc)
	n.ask("POST", "/v1/cluster/groups/0/leader", `{"node":"n2"}`, "X-Request-Id", "r-1").wantJSON(http.StatusOK, `{"group":0,"leader":"n2"}`)
	if group != 0 || node != "n2" {
		t.Errorf("group %d, node %q", group, node)
	}
	n.wantAudit(`"action":"lead","target":"0","request":{"node":"n2"},"outcome":"done","request_id":"r-1"`)

	svc = &fakeService{err: &api.RefusedError{Code: api.CannotLead, Detail: "n3 has no replica of group 2; n1 and n2 have"}}
	n = start(t, svc)
	n.ask("POST", "/v1/cluster/groups/2/leader", `{"node":"n3"}`, "X-Request-Id", "r-2").wantProblem(http.StatusConflict, "cannot_lead")
	n.wantAudit(`"action":"lead","target":"2","request":{"node":"n3"},"outcome":"cannot_lead","request_id":"r-2"`)
}

func TestChangesAreShown(t *testing.T) {
	svc := new(fakeService)
	n := start(t, svc)
	n.ask("GET", "/v1/cluster/changes", "").wantJSON(http.StatusOK, `{"changes":[`+
		`{"change":"6","kind":"add_groups","add":4,"state":"done","progress":{"done":3,"total":8,"unit":"namespaces"},"detail":"n4 catches up with group 2",`+
		`"started_at":"2026-01-02T03:04:05.678Z","finished_at":"2026-01-02T03:04:07.178Z"},`+fakeChangeJSON+`,`+
		`{"change":"8","kind":"remove_group","group":2,"state":"queued","progress":{"done":0,"total":0,"unit":"namespaces"},"detail":""}]}`)
	n.ask("GET", "/v1/cluster/changes/7%2Fa", "").wantJSON(http.StatusOK, fakeChangeJSON)
	n.ask("GET", "/v1/cluster/moves", "").wantJSON(http.StatusOK, `{"moves":[`+fakeMoveJSON+`]}`)
	svc.fail(&api.NotFoundError{Reason: "there is no change 9"})
	n.ask("GET", "/v1/cluster/changes/9", "").wantProblem(http.StatusNotFound, "not_found")
	if n.audit.String() != "" {
		t.Errorf("a read is audited: %s", n.audit)
	}
}

func TestCancelChange(t *testing.T) {
	n := start(t, new(fakeService))
	n.ask("DELETE", "/v1/cluster/changes/7%2Fa", "", "X-Request-Id", "r-1").
		wantJSON(http.StatusOK, strings.Replace(fakeChangeJSON, "running", "cancelled", 1))
	n.wantAudit(`"action":"cancel_change","target":"7/a","outcome":"done","result":` + strings.Replace(fakeChangeJSON, "running", "cancelled", 1) + `,"request_id":"r-1"`)

	n = start(t, &fakeService{err: &api.RefusedError{Code: api.NotCancellable, Detail: "the change is done"}})
	n.ask("DELETE", "/v1/cluster/changes/6", "", "X-Request-Id", "r-2").wantProblem(http.StatusConflict, "not_cancellable")
	n.wantAudit(`"action":"cancel_change","target":"6","outcome":"not_cancellable","request_id":"r-2"`)
}
