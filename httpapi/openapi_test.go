package httpapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v4"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/internal/access"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// documentURL names the document for the schema compiler. A relative name would be resolved against the working
// directory, and then not be found again if that has a character that URLs escape.
const documentURL = "file:///openapi.json"

// document is the decoded OpenAPI document.
type document struct {
	root     map[string]any
	compiler *jsonschema.Compiler
}

func readDocument(t testing.TB) *document {
	t.Helper()
	var root map[string]any
	if err := yaml.Unmarshal(api.OpenAPI, &root); err != nil {
		t.Fatal(err)
	}
	text, err := json.Marshal(root)
	if err != nil {
		t.Fatal(err)
	}
	parsed, err := jsonschema.UnmarshalJSON(strings.NewReader(string(text)))
	if err != nil {
		t.Fatal(err)
	}
	d := &document{root: parsed.(map[string]any), compiler: jsonschema.NewCompiler()}
	// The document allows additional members, so that clients accept members of later
	// versions. The server itself must send only documented ones.
	closeObjects(d.at("components", "schemas"))
	if err := d.compiler.AddResource(documentURL, d.root); err != nil {
		t.Fatal(err)
	}
	return d
}

// closeObjects forbids undocumented members.
func closeObjects(node any) {
	switch node := node.(type) {
	case map[string]any:
		if _, ok := node["properties"]; ok && node["type"] == "object" {
			node["additionalProperties"] = false
		}
		for _, child := range node {
			closeObjects(child)
		}
	case []any:
		for _, child := range node {
			closeObjects(child)
		}
	}
}

// at returns the node at a path from the root. It follows references.
func (d *document) at(path ...string) any {
	var node any = d.root
	for _, name := range path {
		node = d.resolve(node.(map[string]any)[name])
	}
	return node
}

func (d *document) resolve(node any) any {
	if object, ok := node.(map[string]any); ok {
		if ref, ok := object["$ref"].(string); ok {
			return d.at(strings.Split(strings.TrimPrefix(ref, "#/"), "/")...)
		}
	}
	return node
}

// operation returns the documentation of a route.
func (d *document) operation(t *testing.T, rt *route) map[string]any {
	t.Helper()
	item, _ := d.at("paths", rt.path).(map[string]any)
	operation, ok := item[strings.ToLower(rt.method)].(map[string]any)
	if !ok {
		t.Fatalf("%s %s is not in openapi.yaml", rt.method, rt.path)
	}
	return operation
}

// operations returns the documented statuses by "METHOD path".
func (d *document) operations() map[string][]int {
	operations := make(map[string][]int)
	for path, item := range d.at("paths").(map[string]any) {
		for method, operation := range item.(map[string]any) {
			if method == "parameters" {
				continue
			}
			var statuses []int
			for status := range operation.(map[string]any)["responses"].(map[string]any) {
				code, _ := strconv.Atoi(status)
				statuses = append(statuses, code)
			}
			slices.Sort(statuses)
			operations[strings.ToUpper(method)+" "+path] = statuses
		}
	}
	return operations
}

// check compares a response with the documentation of its route and status.
func (d *document) check(t *testing.T, rt *route, a *answered) {
	t.Helper()
	responses := d.at("paths", rt.path, strings.ToLower(rt.method), "responses").(map[string]any)
	response, ok := d.resolve(responses[strconv.Itoa(a.status)]).(map[string]any)
	if !ok {
		t.Errorf("%s %s: %d is not documented: %s", rt.method, rt.path, a.status, a.text)
		return
	}
	if response["content"] == nil && a.text == "" {
		return
	}
	mediaType, _, _ := strings.Cut(a.header.Get("Content-Type"), ";")
	content, ok := response["content"].(map[string]any)[mediaType].(map[string]any)
	if !ok {
		t.Errorf("%s %s: %d as %s is not documented", rt.method, rt.path, a.status, mediaType)
		return
	}
	headers, _ := response["headers"].(map[string]any)
	for _, name := range []string{"Retry-After", "Location", "Lockd-Lease", "Lockd-Token"} {
		if _, documented := headers[name]; documented != (a.header.Get(name) != "") {
			t.Errorf("%s %s: %d with %s=%q, documented: %v", rt.method, rt.path, a.status, name, a.header.Get(name), documented)
		}
	}
	ref, ok := content["schema"].(map[string]any)["$ref"].(string)
	if !ok {
		return // the response is not JSON
	}
	schema, err := d.compiler.Compile(documentURL + ref)
	if err != nil {
		t.Fatal(err)
	}
	value, err := jsonschema.UnmarshalJSON(strings.NewReader(a.text))
	if err != nil {
		t.Fatal(err)
	}
	if err := schema.Validate(value); err != nil {
		t.Errorf("%s %s: %d\n%s\n%v", rt.method, rt.path, a.status, a.text, err)
	}
}

// failures has an error of the Service for each status.
var failures = map[int]error{
	404: lease.ErrLeaseNotFound,
	409: lease.ErrNotHolder,
	422: lease.ErrIdempotencyMismatch,
	429: lease.ErrQuotaExceeded,
	500: errors.New("a fault"),
	503: &api.UnavailableError{Reason: "no leader"},
	504: api.ErrOutcomeUnknown,
}

// example is a valid request to a route, and the statuses of the errors that the Service
// can return for it.
type example struct {
	path, body string
	failures   []int
}

// failure returns an error of the Service that leads to the given status on the route of
// e.
func (e example) failure(status int) error {
	if strings.HasPrefix(e.path, "/v1/cluster") || strings.HasPrefix(e.path, "/v1/access") {
		switch status {
		case 404:
			return &api.NotFoundError{Reason: "there is no node n3; there are n1 and n2"}
		case 409:
			return &api.RefusedError{Code: api.WouldLoseQuorum, Detail: "group 2 has 2 of 3 replicas up; removing n3 leaves 1 of 3, and 2 are needed"}
		}
	}
	return failures[status]
}

var (
	changes = []int{404, 409, 422, 429, 500, 503, 504}
	reads   = []int{500, 503, 504}

	renewalFailures = []int{404, 409, 500, 503, 504}
)

var examples = map[string]example{
	"POST " + lockPathPattern + "/acquire": {acquirePath, `{}`, changes},
	"POST " + lockPathPattern + "/release": {"/v1/namespaces/jobs/locks/nightly/release", `{"lease":"` + fakeLeaseSecret + `"}`, changes},
	"POST " + lockPathPattern + "/verify":  {"/v1/namespaces/jobs/locks/nightly/verify", `{"token":42}`, reads},
	"GET " + lockPathPattern + "/verify":   {"/v1/namespaces/jobs/locks/nightly/verify?token=42", "", reads},
	"POST " + lockPathPattern + "/keepalive": {
		nightlyPath + "/keepalive", `{"lease":"` + fakeLeaseSecret + `","token":42}`, renewalFailures,
	},
	"POST /v1/multilock/keepalive": {multiKeepalive, `{"lease":"` + fakeLeaseSecret + `"}`, renewalFailures},
	"POST /v1/leases/revoke": {
		"/v1/leases/revoke", `{"lease":"` + fakeLeaseSecret + `"}`, []int{404, 422, 429, 500, 503, 504},
	},
	"GET " + lockPathPattern + "/history": {"/v1/namespaces/jobs/locks/nightly/history", "", []int{500, 503}},
	"POST " + lockPathPattern + "/clear-rank": {
		"/v1/namespaces/jobs/locks/nightly/clear-rank", `{"reason":"reset"}`, []int{422, 429, 500, 503, 504},
	},
	"POST " + lockPathPattern + "/force-release": {"/v1/namespaces/jobs/locks/nightly/force-release", `{"reason":"stuck"}`, []int{409, 422, 429, 500, 503, 504}},
	"GET " + lockPathPattern:                     {"/v1/namespaces/jobs/locks/nightly", "", reads},
	"GET /v1/namespaces/{namespace}/locks":       {"/v1/namespaces/jobs/locks", "", reads},
	"GET /v1/jobs":                               {"/v1/jobs?monitored=true", "", []int{404, 500, 503, 504}},
	"GET /v1/waits":                              {"/v1/waits?limit=5", "", reads},
	"GET /v1/namespaces":                         {"/v1/namespaces", "", reads},
	"GET /v1/namespaces/{namespace}/events":      {"/v1/namespaces/jobs/events", "", []int{500, 503}},
	"POST /v1/leases":                            {"/v1/leases", `{}`, []int{404, 422, 429, 500, 503, 504}},
	"GET /v1/leases":                             {"/v1/leases", "", reads},
	"GET /v1/leases/{lease}":                     {"/v1/leases/" + fakeLeaseSecret, "", []int{404, 500, 503, 504}},
	"DELETE /v1/leases/{lease}":                  {"/v1/leases/" + fakeLeaseSecret, "", []int{404, 422, 429, 500, 503, 504}},
	"POST /v1/leases/{lease}/force-release":      {"/v1/leases/" + fakeID.String() + "/force-release", `{"reason":"dead"}`, []int{404, 422, 429, 500, 503, 504}},
	"POST /v1/leases/{lease}/keepalive":          {"/v1/leases/" + fakeLeaseSecret + "/keepalive", "", []int{404, 500, 503, 504}},
	"POST /v1/leases/keepalive":                  {"/v1/leases/keepalive", `{"leases":["` + fakeLeaseSecret + `","x"]}`, nil},
	"POST /v1/multilock/acquire":                 {multiAcquire, `{"locks":[{"namespace":"jobs","lock":"a"}]}`, changes},
	"POST /v1/multilock/release":                 {multiRelease, `{"lease":"` + fakeLeaseSecret + `","locks":[{"namespace":"jobs","lock":"a"}]}`, changes},
	"POST " + batchPath:                          {batchPath, batchBody("", releaseOp), []int{500, 503}},
	"GET /v1/cluster":                            {"/v1/cluster", "", reads},
	"GET /v1/cluster/ring":                       {"/v1/cluster/ring?namespace=jobs", "", reads},
	"GET /v1/cluster/transactions":               {"/v1/cluster/transactions", "", reads},
	"DELETE " + nodePathPattern:                  {"/v1/cluster/nodes/n3", "", changes},
	"POST " + nodePathPattern + "/drain":         {"/v1/cluster/nodes/n3/drain", "", changes},
	"DELETE " + nodePathPattern + "/drain":       {"/v1/cluster/nodes/n3/drain", "", changes},
	"PUT " + nodePathPattern + "/weight":         {"/v1/cluster/nodes/n3/weight", `{"weight":2}`, changes},
	"PUT /v1/cluster/replicas":                   {"/v1/cluster/replicas", `{"replicas":5}`, []int{409, 422, 429, 500, 503, 504}},
	"POST /v1/cluster/groups":                    {"/v1/cluster/groups", `{"add":4}`, []int{409, 422, 429, 500, 503, 504}},
	"DELETE " + groupPathPattern:                 {"/v1/cluster/groups/2", "", changes},
	"POST " + groupPathPattern + "/reset":        {"/v1/cluster/groups/2/reset", `{"lost":["n2"],"accept_data_loss":true}`, changes},
	"POST " + groupPathPattern + "/leader":       {"/v1/cluster/groups/0/leader", `{"node":"n2"}`, []int{404, 409, 500, 503, 504}},
	"GET " + changesPath:                         {changesPath, "", reads},
	"GET " + changesPath + "/{change}":           {changesPath + "/7%2Fa", "", []int{404, 500, 503, 504}},
	"DELETE " + changesPath + "/{change}":        {changesPath + "/7%2Fa", "", []int{404, 409, 500, 503, 504}},
	"GET /v1/cluster/activity":                   {"/v1/cluster/activity", "", reads},
	"GET /v1/cluster/moves":                      {"/v1/cluster/moves", "", reads},
	"GET /v1/cluster/backup":                     {"/v1/cluster/backup", "", reads},
	"GET /v1/access":                             {"/v1/access", "", nil},
	"GET /v1/whoami":                             {"/v1/whoami", "", nil},
	"GET /v1/access/check":                       {"/v1/access/check?name=ci&needs=read", "", nil},
	"POST /v1/access/tokens":                     {"/v1/access/tokens", `{"name":"ci","rules":["read"]}`, []int{409, 422, 429, 500, 503, 504}},
	"DELETE /v1/access/tokens/{token}":           {"/v1/access/tokens/" + string(fakeToken.ID), "", []int{404, 409, 422, 429, 500, 503, 504}},
	"POST /v1/access/tokens/{token}/rotate":      {"/v1/access/tokens/" + string(fakeToken.ID) + "/rotate", "", []int{404, 409, 422, 429, 500, 503, 504}},
	"PUT /v1/access/grants/{name}":               {"/v1/access/grants/spiffe:%2F%2Fci%2F*", `{"rules":["read"]}`, []int{409, 422, 429, 500, 503, 504}},
	"GET /v1/access/issuers":                     {issuersPath, "", nil},
	"PUT /v1/access/issuers/{issuer}":            {issuersPath + "/ci", exampleIssuer, []int{409, 422, 429, 500, 503, 504}},
	"DELETE /v1/access/issuers/{issuer}":         {issuersPath + "/ci", "", []int{404, 409, 422, 429, 500, 503, 504}},
	"POST /v1/access/secure":                     {"/v1/access/secure", "", []int{422, 429, 500, 503, 504}},
	"DELETE /v1/access/invitations/{invitation}": {"/v1/access/invitations/" + string(fakeInvitation.ID()), "", changes},
	"POST /v1/access/invitations":                {"/v1/access/invitations", `{"node":"n2"}`, []int{409, 422, 429, 500, 503, 504}},
	"POST /v1/access/rotate-authority":           {"/v1/access/rotate-authority", "", []int{409, 422, 429, 500, 503, 504}},
	"POST /v1/access/rotate-lease-key":           {"/v1/access/rotate-lease-key", "", []int{409, 422, 429, 500, 503, 504}},
	"GET /healthz":                               {"/healthz", "", nil},
	"GET /readyz":                                {"/readyz", "", nil},
	"GET /metrics":                               {"/metrics", "", nil},
	"GET /openapi.yaml":                          {"/openapi.yaml", "", nil},
	"GET /clients/lockd.py":                      {"/clients/lockd.py", "", nil},
	"GET /clients/lockd_asyncio.py":              {"/clients/lockd_asyncio.py", "", nil},
	"GET /ui/{page}":                             {"/ui/", "", reads},
	"GET /ui/leases/{lease}":                     {"/ui/leases/" + fakeID.String(), "", reads},
	"POST /ui/leases/{lease}":                    {"/ui/leases/" + fakeID.String(), "reason=dead", reads},
	"GET /ui/locks/{namespace}/{lock}":           {"/ui/locks/jobs/nightly", "", reads},
	"POST /ui/locks/{namespace}/{lock}":          {"/ui/locks/jobs/nightly", "token=42&reason=stuck", reads},
}

// Every route and every status that the server sends is documented, the server sends
// every documented one, and the responses match their schemas.
func TestTheServerIsAsDocumented(t *testing.T) {
	t.Parallel() // some refusals take half a second
	d := readDocument(t)
	documented := d.operations()
	for _, rt := range everyRoute() {
		name := rt.method + " " + rt.path
		statuses, ok := documented[name]
		if !ok {
			t.Errorf("%s is not documented", name)
			continue
		}
		delete(documented, name)
		if needs := d.at("paths", rt.path, strings.ToLower(rt.method)).(map[string]any)["x-lockd-needs"]; needs != string(rt.needs) {
			t.Errorf("%s needs %q, documented %q", name, rt.needs, needs)
		}
		if other, _ := d.operation(t, rt)["x-lockd-or-needs"].(string); other != string(rt.orNeeds) {
			t.Errorf("%s also admits %q, documented %q", name, rt.orNeeds, other)
		}
		t.Run(name, func(t *testing.T) {
			seen := answers(t, d, rt, examples[name])
			slices.Sort(seen)
			if seen = slices.Compact(seen); !slices.Equal(seen, statuses) {
				t.Errorf("answered %v, documented %v", seen, statuses)
			}
		})
	}
	for name := range documented {
		t.Errorf("%s is documented and has no route", name)
	}
}

// limit returns the maximum length of the request body.
func (e example) limit() int {
	if e.path == batchPath {
		return maxBatchBodyBytes
	}
	if slices.Contains([]string{multiAcquire, multiKeepalive, multiRelease, "/v1/leases/keepalive"}, e.path) {
		return maxLongBodyBytes
	}
	return maxBodyBytes
}

// answers sends valid and invalid requests to a route, checks the responses and returns
// their statuses.
func answers(t *testing.T, d *document, rt *route, e example) (statuses []int) {
	svc := new(fakeService)
	if strings.HasPrefix(rt.path, "/v1/access") { // of an open cluster, only an operator may change it
		svc.policy = adminPolicy()
	}
	ask := func(n *node, path, body string, headers ...string) {
		t.Helper()
		a := n.ask(rt.method, path, body, headers...)
		d.check(t, rt, a)
		statuses = append(statuses, a.status)
	}
	n := start(t, svc, func(c *Config) { c.ClusterID = func() string { return "ours" } })
	ask(n, e.path, e.body)
	ask(n, e.path, e.body, clusterHeader, "another")
	ask(n, e.path, e.body, "Origin", "http://evil.example")
	if rt.needs != needsNothing {
		ask(n, e.path, e.body, "Authorization", "Bearer lockd_nonsense")
		svc.setPolicyErr(failures[503])
		ask(n, e.path, e.body)
		svc.setPolicyErr(nil)
	}
	if !rt.checksOwnQuery {
		separator := "?"
		if strings.Contains(e.path, "?") {
			separator = "&"
		}
		ask(n, e.path+separator+"typo=1", e.body)
	}
	if slices.Contains(rt.knownParams, "dry_run") {
		ask(n, e.path+"?dry_run=true", e.body)
	}
	if e.path == acquirePath {
		svc.fail(&lease.SupersededError{Lease: fakeID, Owner: "ann"})
		ask(n, e.path, `{"supersede":true,"wait":"1s"}`)
	}
	if slices.Contains(rt.knownParams, cancelParam) {
		svc.fail(lease.ErrWithdrawn)
		ask(n, e.path+"?cancel=true", e.body, idempotencyHeader, "k")
		ask(n, e.path, e.body, idempotencyHeader, "k")
		svc.fail(nil)
	}
	if rt.method != http.MethodGet {
		ask(n, e.path, strings.Repeat(" ", e.limit()+1))
	}
	for _, status := range e.failures {
		svc.fail(e.failure(status))
		ask(n, e.path, e.body)
		svc.fail(nil)
	}
	if rt.needs == access.Read || rt.needs == access.Lock {
		limited := start(t, svc, func(c *Config) { c.Quotas.RequestsPerSecond = 1 })
		for statuses[len(statuses)-1] != http.StatusTooManyRequests {
			ask(limited, e.path, e.body)
		}
	}
	switch rt.path {
	case batchPath: // only its acquires count against the rate
		limited := start(t, svc, func(c *Config) { c.Quotas.RequestsPerSecond = 1 })
		for statuses[len(statuses)-1] != http.StatusTooManyRequests {
			ask(limited, e.path, batchBody("", acquireOp))
		}
	case "/readyz":
		svc.notReady = []api.GroupNotReady{{Group: 1, Reason: "no leader"}}
		ask(n, e.path, "")
	case "/v1/leases/keepalive": // only a missing key of the cluster makes the whole request fail
		for _, status := range []int{500, 503} {
			ask(start(t, &fakeService{leaseKeys: func() (*access.LeaseKeys, error) { return nil, failures[status] }}), e.path, e.body)
		}
	}
	return statuses
}

// fail makes every method return err.
func (f *fakeService) fail(err error) {
	f.err, f.do = err, nil
	if err != nil {
		f.do = func(context.Context, *leasepb.Command) (*leasepb.Result, error) { return nil, err }
	}
}

// Responses that only special requests get also match the documentation.
func TestRarerAnswersAreAsDocumented(t *testing.T) {
	d := readDocument(t)
	svc := new(fakeService)
	n := start(t, svc)
	routeOf := func(name string) *route {
		for _, rt := range n.server.allRoutes() {
			if rt.method+" "+rt.path == name {
				return rt
			}
		}
		t.Fatalf("no route %s", name)
		return nil
	}
	acquire := routeOf("POST " + lockPathPattern + "/acquire")
	d.check(t, acquire, n.ask("POST", acquirePath, `{"mode":"permit","permits":2,"limit":3,"metadata":{"a":"b"},"owner":"ä"}`))
	d.check(t, acquire, n.ask("POST", acquirePath, `{"ttl":3}`))
	d.check(t, routeOf("POST "+batchPath), n.ask("POST", batchPath, batchBody(testLane, releaseOp, forgedReleaseOp, `{}`)))
	newKey := start(t, &fakeService{leaseKeys: func() (*access.LeaseKeys, error) { return keysUpTo(1<<63, 0), nil }})
	d.check(t, routeOf("POST /v1/leases/{lease}/keepalive"), newKey.ask("POST", "/v1/leases/"+newLeaseProofs(keysUpTo(0)).leaseSecret(fakeID)+"/keepalive", ""))
	release := routeOf("POST " + lockPathPattern + "/release")
	cancelled := &lease.LockHeldError{Cancelled: true}
	for _, err := range []error{heldError(fakeLock("jobs", "nightly")), heldError(), cancelled, lease.ErrModeConflict} {
		svc.fail(err)
		d.check(t, acquire, n.ask("POST", acquirePath, ""))
		d.check(t, routeOf("POST /v1/multilock/acquire"), n.ask("POST", multiAcquire, `{"locks":[{"namespace":"jobs","lock":"a"}]}`))
	}
	svc.do = func(context.Context, *leasepb.Command) (*leasepb.Result, error) {
		return &leasepb.Result{Cancelled: true}, nil
	}
	d.check(t, release, n.ask("POST", "/v1/namespaces/jobs/locks/nightly/release", `{"lease":"`+fakeLeaseSecret+`"}`))
	svc.fail(nil)
	svc.lock = func(_ context.Context, r api.LockRead) (*leasepb.LockView, time.Duration, error) {
		return &leasepb.LockView{Namespace: r.Namespace, Lock: r.Lock}, 0, nil
	}
	d.check(t, routeOf("GET "+lockPathPattern), n.ask("GET", "/v1/namespaces/jobs/locks/a%2Fb", ""))
}

func TestTheDocumentNamesTheCodesOfTheTable(t *testing.T) {
	d := readDocument(t)
	var documented []string
	for _, code := range d.at("components", "schemas", "Problem", "properties", "code", "enum").([]any) {
		documented = append(documented, code.(string))
	}
	var codes []string
	for _, p := range problemMappings {
		codes = append(codes, p.code)
	}
	slices.Sort(codes)
	if codes = slices.Compact(codes); !slices.Equal(documented, codes) {
		t.Errorf("documented %v, answered %v", documented, codes)
	}
}

// The documented query parameters are those that the routes accept, and every reference
// in the document has a target.
func TestTheDocumentsParameters(t *testing.T) {
	d := readDocument(t)
	n := start(t, new(fakeService))
	for _, rt := range n.server.allRoutes() {
		var query []string
		parameters, _ := d.at("paths", rt.path, strings.ToLower(rt.method)).(map[string]any)["parameters"].([]any)
		for _, p := range parameters {
			if p := d.resolve(p).(map[string]any); p["in"] == "query" {
				query = append(query, fmt.Sprint(p["name"]))
			}
		}
		slices.Sort(query)
		taken := slices.Sorted(slices.Values(rt.knownParams))
		if !slices.Equal(query, taken) {
			t.Errorf("%s %s takes %v, documented %v", rt.method, rt.path, taken, query)
		}
	}
	for name := range d.at("components", "schemas").(map[string]any) {
		if _, err := d.compiler.Compile(documentURL + "#/components/schemas/" + name); err != nil {
			t.Error(err)
		}
	}
}

// Generators name their methods after operationId, and send credentials only where security asks for them.
func TestOperationsHaveIDsAndSecurity(t *testing.T) {
	d := readDocument(t)
	requirements, _ := d.at("security").([]any)
	if len(requirements) == 0 {
		t.Error("the document has no security requirements")
	}
	for _, requirement := range requirements {
		for scheme := range requirement.(map[string]any) {
			if d.at("components", "securitySchemes", scheme) == nil {
				t.Errorf("the security scheme %s is not defined", scheme)
			}
		}
	}
	for _, rt := range everyRoute() {
		operation := d.operation(t, rt)
		if operation["operationId"] == nil {
			t.Errorf("%s %s has no operationId", rt.method, rt.path)
		}
		if summary, _ := operation["summary"].(string); summary == "" {
			t.Errorf("%s %s has no summary", rt.method, rt.path)
		}
		// The web pages need no rule themselves, but pass their visitor's credentials to the API.
		isPublic := rt.needs == needsNothing && !strings.HasPrefix(rt.path, guard.WebPagesPath)
		own, overrides := operation["security"].([]any)
		if overrides != isPublic || len(own) > 0 {
			t.Errorf("%s %s: security is %v, but public is %v", rt.method, rt.path, operation["security"], isPublic)
		}
	}
}

// The server accepts each documented field of a request, and requires a body exactly where the document does. It also
// accepts the documented defaults, which some generated clients send for the fields that their user did not set.
func TestRequestBodiesAreAsDocumented(t *testing.T) {
	d := readDocument(t)
	for _, rt := range everyRoute() {
		requestBody, _ := d.operation(t, rt)["requestBody"].(map[string]any)
		content, _ := requestBody["content"].(map[string]any)
		media, isJSON := content["application/json"].(map[string]any)
		if !isJSON {
			continue
		}
		name := rt.method + " " + rt.path
		t.Run(name, func(t *testing.T) {
			svc := new(fakeService)
			if strings.HasPrefix(rt.path, "/v1/access") {
				svc.policy = adminPolicy()
			}
			n, e := start(t, svc), examples[name]
			isRequired := requestBody["required"] == true
			if a := n.ask(rt.method, e.path, ""); (a.status == http.StatusBadRequest) != isRequired {
				t.Errorf("required is %v, but an empty body gets %d %s", isRequired, a.status, a.text)
			}

			fields := make(map[string]any)
			for field, schema := range d.resolve(media["schema"]).(map[string]any)["properties"].(map[string]any) {
				fields[field] = schema.(map[string]any)["default"] // null if there is none
			}
			if err := json.Unmarshal([]byte(cmp.Or(e.body, "{}")), &fields); err != nil {
				t.Fatal(err)
			}
			body, err := json.Marshal(fields)
			if err != nil {
				t.Fatal(err)
			}
			if a := n.ask(rt.method, e.path, string(body)); a.status >= http.StatusBadRequest {
				t.Errorf("%s gets %d %s", body, a.status, a.text)
			}
		})
	}
}

// exampleIssuer has its keys with it, so that no test fetches them.
const exampleIssuer = `{"url":"https://ci.example","audience":"lockd","jwks":{"keys":[{"kty":"EC","crv":"P-256",
	"x":"OtJ1S3E2UyalOOEhIu1cnndp4BqFio-tdOFsDHyFJxk","y":"8sZJNI2RUJybh7Cp7kSfmOQ4uvCVUpulXFM5BPO5sd0"}]}}`

// Generators turn a boolean constant into an enumeration, which ogen refuses and C# cannot compile.
func TestSchemasHaveNoBooleanConstants(t *testing.T) {
	_, schemas, _ := strings.Cut(string(api.OpenAPI), "\n  schemas:\n")
	if found := regexp.MustCompile(`.*(const: |enum: \[)(true|false).*`).FindString(schemas); found != "" || schemas == "" {
		t.Errorf("say it in the description instead: %s", found)
	}
}
