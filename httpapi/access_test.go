package httpapi

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"iter"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/internal/access"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// tokenFor returns a token with some rules, and what the cluster knows about it.
func tokenFor(number byte, name string, rules ...string) (text string, t access.Token) {
	parsed, err := access.ParseRules(rules)
	if err != nil {
		panic(err)
	}
	text, id, hash := access.NewToken([access.TokenRandomBytes]byte{number, 9: number})
	return text, access.Token{ID: id, Name: name, Rules: parsed, Hash: hash, ExpiresAt: time.Now().Add(24 * time.Hour), MadeBy: "admin"}
}

// policyOf returns the policy of a secured cluster with some tokens.
func policyOf(tokens ...access.Token) *access.Policy {
	slices.SortFunc(tokens, func(a, b access.Token) int { return strings.Compare(string(a.ID), string(b.ID)) })
	return &access.Policy{Tokens: tokens, Authorities: fakeAuthority()}
}

func bearer(token string) []string { return []string{"Authorization", "Bearer " + token} }

// changesSeen counts the calls of the Service that can change something.
func (f *fakeService) changesSeen() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.commands) + len(f.asked) + len(f.changes) + len(f.graces)
}

// policyService knows only who may do what. Every other call panics.
type policyService struct {
	Service
	policy *access.Policy
}

func (s policyService) AccessPolicy(context.Context) (*access.Policy, error) { return s.policy, nil }

func (s policyService) AccessChanged() <-chan struct{} { return nil }

// Every route refuses every caller that has no rule for it, before it asks the cluster for anything
// else than the policy.
func TestEveryRouteRefusesEveryWrongCaller(t *testing.T) {
	lead, backup := false, false
	svc := &fakeService{
		lead:   func(context.Context, uint64, string) error { lead = true; return nil },
		backup: func(context.Context, io.Writer) error { backup = true; return nil },
	}
	secrets, policy := make(map[string]string), []access.Token(nil)
	add := func(name string, change func(*access.Token), rules ...string) {
		text, token := tokenFor(byte(len(secrets)+1), name, rules...)
		if change != nil {
			change(&token)
		}
		secrets[name] = text
		policy = append(policy, token)
	}
	for _, v := range []string{"read", "lock", "force", "operate", "backup", "metrics", "admin"} {
		add(v, nil, v)
	}
	for _, v := range []string{"read", "lock", "force"} {
		add(v+" elsewhere", nil, v+":other", v+":jobs/other")
	}
	add("expired", func(t *access.Token) { t.ExpiresAt = time.Now().Add(-time.Second) }, "admin")
	add("wrong secret", func(t *access.Token) { t.Hash[0]++ }, "admin")
	add("no rules", func(t *access.Token) { t.Rules = nil }, "read")
	svc.policy = policyOf(append(policy, fakeToken)...)
	svc.policy.Invitations = []access.StoredInvitation{fakeInvitation}
	secrets["revoked"], _ = tokenFor(200, "revoked", "admin")
	n, guarded := start(t, svc), start(t, policyService{policy: svc.policy})
	for _, rt := range n.server.allRoutes() {
		name := rt.method + " " + rt.path
		e, ok := examples[name]
		if !ok {
			t.Fatalf("%s has no example", name)
		}
		isRefusedBy := func(n *node, caller string, headers ...string) {
			t.Helper()
			before := svc.changesSeen()
			a := n.ask(rt.method, e.path, e.body, headers...)
			if a.status != http.StatusUnauthorized && a.status != http.StatusForbidden {
				t.Errorf("%s by %s: %d %s", name, caller, a.status, a.text)
			}
			if svc.changesSeen() != before || lead || backup {
				t.Errorf("%s by %s was refused, but done", name, caller)
			}
		}
		isRefused := func(caller string, headers ...string) {
			t.Helper()
			isRefusedBy(guarded, caller, headers...)
		}
		isPage := strings.HasPrefix(rt.path, guard.WebPagesPath) // needs what the page asks the other routes
		if rt.needs == needsNothing && !isPage {
			if a := n.ask(rt.method, e.path, e.body); a.status != http.StatusOK {
				t.Errorf("%s without a token: %d %s", name, a.status, a.text)
			}
			continue
		}
		isRefused("anyone")
		isRefused("a user with a password", "Authorization", "Basic YWRtaW46YWRtaW4=")
		isRefused("two tokens", append(bearer(secrets["admin"]), bearer(secrets["admin"])...)...)
		isRefused("an unknown token", bearer(secrets["revoked"]+"0")...)
		for _, caller := range []string{"expired", "wrong secret", "no rules", "revoked"} {
			if caller != "no rules" || rt.needs != needsIdentity {
				isRefused(caller, bearer(secrets[caller])...)
			}
		}
		if isPage && rt.method == http.MethodPost {
			isRefusedBy(n, "read", bearer(secrets["read"])...) // the page reads the lock first
		}
		if rt.needs == needsName || rt.needs == needsIdentity || isPage {
			continue
		}
		for _, v := range []string{"read", "lock", "force", "operate", "backup", "metrics"} {
			includesRead := v == "lock" || v == "force" || v == "operate" && slices.Contains(operatorReads, name)
			if v != string(rt.needs) && !(includesRead && rt.needs == access.Read) {
				isRefused(v, bearer(secrets[v])...)
			}
		}
		if neighbour, ok := secrets[string(rt.needs)+" elsewhere"]; ok && !slices.Contains(filteredRoutes, name) {
			isRefusedBy(n, string(rt.needs)+" elsewhere", bearer(neighbour)...) // some routes read first which locks a lease has
		}
	}
	// The right callers are not refused.
	for _, rt := range n.server.allRoutes() {
		if e := examples[rt.method+" "+rt.path]; rt.needs != needsNothing && !strings.HasSuffix(rt.path, "/secure") {
			for _, caller := range []string{"admin", strings.NewReplacer("name", "metrics", "identity", "no rules").Replace(string(rt.needs))} {
				if a := n.ask(rt.method, e.path, e.body, bearer(secrets[caller])...); a.status >= 400 {
					t.Errorf("%s %s by %s: %d %s", rt.method, rt.path, caller, a.status, a.text)
				}
			}
		}
	}
}

// Clients of Consul's API prove who they are as those of the REST API do, or with Consul's own
// header.
func TestConsulServerIdentifiesItsCallers(t *testing.T) {
	ci, token := tokenFor(1, "ci", "lock")
	late, expired := tokenFor(2, "late", "lock")
	expired.ExpiresAt = time.Now().Add(-time.Second)
	n := prepare(t, policyService{policy: policyOf(token, expired)})
	n.http.Config = n.server.NewConsulServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c, _ := access.CallerOf(r.Context())
		io.WriteString(w, c.Name+" "+strings.Join(c.Rules.Strings(), " "))
	}))
	n.http.Start()
	const consulHeader = "X-Consul-Token"
	for name, tt := range map[string]struct {
		headers []string
		want    string // of the caller; "": refused
	}{
		"Consul's header":        {[]string{consulHeader, ci}, "ci lock"},
		"the usual header":       {bearer(ci), "ci lock"},
		"both headers":           {append(bearer(ci), consulHeader, late), "ci lock"},
		"both, the other way":    {append(bearer(late), consulHeader, ci), ""},
		"an expired token":       {[]string{consulHeader, late}, ""},
		"a malformed token":      {[]string{consulHeader, ci + "0"}, ""},
		"a token of Consul's":    {[]string{consulHeader, "b1gs33cr3t"}, ""},
		"nothing":                {nil, "anyone "},
		"a page of another site": {append(bearer(ci), "Origin", "http://evil.example"), ""},
		"a name that is rebound": {append(bearer(ci), "Host", "evil.example"), ""},
	} {
		a := n.ask("GET", "/v1/kv/a", "", tt.headers...)
		isRefused := a.status == http.StatusUnauthorized || a.status == http.StatusForbidden
		if isRefused != (tt.want == "") || !isRefused && a.text != tt.want {
			t.Errorf("%s: %d %s", name, a.status, a.text)
		}
	}
}

// operatorReads are the routes with which the commands that change the cluster follow their change.
var operatorReads = []string{
	"GET /v1/cluster", "GET " + changesPath, "GET " + changesPath + "/{change}", "GET /v1/cluster/moves",
}

// filteredRoutes answer everybody who may read anything, and leave out the rest.
var filteredRoutes = []string{
	"GET /v1/jobs",
	"GET /v1/waits", "GET /v1/namespaces", "GET /v1/namespaces/{namespace}/locks", "GET /v1/namespaces/{namespace}/events", "GET /v1/leases",
	"GET /v1/cluster", "GET /v1/cluster/ring", "GET /v1/cluster/transactions", "GET " + changesPath, "GET " + changesPath + "/{change}", "GET /v1/cluster/moves",
}

func TestRefusalsSayWhatIsNeeded(t *testing.T) {
	text, token := tokenFor(1, "ci", "read:jobs")
	n := start(t, &fakeService{policy: policyOf(token)})
	a := n.ask("POST", acquirePath, "", bearer(text)...).wantProblem(http.StatusForbidden, "forbidden")
	if a["needs"] != "lock:jobs/nightly" {
		t.Errorf("the refusal is %v", a)
	}
	r := n.ask("POST", acquirePath, "")
	r.wantProblem(http.StatusUnauthorized, "unauthenticated")
	if r.header.Get("WWW-Authenticate") != "Bearer" {
		t.Errorf("the header is %v", r.header)
	}
	if got := n.ask("GET", "/v1/cluster", "", bearer(text)...).header.Get("Lockd-Token-Expires"); got != token.ExpiresAt.UTC().Format(time.RFC3339) {
		t.Errorf("the token expires at %q", got)
	}
}

// world has more locks, leases and events than one page, and pages of its own size.
type world struct {
	fakeService
	locks map[string][]string // by namespace, in order
	page  int
}

var worldNames = []string{"a", "ab", "abc", "b", "x/y"}

func newWorld(t *rapid.T) *world {
	w := &world{locks: make(map[string][]string), page: rapid.IntRange(1, 4).Draw(t, "page")}
	for _, ns := range []string{"jobs", "job", "other"} {
		for _, l := range worldNames {
			if rapid.Bool().Draw(t, "has") {
				w.locks[ns] = append(w.locks[ns], l)
			}
		}
	}
	w.events = func(_ context.Context, read api.EventsRead) (iter.Seq2[*leasepb.Event, bool], error) {
		return func(yield func(*leasepb.Event, bool) bool) {
			for i, l := range w.locks[read.Namespace] {
				if !yield(&leasepb.Event{Index: uint64(i + 1), Lease: fakeID[:], Namespace: read.Namespace, Lock: l}, false) {
					return
				}
			}
		}, nil
	}
	return w
}

// pageAfter returns the items after a key, as many as a page has, and next.
func pageAfter(keys []string, after string, limit int) (page []string, next string) {
	keys = slices.DeleteFunc(slices.Clone(keys), func(k string) bool { return k <= after })
	if len(keys) > limit {
		return keys[:limit], keys[limit-1]
	}
	return keys, ""
}

func (w *world) ListLocks(_ context.Context, p api.LocksPage) (views []*leasepb.LockView, next string, err error) {
	names, next := pageAfter(w.locks[p.Namespace], p.After, min(p.Limit, w.page))
	for _, l := range names {
		views = append(views, &leasepb.LockView{Namespace: p.Namespace, Lock: l})
	}
	return views, next, nil
}

// ListWaits has one wait for each lock, and a deadlock of each lock with the next one.
func (w *world) ListWaits(_ context.Context, limit int) (v api.Waits, more bool, err error) {
	for _, ns := range slices.Sorted(maps.Keys(w.locks)) {
		for _, l := range w.locks[ns] {
			name := api.LockName{Namespace: ns, Lock: l}
			if n := len(v.Waits); n > 0 {
				v.Deadlocks = append(v.Deadlocks, []api.DeadlockedLease{{WaitsFor: v.Waits[n-1].LockName}, {WaitsFor: name}})
			}
			v.Waits = append(v.Waits, api.Wait{LockName: name})
		}
	}
	v.WaitsCount = new(int64(len(v.Waits)))
	n := min(limit, len(v.Waits))
	more, v.Waits = n < len(v.Waits), v.Waits[:n]
	return v, more, nil
}

func (w *world) ListNamespaces(_ context.Context, after string, limit int) ([]string, string, error) {
	names, next := pageAfter(slices.Sorted(maps.Keys(w.locks)), after, min(limit, w.page))
	return names, next, nil
}

// leaseOf returns the lease that holds all locks of a namespace, and waits for them too.
func (w *world) leaseOf(namespace string) *leasepb.LeaseView {
	id := lease.NewID(namespace, [12]byte{})
	v := &leasepb.LeaseView{Lease: id[:], Namespace: namespace}
	for _, l := range w.locks[namespace] {
		v.Locks = append(v.Locks, &leasepb.Grant{Namespace: namespace, Lock: l})
		v.Waiting = append(v.Waiting, &leasepb.Grant{Namespace: namespace, Lock: l})
	}
	return v
}

func (w *world) ReadLease(_ context.Context, id lease.ID) (*leasepb.LeaseView, error) {
	for ns := range w.locks {
		if v := w.leaseOf(ns); lease.ID(v.Lease) == id {
			return v, nil
		}
	}
	return nil, lease.ErrLeaseNotFound
}

func (w *world) ListLeases(_ context.Context, o lease.ListOptions) (views []*leasepb.LeaseView, next string, err error) {
	leases := make(map[string]*leasepb.LeaseView)
	for ns := range w.locks {
		v := w.leaseOf(ns)
		leases[lease.ID(v.Lease).String()] = v
	}
	ids, next := pageAfter(slices.Sorted(maps.Keys(leases)), o.After, min(o.Limit, w.page))
	for _, id := range ids {
		views = append(views, leases[id])
	}
	return views, next, nil
}

// drawRule returns a random rule, whose names are those of a world or beginnings of them.
func drawRule(t *rapid.T) string {
	rule := rapid.SampledFrom([]string{"read", "read", "lock", "force", "metrics"}).Draw(t, "verb")
	if rule == "metrics" || rapid.IntRange(0, 9).Draw(t, "everywhere") == 0 {
		return rule
	}
	rule += ":" + rapid.SampledFrom([]string{"jobs", "job", "job*", "j*", "other", "o*", "*"}).Draw(t, "namespace")
	if lock := rapid.SampledFrom([]string{"", "", "a", "a*", "ab", "ab*", "b", "x*", "x/*", "x/y", "*"}).Draw(t, "lock"); lock != "" {
		rule += "/" + lock
	}
	return rule
}

// matchesNaively is the meaning of rules for readers, in regular expressions.
func matchesNaively(rules []string, namespace, lock string) bool {
	matches := func(pattern, name string) bool {
		return pattern == "" || regexp.MustCompile("^"+strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, ".*")+"$").MatchString(name)
	}
	return slices.ContainsFunc(rules, func(rule string) bool {
		verb, target, _ := strings.Cut(rule, ":")
		inNamespace, ofLock, _ := strings.Cut(target, "/")
		return (verb == "read" || verb == "lock" || verb == "force") && matches(inNamespace, namespace) && matches(ofLock, lock)
	})
}

// What a caller gets from lists, views and events is what an administrator gets, without the
// locks that a naive matcher refuses. The pages never name a hidden lock.
func TestAnswersAreFiltered(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t)
		rules := rapid.SliceOfN(rapid.Custom(drawRule), 1, 3).Draw(t, "rules")
		text, token := tokenFor(1, "ci", rules...)
		w.policy = policyOf(token)
		s := New(Config{}, w)
		defer s.Drain()
		get := func(path string) (int, string) {
			r := localRequest("GET", path, "")
			r.Header.Set("Authorization", "Bearer "+text)
			rec := httptest.NewRecorder()
			s.Handler().ServeHTTP(rec, r)
			return rec.Code, rec.Body.String()
		}
		list := func(path, member string) (all []map[string]any) {
			after := ""
			for range 100 {
				status, body := get(path + "limit=2&after=" + after)
				if status == http.StatusForbidden {
					return nil
				}
				var page map[string]any
				if err := json.Unmarshal([]byte(body), &page); err != nil || status != http.StatusOK {
					t.Fatalf("%s: %d %s", path, status, body)
				}
				for _, item := range page[member].([]any) {
					if name, ok := item.(string); ok {
						item = map[string]any{"name": name}
					}
					all = append(all, item.(map[string]any))
				}
				next, _ := page["next"].(string)
				if next == "" {
					return all
				}
				if last := all[len(all)-1]; !slices.Contains([]any{last["name"], last["lock"], last["lease_id"]}, any(next)) {
					t.Fatalf("%s: the page ends with %v, and next is %q", path, last, next)
				}
				after = strings.ReplaceAll(next, "/", "%2F")
			}
			t.Fatalf("%s: the pages do not end", path)
			return nil
		}
		leases := make(map[string]map[string]any)
		for _, l := range list("/v1/leases?", "leases") {
			leases[l["namespace"].(string)] = l
		}
		checkVisibleWaits(t, w, rules, get)
		var namespaces []string
		for _, ns := range list("/v1/namespaces?", "namespaces") {
			namespaces = append(namespaces, ns["name"].(string))
		}
		for ns, locks := range w.locks {
			var want, got, events, views []string
			for _, l := range locks {
				if matchesNaively(rules, ns, l) {
					want = append(want, l)
				}
				if status, _ := get("/v1/namespaces/" + ns + "/locks/" + url.PathEscape(l)); status == http.StatusOK {
					views = append(views, l)
				}
			}
			for _, l := range list("/v1/namespaces/"+ns+"/locks?", "locks") {
				got = append(got, l["lock"].(string))
			}
			status, stream := get("/v1/namespaces/" + ns + "/events")
			for line := range strings.Lines(stream) {
				if data, ok := strings.CutPrefix(line, "data: "); ok && status == http.StatusOK {
					var e map[string]any
					if err := json.Unmarshal([]byte(data), &e); err != nil {
						t.Fatal(err)
					}
					events = append(events, e["lock"].(string))
				}
			}
			var leaseView map[string]any
			if status, body := get("/v1/leases/" + lease.ID(w.leaseOf(ns).Lease).String()); status == http.StatusOK {
				if err := json.Unmarshal([]byte(body), &leaseView); err != nil {
					t.Fatal(err)
				}
			}
			if !reflect.DeepEqual(leaseView, leases[ns]) {
				t.Fatalf("%v: the lease of %s is %v, and %v in the list", rules, ns, leaseView, leases[ns])
			}
			for what, names := range map[string][]string{
				"locks": got, "events": events, "views": views, "held locks": lockNames(leaseView["locks"]), "awaited locks": lockNames(leaseView["waiting"]),
			} {
				if !slices.Equal(names, want) {
					t.Fatalf("%v: %s of %s are %v, not %v of %v", rules, what, ns, names, want, locks)
				}
			}
			if len(want) > 0 && !slices.Contains(namespaces, ns) {
				t.Fatalf("%v: %s is not in %v", rules, ns, namespaces)
			}
		}
	})
}

// checkVisibleWaits compares the waits and deadlocks that a caller gets with a naive matcher.
func checkVisibleWaits(t *rapid.T, w *world, rules []string, get func(path string) (int, string)) {
	const limit = 2
	all, _, _ := w.ListWaits(t.Context(), 1000)
	isVisible := func(l api.LockName) bool { return matchesNaively(rules, l.Namespace, l.Lock) }
	var want []api.LockName
	for _, wait := range all.Waits {
		if isVisible(wait.LockName) {
			want = append(want, wait.LockName)
		}
	}
	someHidden := len(want) < len(all.Waits)
	want = want[:min(limit, len(want))]
	circles := 0
	for _, d := range all.Deadlocks {
		if isVisible(d[0].WaitsFor) && isVisible(d[1].WaitsFor) {
			circles++
		}
	}
	status, body := get("/v1/waits?limit=" + strconv.Itoa(limit))
	if status == http.StatusForbidden && len(want) == 0 {
		return
	}
	var v api.Waits
	if err := json.Unmarshal([]byte(body), &v); err != nil || status != http.StatusOK {
		t.Fatalf("%v: %d %s", rules, status, body)
	}
	var got []api.LockName
	for _, wait := range v.Waits {
		got = append(got, wait.LockName)
	}
	if !slices.Equal(got, want) || len(v.Deadlocks) != circles {
		t.Fatalf("%v: the waits are %v and %d deadlocks, not %v and %d", rules, got, len(v.Deadlocks), want, circles)
	}
	if v.WaitsCount != nil && someHidden {
		t.Fatalf("%v: the answer counts hidden waits", rules)
	}
}

// lockNames returns the names in a list of locks, nil without one.
func lockNames(list any) (names []string) {
	locks, _ := list.([]any)
	for _, l := range locks {
		names = append(names, l.(map[string]any)["lock"].(string))
	}
	return names
}

func TestMultilockWithAForbiddenLockProposesNothing(t *testing.T) {
	text, token := tokenFor(1, "ci", "lock:jobs", "read")
	svc := &fakeService{policy: policyOf(token)}
	n := start(t, svc)
	p := n.ask("POST", multiAcquire, `{"locks":[{"namespace":"jobs","lock":"a"},{"namespace":"other","lock":"b"}]}`, bearer(text)...).wantProblem(http.StatusForbidden, "forbidden")
	if p["needs"] != "lock:other/b" || len(svc.sent()) != 0 {
		t.Errorf("refused with %v after %v", p, svc.sent())
	}
	n.ask("POST", multiAcquire, `{"locks":[{"namespace":"jobs","lock":"a"}]}`, bearer(text)...)
	if by := svc.last().GetAcquire().OneShot.MadeBy; by != "ci" {
		t.Errorf("the lease is of %q", by)
	}
	n.ask("POST", "/v1/leases", `{"namespace":"other"}`, bearer(text)...).wantProblem(http.StatusForbidden, "forbidden")
}

// The same key of two callers is two keys.
func TestIdempotencyKeysBelongToTheirCaller(t *testing.T) {
	a, tokenA := tokenFor(1, "a", "lock")
	b, tokenB := tokenFor(2, "b", "lock")
	svc := &fakeService{policy: policyOf(tokenA, tokenB)}
	n := start(t, svc)
	var keys []string
	for _, token := range []string{a, b, a} {
		n.ask("POST", acquirePath, "", append(bearer(token), "Idempotency-Key", "k")...)
		keys = append(keys, string(svc.last().Key.Hash))
	}
	if keys[0] == keys[1] || keys[0] != keys[2] {
		t.Errorf("the keys are %x", keys)
	}
}

// When a token is revoked, its waits and streams end, and those of others go on.
func TestRevocationEndsWaitsAndStreams(t *testing.T) {
	revoked, token := tokenFor(1, "ci", "lock")
	other, otherToken := tokenFor(2, "other", "lock")
	svc := &fakeService{policy: policyOf(token, otherToken)}
	waiting := make(chan struct{}, 2)
	svc.do = func(ctx context.Context, _ *leasepb.Command) (*leasepb.Result, error) {
		waiting <- struct{}{}
		<-ctx.Done()
		return nil, ctx.Err()
	}
	svc.lock = func(ctx context.Context, _ api.LockRead) (*leasepb.LockView, time.Duration, error) {
		waiting <- struct{}{}
		<-ctx.Done()
		return nil, 0, ctx.Err()
	}
	svc.events = func(ctx context.Context, _ api.EventsRead) (iter.Seq2[*leasepb.Event, bool], error) {
		return func(func(*leasepb.Event, bool) bool) { <-ctx.Done() }, nil
	}
	n := start(t, svc)
	answers := make(chan int, 3)
	for _, q := range [][2]string{{"POST", acquirePath}, {"GET", "/v1/namespaces/jobs/locks/nightly?index=1&wait=1m"}} {
		go func() {
			answers <- n.ask(q[0], q[1], map[string]string{"POST": `{"wait":"1m"}`}[q[0]], bearer(revoked)...).status
		}()
		<-waiting
	}
	stream := n.open(t.Context(), "GET", "/v1/namespaces/jobs/events", "", bearer(revoked)...)
	defer stream.Body.Close()
	going := n.open(t.Context(), "GET", "/v1/namespaces/jobs/events", "", bearer(other)...)
	defer going.Body.Close()

	svc.setPolicy(policyOf(otherToken))
	for range 2 {
		if status := <-answers; status != http.StatusUnauthorized {
			t.Errorf("a wait ended with %d", status)
		}
	}
	if _, err := io.ReadAll(stream.Body); err != nil {
		t.Error(err)
	}
	if line, err := bufio.NewReader(going.Body).ReadString('\n'); err != nil || line != ": watching\n" {
		t.Errorf("the other stream has %q, %v", line, err)
	}
}

// A revocation is answered when the nodes have the new policy. An answer that was decided before
// must not be given after that, also if the node has not ended the waiting requests yet.
func TestRevocationAtTheMomentOfAGrant(t *testing.T) {
	text, token := tokenFor(1, "ci", "lock")
	for _, q := range [][3]string{{"POST", acquirePath, `{"wait":"1m"}`}, {"POST", acquirePath}, {"GET", "/v1/namespaces/jobs/locks/nightly?index=1&wait=1m"}, {"GET", "/v1/namespaces/jobs/events"}} {
		svc := &fakeService{policy: policyOf(token)}
		revoke := func() { // without a signal of AccessChanged
			svc.mu.Lock()
			defer svc.mu.Unlock()
			svc.policy = policyOf()
		}
		svc.do = func(_ context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
			revoke()
			return fakeResult(cmd), nil
		}
		svc.lock = func(context.Context, api.LockRead) (*leasepb.LockView, time.Duration, error) {
			revoke()
			return &leasepb.LockView{Namespace: "jobs", Lock: "nightly"}, 0, nil
		}
		svc.events = func(context.Context, api.EventsRead) (iter.Seq2[*leasepb.Event, bool], error) {
			return func(yield func(*leasepb.Event, bool) bool) {
				revoke()
				yield(&leasepb.Event{Index: 1, Lease: fakeID[:], Namespace: "jobs", Lock: "nightly"}, false)
			}, nil
		}
		n := start(t, svc)
		a := n.ask(q[0], q[1], q[2], bearer(text)...)
		if isStream := strings.HasSuffix(q[1], "/events"); !isStream && a.status != http.StatusUnauthorized || strings.Contains(a.text, "nightly") {
			t.Errorf("%s: %d %s", q, a.status, a.text)
		}
		if q[0] == "POST" && svc.last().GetEndLease() == nil {
			t.Errorf("%s: the grant is not taken back", q)
		}
	}
}

func TestTokensAreMadeRotatedAndRevoked(t *testing.T) {
	svc := &fakeService{policy: adminPolicy()}
	n := start(t, svc)
	var made api.NewAccessToken
	before := time.Now()
	a := n.ask("POST", "/v1/access/tokens", `{"name":"deploy","rules":["lock:jobs/deploy-*","read"],"ttl":"48h"}`)
	if err := json.Unmarshal([]byte(a.text), &made); err != nil || a.status != http.StatusCreated {
		t.Fatalf("%d %s: %v", a.status, a.text, err)
	}
	id, hash, ok := access.ParseToken(made.Token)
	c := svc.changes[0].NewToken
	if !ok || c.ID != id || c.Hash != hash || c.Name != "deploy" || !slices.Equal(c.Rules.Strings(), []string{"lock:jobs/deploy-*", "read"}) ||
		c.ExpiresAt.Before(before.Add(48*time.Hour)) || c.MadeBy != "anyone" {
		t.Errorf("the cluster got %+v", c)
	}
	if strings.Contains(n.audit.String(), made.Token) || !strings.Contains(n.audit.String(), string(id)) {
		t.Errorf("the audit log has %s", n.audit)
	}
	path := "/v1/access/tokens/" + string(fakeToken.ID)
	for _, wrong := range []string{"", fmt.Sprintf("%x", hash)} {
		if a := n.ask("POST", path+"/rotate", `{"token_sha256":"`+wrong+`"}`); a.status != http.StatusBadRequest {
			t.Errorf("with the hash %q: %d %s", wrong, a.status, a.text)
		}
	}
	rotation := fmt.Sprintf(`{"grace":"2h","token_sha256":"%x"}`, fakeToken.Hash)
	if a := n.ask("POST", path+"/rotate", rotation); a.status != http.StatusCreated {
		t.Errorf("%d %s", a.status, a.text)
	}
	if c := svc.changes[1]; c.EndedToken != fakeToken.ID || c.EndsAt.Before(before.Add(2*time.Hour)) || c.NewToken.Name != fakeToken.Name || !reflect.DeepEqual(c.NewToken.Rules, fakeToken.Rules) {
		t.Errorf("the rotation is %+v", c)
	}
	if a := n.ask("DELETE", path, ""); a.text != fmt.Sprintf("{\"id\":%q,\"nodes\":[\"n1\",\"n2\"]}\n", fakeToken.ID) {
		t.Errorf("%d %s", a.status, a.text)
	}
	if c := svc.changes[2]; c.EndedToken != fakeToken.ID || !c.EndsAt.IsZero() {
		t.Errorf("the revocation is %+v", c)
	}
	for path, want := range map[string]string{
		"?name=ci&needs=lock:jobs/nightly": `{"allowed":true,"rule":"lock:jobs",`,
		"?name=ci&needs=force:jobs":        `{"allowed":false,`,
		"?name=anyone&needs=operate":       `{"allowed":true,"rule":"admin",`,
	} {
		if a := n.ask("GET", "/v1/access/check"+path, ""); !strings.HasPrefix(a.text, want) {
			t.Errorf("%s: %d %s", path, a.status, a.text)
		}
	}
	for _, body := range []string{`{}`, `{"name":"a"}`, `{"name":"a","rules":[]}`, `{"name":"a","rules":["write"]}`, `{"name":"anyone","rules":["read"]}`, `{"name":"a*","rules":["read"]}`, `{"name":"a","rules":["read"],"ttl":"0s"}`} {
		n.ask("POST", "/v1/access/tokens", body).wantProblem(http.StatusBadRequest, "invalid_request")
	}
}

// The first client of an open cluster must not be able to make itself its administrator.
func TestOnlyAnOperatorChangesTheAccessOfAnOpenCluster(t *testing.T) {
	svc := new(fakeService)
	n := start(t, svc)
	for _, e := range []struct{ method, path, body string }{
		{"POST", "/v1/access/tokens", `{"name":"me","rules":["admin"]}`}, {"PUT", "/v1/access/grants/anyone", `{"rules":["admin"]}`}, {"POST", "/v1/access/secure", ""},
		{"POST", "/v1/access/rotate-lease-key", ""},
	} {
		n.ask(e.method, e.path, e.body).wantProblem(http.StatusForbidden, "forbidden")
		r := localRequest(e.method, e.path, e.body)
		r = r.WithContext(access.WithCaller(r.Context(), access.Operator("root")))
		rec := httptest.NewRecorder()
		n.server.Handler().ServeHTTP(rec, r)
		if rec.Code >= 400 {
			t.Errorf("%s by an operator: %d %s", e.path, rec.Code, rec.Body)
		}
	}
	if svc.changesSeen() != 4 {
		t.Errorf("the changes are %+v", svc.changes)
	}
}

// A client may hold the body of a request back until its token is revoked.
func TestRevocationWhileABodyArrives(t *testing.T) {
	for _, e := range []struct{ method, path, body string }{
		{"POST", "/v1/access/tokens", `{"name":"me","rules":["admin"]}`}, {"POST", acquirePath, `{"wait":"1m"}`}, {"GET", "/v1/namespaces/jobs/events", "  "},
	} {
		text, token := tokenFor(1, "ci", "admin")
		svc := &fakeService{policy: policyOf(token)}
		n := start(t, svc)
		read, write := io.Pipe()
		r, err := http.NewRequest(e.method, n.http.URL+e.path, read)
		if err != nil {
			t.Fatal(err)
		}
		r.ContentLength = int64(len(e.body))
		r.Header.Set("Authorization", "Bearer "+text)
		answered := make(chan int)
		go func() {
			resp, err := n.http.Client().Do(r)
			if err != nil {
				t.Error(err)
				answered <- 0
				return
			}
			resp.Body.Close()
			answered <- resp.StatusCode
		}()
		if _, err := io.WriteString(write, e.body[:1]); err != nil { // the header was sent before
			t.Fatal(err)
		}
		svc.policyRead(t)
		svc.setPolicy(policyOf())
		if _, err := io.WriteString(write, e.body[1:]); err != nil {
			t.Fatal(err)
		}
		write.Close()
		if status := <-answered; status != http.StatusUnauthorized || svc.changesSeen() != 0 {
			t.Errorf("%s %s is answered with %d, after %d changes", e.method, e.path, status, svc.changesSeen())
		}
	}
}

// policyRead returns when a request was checked by the present policy.
func (f *fakeService) policyRead(t *testing.T) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(time.Millisecond) {
		f.mu.Lock()
		reads := f.policyReads
		f.mu.Unlock()
		if reads > 1 { // the server itself reads it once
			return
		}
		if time.Now().After(deadline) {
			t.Fatal("the policy was not read")
		}
	}
}

// When an open cluster is secured, those who wait without a rule get nothing any more. An
// operator goes on.
func TestSecuringEndsTheWaitsOfAnyone(t *testing.T) {
	waiting := make(chan struct{}, 2)
	svc := &fakeService{do: func(ctx context.Context, _ *leasepb.Command) (*leasepb.Result, error) {
		waiting <- struct{}{}
		<-ctx.Done()
		return nil, ctx.Err()
	}}
	n := start(t, svc)
	ctx, leave := context.WithCancel(access.WithCaller(t.Context(), access.Operator("root")))
	defer leave()
	operator := make(chan int, 1)
	go func() {
		r := localRequest("POST", acquirePath, `{"wait":"1m"}`).WithContext(ctx)
		rec := httptest.NewRecorder()
		n.server.Handler().ServeHTTP(rec, r)
		operator <- rec.Code
	}()
	<-waiting
	answered := make(chan int, 1)
	go func() { answered <- n.ask("POST", acquirePath, `{"wait":"1m"}`).status }()
	<-waiting
	svc.setPolicy(policyOf())
	if status := <-answered; status != http.StatusUnauthorized {
		t.Errorf("anyone is answered with %d", status)
	}
	select {
	case status := <-operator:
		t.Errorf("the operator is answered with %d", status)
	default:
	}
	leave()
	<-operator
}

// Who may read a few locks asks the cluster only for those.
func TestHiddenLocksAreNotRead(t *testing.T) {
	for rule, want := range map[string]string{"read:jobs/mine": "mine", "read:jobs/team-*": "team-", "read:jobs": "", "read:other/x": "", "lock:*/a/b*": "a/b"} {
		text, token := tokenFor(1, "ci", rule)
		svc := &fakeService{policy: policyOf(token)}
		n := start(t, svc)
		if a := n.ask("GET", "/v1/namespaces/jobs/locks?limit=1", "", bearer(text)...); a.status == http.StatusOK && svc.pages[0].Prefix != want {
			t.Errorf("%s: asked for %q", rule, svc.pages[0].Prefix)
		}
	}
}
