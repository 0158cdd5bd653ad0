package httpapi

import (
	"context"
	"iter"
	"net/http"
	"slices"
	"strings"
	"testing"

	"lockd/api"
	"lockd/internal/access"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// hiddenMark is a part of every text that only a reader of all locks may see.
const hiddenMark = "classified"

var hiddenLocks = []api.LockName{{Namespace: hiddenMark, Lock: "nightly"}, {Namespace: "jobs", Lock: hiddenMark}}

// tellingService adds hidden locks to every result that can have them.
type tellingService struct {
	*fakeService
	home     string // of its lease
	refuses  bool   // commands fail, because hidden locks are held
	patterns []lease.LockPattern
}

func hiddenGrants() (grants []*leasepb.Grant) {
	for _, l := range hiddenLocks {
		grants = append(grants, &leasepb.Grant{Namespace: l.Namespace, Lock: l.Lock, Owner: hiddenMark, Token: 7})
	}
	return grants
}

func hiddenView(l api.LockName) *leasepb.LockView {
	v := fakeLock(l.Namespace, l.Lock)
	v.Holders[0].Owner = hiddenMark
	return v
}

func (s *tellingService) ExecuteCommand(_ context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
	if s.refuses && cmd.GetCreateLease() == nil {
		views := []*leasepb.LockView{hiddenView(hiddenLocks[0]), hiddenView(hiddenLocks[1])}
		return nil, lease.ResultError(&leasepb.Result{Code: leasepb.Code_LOCK_HELD, BlockingLocks: views})
	}
	result := fakeResult(cmd)
	if cmd.GetEndLease() != nil || cmd.GetRelease() != nil && len(cmd.GetRelease().Locks) == 0 {
		result.Released = append(hiddenGrants(), result.Released...)
	}
	return result, nil
}

func (s *tellingService) Keepalive(ctx context.Context, ids []lease.ID) []lease.KeepaliveResult {
	results := s.fakeService.Keepalive(ctx, ids)
	for i := range results {
		for _, l := range hiddenLocks {
			ref := &leasepb.LockRef{Namespace: l.Namespace, Lock: l.Lock}
			lost := &leasepb.LostLock{Lock: ref, Token: 7, Reason: hiddenMark}
			results[i].LostLocks = append(results[i].LostLocks, lost)
			results[i].LostCount++
		}
	}
	return results
}

func (s *tellingService) KeepaliveLocks(ctx context.Context, id lease.ID, _ []*lease.LockCheck) lease.KeepaliveResult {
	return s.Keepalive(ctx, []lease.ID{id})[0]
}

func (s *tellingService) ReadLease(_ context.Context, id lease.ID) (*leasepb.LeaseView, error) {
	v := fakeLease(id)
	v.Namespace, v.Owner = s.home, hiddenMark
	if s.home == hiddenMark {
		v.MadeBy, v.Metadata = hiddenMark, []*leasepb.MetadataPair{{Key: "job", Value: hiddenMark}}
	}
	v.Locks, v.Waiting = append(hiddenGrants(), v.Locks...), append(hiddenGrants(), v.Waiting...)
	return v, nil
}

func (s *tellingService) ListLeases(ctx context.Context, o lease.ListOptions) ([]*leasepb.LeaseView, string, error) {
	s.patterns = o.Patterns
	v, err := s.ReadLease(ctx, fakeID)
	return []*leasepb.LeaseView{v, {Lease: fakeID[:], Namespace: hiddenMark, Owner: hiddenMark}}, "", err
}

func (s *tellingService) ListLocks(_ context.Context, page api.LocksPage) ([]*leasepb.LockView, string, error) {
	if page.Namespace != "jobs" {
		return []*leasepb.LockView{hiddenView(hiddenLocks[0])}, "", nil
	}
	return []*leasepb.LockView{hiddenView(hiddenLocks[1]), fakeLock("jobs", "nightly")}, "", nil
}

func (s *tellingService) ListJobs(ctx context.Context, o lease.JobListOptions) (lease.JobPage, error) {
	page, err := s.fakeService.ListJobs(ctx, o)
	for _, l := range hiddenLocks {
		page.Jobs = append(page.Jobs, &leasepb.JobView{Lock: hiddenView(l), IsMonitored: true})
	}
	return page, err
}

func (s *tellingService) ListNamespaces(context.Context, string, int) ([]string, string, error) {
	return []string{hiddenMark, "jobs"}, "", nil
}

func (s *tellingService) ListWaits(ctx context.Context, limit int) (api.Waits, bool, error) {
	v, more, err := s.fakeService.ListWaits(ctx, limit)
	for _, l := range hiddenLocks {
		behind := []api.WaitHolder{{Owner: hiddenMark}}
		v.Waits = append(v.Waits, api.Wait{LockName: l, Owner: hiddenMark, Behind: behind})
		v.Deadlocks = append(v.Deadlocks, []api.DeadlockedLease{v.Deadlocks[0][0], {Owner: hiddenMark, WaitsFor: l}})
	}
	return v, more, err
}

func (s *tellingService) ListTransactions(context.Context) (v api.Transactions, err error) {
	visible := api.LockName{Namespace: "jobs", Lock: "nightly"}
	v.Transactions = []api.Transaction{{Locks: []api.LockName{visible}, WaitingFor: []string{hiddenMark}}}
	for _, l := range hiddenLocks {
		v.Transactions = append(v.Transactions, api.Transaction{Locks: []api.LockName{visible, l}})
		v.Intents = append(v.Intents, api.Intent{LockName: l})
	}
	return v, nil
}

func (s *tellingService) PlanChange(context.Context, api.ChangeRequest) (api.Plan, error) {
	return api.Plan{LargeNamespaces: []api.LargeNamespace{{Namespace: hiddenMark, Group: 2, Records: 800_000}}}, nil
}

func (s *tellingService) WatchEvents(context.Context, api.EventsRead) (iter.Seq2[*leasepb.Event, bool], error) {
	return func(yield func(*leasepb.Event, bool) bool) {
		yield(&leasepb.Event{Index: 1, Lease: fakeID[:], Namespace: "jobs", Lock: hiddenMark, Owner: hiddenMark}, false)
	}, nil
}

// routesWithOtherNames can return names that the request does not have. tellingService must make each of them do so.
var routesWithOtherNames = []string{
	"POST " + lockPathPattern + "/acquire", "POST " + lockPathPattern + "/release",
	"POST " + lockPathPattern + "/clear-rank", "GET /v1/jobs",
	"POST " + lockPathPattern + "/force-release", "POST /v1/multilock/acquire", "POST /v1/multilock/release",
	"GET /v1/namespaces", "GET /v1/namespaces/{namespace}/locks", "GET /v1/namespaces/{namespace}/events",
	"GET /v1/leases", "GET /v1/leases/{lease}", "DELETE /v1/leases/{lease}", "POST /v1/leases/{lease}/force-release",
	"POST /v1/leases/keepalive", "POST /v1/leases/{lease}/keepalive", "GET /v1/waits", "GET /v1/cluster/transactions",
	"POST " + lockPathPattern + "/keepalive", "POST /v1/multilock/keepalive", "POST /v1/leases/revoke",
	"GET /v1/cluster", "GET /ui/{page}", "GET " + webLockPattern, "POST " + webLockPattern,
	"GET " + webLeasePattern, "POST " + webLeasePattern, "POST /v1/cluster/groups", "DELETE " + groupPathPattern,
}

// routesWithoutOtherNames return at most what the request has named, or the owners of a lock that they need a rule for.
var routesWithoutOtherNames = []string{
	"POST " + batchPath, "GET " + lockPathPattern, "GET " + lockPathPattern + "/verify",
	"POST " + lockPathPattern + "/verify", "GET " + lockPathPattern + "/history", "POST /v1/leases",
	"GET /v1/cluster/ring", "GET /v1/cluster/moves", "GET /v1/cluster/activity",
	"GET " + changesPath, "GET " + changesPath + "/{change}", "DELETE " + changesPath + "/{change}",
	"DELETE " + nodePathPattern, "POST " + nodePathPattern + "/drain", "DELETE " + nodePathPattern + "/drain",
	"PUT " + nodePathPattern + "/weight", "PUT /v1/cluster/replicas",
	"POST " + groupPathPattern + "/reset", "POST " + groupPathPattern + "/leader",
	"GET /healthz", "GET /readyz", "GET /openapi.yaml", "GET /clients/lockd.py", "GET /clients/lockd_asyncio.py",
	"GET /v1/whoami",
	"GET /metrics", // has only the namespaces that the operator publishes with --metrics-namespaces
}

// moreRequests reach what the example of a route does not.
var moreRequests = map[string][]example{
	"POST /v1/multilock/release": {{path: multiRelease, body: `{"lease":"` + fakeLeaseSecret + `"}`}},
	"GET /v1/leases":             {{path: "/v1/leases?owner=e"}},
	"GET /v1/leases/{lease}":     {{path: "/v1/leases/" + fakeID.String()}},
	"POST /v1/cluster/groups":    {{path: "/v1/cluster/groups?dry_run=true", body: `{"add":1}`}},
	"DELETE " + groupPathPattern: {{path: "/v1/cluster/groups/2?dry_run=true"}},
	"GET /ui/{page}":             {{path: "/ui/locks"}, {path: "/ui/locks?search=e"}, {path: "/ui/cluster"}, {path: "/ui/jobs"}},
}

func TestNoRouteNamesWhatItsCallerMayNotRead(t *testing.T) {
	const admin = "admin"
	secrets, tokens := make(map[string]string), []access.Token(nil)
	for i, rules := range []string{
		admin, "metrics", "operate", "read:jobs/nightly", "lock:jobs/n* lock:jobs/a", "read:other", "force:other",
		"force:jobs/nightly", "read:jobs/nightly force:jobs/nightly",
	} {
		text, token := tokenFor(byte(i+1), "caller", strings.Fields(rules)...)
		secrets[rules], tokens = text, append(tokens, token)
	}
	var nodes []*node
	for _, s := range []*tellingService{{home: "jobs"}, {home: hiddenMark}, {home: "jobs", refuses: true}} {
		s.fakeService = &fakeService{policy: policyOf(tokens...)}
		nodes = append(nodes, prepare(t, s))
	}
	for _, rt := range nodes[0].server.allRoutes() {
		name := rt.method + " " + rt.path
		hasNames := slices.Contains(routesWithOtherNames, name)
		if rt.needs == access.Admin || rt.needs == access.Backup {
			continue // these verbs cover all locks
		}
		if !hasNames && !slices.Contains(routesWithoutOtherNames, name) {
			t.Errorf("%s is new: add it to routesWithOtherNames or routesWithoutOtherNames", name)
			continue
		}
		adminSeesNames := false
		for _, e := range append([]example{examples[name]}, moreRequests[name]...) {
			for _, n := range nodes {
				for rules, secret := range secrets {
					headers := append(bearer(secret), "Content-Type", "application/x-www-form-urlencoded")
					a := n.call(rt.method, e.path, e.body, headers...)
					var response strings.Builder
					a.header.Write(&response)
					switch isNamed := strings.Contains(response.String()+a.text, hiddenMark); {
					case a.status == http.StatusInternalServerError:
						t.Errorf("%s %s by %q fails: %s", rt.method, e.path, rules, n.logs)
					case rules == admin:
						adminSeesNames = adminSeesNames || isNamed
					case isNamed:
						t.Errorf("%s %s by %q names a secret: %d %s", rt.method, e.path, rules, a.status, a.text)
					}
				}
			}
		}
		if adminSeesNames != hasNames {
			t.Errorf("%s is in the wrong list, or tellingService lacks its data: an admin sees names: %v",
				name, adminSeesNames)
		}
	}
}

// startTelling returns a server, and the headers of a caller with some rules.
func startTelling(t *testing.T, s *tellingService, rules ...string) (*node, []string) {
	text, token := tokenFor(1, "ci", rules...)
	s.fakeService = &fakeService{policy: policyOf(token)}
	return prepare(t, s), bearer(text)
}

// S1: a holder must stop, whether its client looks for any entry, or for its own lock and then at the count.
func TestS1HiddenLossIsReported(t *testing.T) {
	const nameless = `{"namespace":"","lock":"","token":7,"reason":"` + hiddenLossReason + `"}`
	for rule, want := range map[string]string{
		"metrics": `"lost":[` + nameless + `],"lost_count":2`,
		"read:jobs": `"lost":[{"namespace":"jobs","lock":"classified","token":7,"reason":"classified"},` +
			nameless + `],"lost_count":3`,
	} {
		n, caller := startTelling(t, &tellingService{}, rule)
		renewal := `{"lease_id":"` + fakeID.String() + `","ttl":"30s","expires_in_ms":30000,` + want + `}`
		n.call("POST", "/v1/leases/"+fakeLeaseSecret+"/keepalive", "", caller...).wantJSON(http.StatusOK, renewal)
		n.call("POST", "/v1/leases/keepalive", `{"leases":["`+fakeLeaseSecret+`"]}`, caller...).
			wantJSON(http.StatusOK, `{"results":[`+renewal+`]}`)
	}
}

func TestHiddenReleasesAreCounted(t *testing.T) {
	n, caller := startTelling(t, &tellingService{}, "lock:jobs/nightly")
	n.call("DELETE", "/v1/leases/"+fakeLeaseSecret, "", caller...).
		wantJSON(http.StatusOK, `{"released":[{"namespace":"jobs","lock":"nightly","token":42}],"released_count":3}`)
}

func TestRefusalToForceALeaseNamesASufficientRule(t *testing.T) {
	for rules, want := range map[string]string{"force:jobs": "force", "force:jobs read": "force:" + hiddenMark} {
		n, caller := startTelling(t, &tellingService{home: hiddenMark}, strings.Fields(rules)...)
		a := n.call("POST", "/v1/leases/"+fakeID.String()+"/force-release", `{"reason":"dead"}`, caller...)
		if needs := a.wantProblem(http.StatusForbidden, "forbidden")["needs"]; needs != want {
			t.Errorf("%s needs %q, want %q", rules, needs, want)
		}
	}
}

func TestLeasesAreSearchedByTheCallersRules(t *testing.T) {
	s := &tellingService{home: hiddenMark}
	n, caller := startTelling(t, s, "lock:jobs/n*", "metrics", "read:team-*")
	if leases := n.call("GET", "/v1/leases", "", caller...).object()["leases"].([]any); len(leases) != 1 {
		t.Errorf("the leases are %v", leases)
	}
	want := []lease.LockPattern{{Namespace: "jobs", Lock: "n*"}, {Namespace: "team-*"}}
	if !slices.Equal(s.patterns, want) {
		t.Errorf("the patterns are %v, want %v", s.patterns, want)
	}
	n.call("GET", "/v1/leases?namespace="+hiddenMark, "", caller...).wantJSON(http.StatusOK, `{"leases":[]}`)
}
