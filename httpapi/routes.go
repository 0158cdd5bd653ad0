package httpapi

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/gorilla/mux"

	"lockd/api"
	"lockd/client/python"
	"lockd/httpapi/guard"
	"lockd/internal/access"
)

type handler func(*requestContext, *http.Request) error

// route is an endpoint of the REST API. findRoute selects it for a request, which then passes through checkAndHandle,
// handle and checkPathAndHandle before it reaches the handler.
type route struct {
	method         string // a GET route also serves HEAD
	path           string
	needs          access.Verb // what the caller needs: a verb, needsNothing, needsName or needsIdentity
	orNeeds        access.Verb // a cluster-wide verb that also suffices, because its commands read this route
	knownParams    []string    // allowed query parameters
	checksOwnQuery bool        // the handler checks the query parameters
	action         string      // its name in the audit log, if it needs one of auditedVerbs
	countedAs      countedAs   // whether the metrics count its results as acquires or renewals
	secretSuffices bool        // a lease's secret can stand in for a JWT: see access_by_secret.go
	handler        handler

	variables []string // names of the path's variables, in order; at most maxPathVars
	observer  Observer
}

const (
	lockPathPattern  = "/v1/namespaces/{namespace}/locks/{lock}"
	nodePathPattern  = "/v1/cluster/nodes/{node}"
	groupPathPattern = "/v1/cluster/groups/{group}"
	changesPath      = "/v1/cluster/changes"
	tokenPath        = "/v1/access/tokens"
	webLockPattern   = guard.WebPagesPath + "locks/{namespace}/{lock}"
	webLeasePattern  = guard.WebPagesPath + "leases/{lease}"
)

// allRoutes lists all routes. mux tries them in this order, so the most frequent ones
// come first.
func (s *Server) allRoutes() []*route {
	dryRun, cancel := []string{"dry_run"}, []string{cancelParam}
	routes := []*route{
		{method: http.MethodPost, path: batchPath, needs: needsName, countedAs: asAcquire, secretSuffices: true,
			handler: withBody(maxBatchBodyBytes, s.executeBatch)},
		{method: http.MethodPost, path: lockPathPattern + "/acquire", needs: access.Lock, knownParams: cancel,
			countedAs: asAcquire, handler: withBody(maxBodyBytes, s.acquireLock)},
		{method: http.MethodPost, path: lockPathPattern + "/release", needs: needsName, secretSuffices: true,
			knownParams: releaseParams, handler: withBodyOrGrant(maxBodyBytes, releaseOfGrant, s.releaseLock)},
		{method: http.MethodPost, path: lockPathPattern + "/keepalive", needs: needsName, countedAs: asRenewal,
			secretSuffices: true, handler: withBodyOrGrant(maxBodyBytes, keepaliveOfGrant, s.renewLock)},
		{method: http.MethodPost, path: lockPathPattern + "/verify", needs: access.Read, handler: s.verifyToken},
		{method: http.MethodGet, path: lockPathPattern + "/verify", needs: access.Read, handler: s.verifyToken,
			knownParams: []string{"token", "holders_after"}},
		{method: http.MethodPost, path: lockPathPattern + "/force-release", needs: access.Force,
			action: "force_release", handler: withBody(maxBodyBytes, s.forceReleaseLock)},
		{method: http.MethodPost, path: lockPathPattern + "/clear-rank", needs: access.Force, action: "clear_rank",
			handler: withBody(maxBodyBytes, s.clearRank)},
		{method: http.MethodGet, path: lockPathPattern + "/history", needs: access.Read, handler: s.getHistory},
		{method: http.MethodGet, path: lockPathPattern, needs: access.Read, handler: s.getLock,
			knownParams: []string{"consistency", "index", "wait", "holders_after"}},
		{method: http.MethodGet, path: "/v1/namespaces/{namespace}/locks", needs: access.Read, handler: s.getLocks,
			knownParams: []string{"prefix", "contains", "held", "limit", "after"}},
		{method: http.MethodGet, path: "/v1/jobs", needs: access.Read, handler: s.getJobs,
			knownParams: []string{"namespace", "lock", "monitored", "contains", "limit", "after"}},
		{method: http.MethodGet, path: "/v1/waits", needs: access.Read, handler: s.getWaits,
			knownParams: []string{"limit"}},
		{method: http.MethodGet, path: "/v1/namespaces", needs: access.Read, handler: s.getNamespaces,
			knownParams: []string{"limit", "after"}},

		{method: http.MethodPost, path: "/v1/leases/keepalive", needs: needsName, countedAs: asRenewal,
			secretSuffices: true, handler: withBody(maxLongBodyBytes, s.renewLeases)},
		{method: http.MethodPost, path: "/v1/leases/{lease}/keepalive", needs: needsName, countedAs: asRenewal,
			secretSuffices: true, handler: withBody(maxBodyBytes, s.renewLease)},
		{method: http.MethodPost, path: "/v1/leases", needs: access.Lock,
			handler: withBody(maxBodyBytes, s.createLease)},
		{method: http.MethodGet, path: "/v1/leases", needs: access.Read, handler: s.getLeases,
			knownParams: []string{"namespace", "owner", "long", "limit", "after"}},
		{method: http.MethodGet, path: "/v1/leases/{lease}", needs: access.Read, handler: s.getLease},
		{method: http.MethodDelete, path: "/v1/leases/{lease}", needs: needsName, secretSuffices: true,
			handler: withBody(maxBodyBytes, s.deleteLease)},
		{method: http.MethodPost, path: "/v1/leases/revoke", needs: needsName, secretSuffices: true,
			handler: withBodyOrGrant(maxBodyBytes, revocationOfLease, s.revokeLease)},
		{method: http.MethodPost, path: "/v1/leases/{lease}/force-release", needs: access.Force,
			action: "force_release", handler: withBody(maxBodyBytes, s.forceReleaseLease)},

		{method: http.MethodPost, path: "/v1/multilock/acquire", needs: access.Lock, knownParams: cancel,
			countedAs: asAcquire, handler: withBody(maxLongBodyBytes, s.acquireMultilock)},
		{method: http.MethodPost, path: "/v1/multilock/release", needs: needsName, secretSuffices: true,
			knownParams: releaseParams,
			handler:     withBodyOrGrant(maxLongBodyBytes, multilockReleaseOfGrant, s.releaseMultilock)},
		{method: http.MethodPost, path: "/v1/multilock/keepalive", needs: needsName, countedAs: asRenewal,
			secretSuffices: true,
			handler:        withBodyOrGrant(maxLongBodyBytes, multilockKeepaliveOfGrant, s.renewMultilock)},

		{method: http.MethodGet, path: "/v1/namespaces/{namespace}/events", needs: access.Read, handler: s.getEvents,
			knownParams: []string{"prefix", "until"}},

		{method: http.MethodGet, path: "/v1/cluster", needs: access.Read, orNeeds: access.Operate,
			handler: s.getCluster},
		{method: http.MethodGet, path: "/v1/cluster/ring", needs: access.Read, handler: s.getRing,
			knownParams: []string{"namespace"}},
		{method: http.MethodGet, path: "/v1/cluster/transactions", needs: access.Read, handler: s.getTransactions},
		{method: http.MethodGet, path: "/v1/cluster/activity", needs: access.Read, handler: s.getActivity},
		{method: http.MethodGet, path: "/v1/cluster/backup", needs: access.Backup, action: "backup",
			handler: s.getBackup},

		{method: http.MethodDelete, path: nodePathPattern, needs: access.Operate, action: "remove_node",
			handler: s.changeNode(api.RemoveNode), knownParams: []string{"force", "dry_run"}},
		{method: http.MethodPost, path: nodePathPattern + "/drain", needs: access.Operate, action: "drain_node",
			handler: s.changeNode(api.DrainNode), knownParams: dryRun},
		{method: http.MethodDelete, path: nodePathPattern + "/drain", needs: access.Operate, action: "undrain_node",
			handler: s.changeNode(api.UndrainNode), knownParams: dryRun},
		{method: http.MethodPut, path: nodePathPattern + "/weight", needs: access.Operate, action: "set_weight",
			handler: s.changeByNumber(api.SetWeight, "weight", api.MaxNodeWeight), knownParams: dryRun},
		{method: http.MethodPut, path: "/v1/cluster/replicas", needs: access.Operate, action: "set_replicas",
			handler: s.changeByNumber(api.SetReplicas, "replicas", api.MaxReplicas), knownParams: dryRun},
		{method: http.MethodPost, path: "/v1/cluster/groups", needs: access.Operate, action: "add_groups",
			handler:     s.changeByNumber(api.AddGroups, "add", api.MaxGroups),
			knownParams: []string{"force", "dry_run"}},
		{method: http.MethodDelete, path: groupPathPattern, needs: access.Operate, action: "remove_group",
			handler: withBody(maxBodyBytes, s.removeGroup), knownParams: []string{"force", "dry_run"}},
		{method: http.MethodPost, path: groupPathPattern + "/reset", needs: access.Operate, action: "reset_group",
			handler: s.resetGroup},
		{method: http.MethodPost, path: groupPathPattern + "/leader", needs: access.Operate, action: "lead",
			handler: s.transferLeadership},
		{method: http.MethodGet, path: changesPath, needs: access.Read, orNeeds: access.Operate, handler: s.getChanges},
		{method: http.MethodGet, path: changesPath + "/{change}", needs: access.Read, orNeeds: access.Operate,
			handler: s.getChange},
		{method: http.MethodDelete, path: changesPath + "/{change}", needs: access.Operate, action: "cancel_change",
			handler: withBody(maxBodyBytes, s.cancelChange)},
		{method: http.MethodGet, path: "/v1/cluster/moves", needs: access.Read, orNeeds: access.Operate,
			handler: s.getMoves},

		{method: http.MethodGet, path: "/v1/whoami", needs: needsIdentity, handler: s.getCaller},
		{method: http.MethodGet, path: "/v1/access", needs: access.Admin, action: "list_access", handler: s.getAccess},
		{method: http.MethodGet, path: "/v1/access/check", needs: access.Admin, action: "check_access",
			handler: s.checkAccess, knownParams: []string{"name", "needs"}},
		{method: http.MethodPost, path: tokenPath, needs: access.Admin, action: "create_token",
			handler: withBody(maxBodyBytes, s.createToken)},
		{method: http.MethodPost, path: tokenPath + "/{token}/rotate", needs: access.Admin, action: "rotate_token",
			handler: s.rotateToken},
		{method: http.MethodDelete, path: tokenPath + "/{token}", needs: access.Admin, action: "revoke_token",
			handler: withBody(maxBodyBytes, s.revokeToken)},
		{method: http.MethodPut, path: "/v1/access/grants/{name}", needs: access.Admin, action: "grant",
			handler: s.putGrant},
		{method: http.MethodGet, path: issuersPath, needs: access.Admin, action: "list_issuers", handler: s.getIssuers},
		{method: http.MethodPut, path: issuersPath + "/{issuer}", needs: access.Admin, action: "add_issuer",
			handler: withBody(maxBodyBytes, s.putIssuer)},
		{method: http.MethodDelete, path: issuersPath + "/{issuer}", needs: access.Admin, action: "remove_issuer",
			handler: withBody(maxBodyBytes, s.removeIssuer)},
		{method: http.MethodPost, path: "/v1/access/secure", needs: access.Admin, action: "secure",
			handler: s.changePolicy(access.Change{Secure: true})},
		{method: http.MethodPost, path: "/v1/access/invitations", needs: access.Admin, action: "invite",
			handler: withBody(maxBodyBytes, s.createInvitation)},
		{method: http.MethodDelete, path: "/v1/access/invitations/{invitation}", needs: access.Admin,
			action: "revoke_invitation", handler: withBody(maxBodyBytes, s.revokeInvitation)},
		{method: http.MethodPost, path: "/v1/access/rotate-authority", needs: access.Admin, action: "rotate_authority",
			handler: s.changePolicy(access.Change{ReplaceAuthority: true})},
		{method: http.MethodPost, path: "/v1/access/rotate-lease-key", needs: access.Admin, action: "rotate_lease_key",
			handler: s.rotateLeaseKey},

		// A node is healthy whatever the state of its groups.
		{method: http.MethodGet, path: "/healthz", needs: needsNothing,
			handler: serveFile("application/json", `{"status":"ok"}`)},
		{method: http.MethodGet, path: "/readyz", needs: needsNothing, handler: s.getReadiness},
		{method: http.MethodGet, path: "/openapi.yaml", needs: needsNothing,
			handler: serveFile("application/yaml", api.OpenAPI)},
		{method: http.MethodGet, path: "/clients/lockd.py", needs: needsNothing,
			handler: serveFile("text/x-python; charset=utf-8", python.Client)},
		{method: http.MethodGet, path: "/clients/lockd_asyncio.py", needs: needsNothing,
			handler: serveFile("text/x-python; charset=utf-8", python.AsyncioClient)},
	}
	if s.cfg.MetricsPage != nil {
		routes = append(routes, &route{
			method: http.MethodGet, path: "/metrics", needs: access.Metrics,
			checksOwnQuery: true, handler: s.getMetrics,
		})
	}
	if s.webPages != nil {
		routes = append(routes,
			s.webPageRoute(http.MethodGet, guard.WebPagesPath+"{page}"),
			s.webPageRoute(http.MethodGet, webLockPattern),
			s.webPageRoute(http.MethodPost, webLockPattern),
			s.webPageRoute(http.MethodGet, webLeasePattern),
			s.webPageRoute(http.MethodPost, webLeasePattern),
		)
	}
	return routes
}

// webPageRoute returns a route that needs no access rule. The pages have no data of their own: they call the REST API
// with their visitor's credentials.
func (s *Server) webPageRoute(method, path string) *route {
	return &route{method: method, path: path, needs: needsNothing, checksOwnQuery: true, handler: s.serveWebPage}
}

var pathVariable = regexp.MustCompile(`\{(\w+)\}`)

// prepareRoutes completes the routes and adds them to the router. Paths are matched as the client sent
// them, and never lead to a redirect. So a%2Fb is one segment, and ".." is refused as a name instead of
// being resolved.
func (s *Server) prepareRoutes() {
	s.router = mux.NewRouter().UseEncodedPath()
	s.routes = make(map[*mux.Route]*route)
	s.lockActionRoutes = make(map[string]*route)
	s.fixedPostRoutes = make(map[string]*route)
	for _, rt := range s.allRoutes() {
		rt.mustDeclareAccess()
		if rt.needs != needsNothing { // the web pages check their own names
			for _, found := range pathVariable.FindAllStringSubmatch(rt.path, -1) {
				rt.variables = append(rt.variables, found[1])
			}
		}
		rt.observer = s.routeObserver(rt.method, rt.path)
		s.addRoute(rt)
	}
	s.unmatchedRoute = &route{
		path: "unmatched", needs: needsNothing, checksOwnQuery: true, handler: s.refusePath,
		observer: s.routeObserver("any", "unmatched"),
	}
}

// mustDeclareAccess panics unless the route says what its caller needs, and has an action exactly if that is audited.
// So no new route is left open or unaudited by mistake.
func (rt *route) mustDeclareAccess() {
	name := "the route " + rt.method + " " + rt.path
	if rt.needs == "" {
		panic(name + " does not say what it needs")
	}
	if isAudited := slices.Contains(auditedVerbs, rt.needs); isAudited != (rt.action != "") {
		panic(fmt.Sprintf("%s needs %s and has the action %q for the audit log", name, rt.needs, rt.action))
	}
}

// addRoute adds a route to the router, and to the tables of matchCommonPost.
func (s *Server) addRoute(rt *route) {
	if rt.method == http.MethodPost {
		if action, isLockAction := strings.CutPrefix(rt.path, lockPathPattern+"/"); isLockAction {
			s.lockActionRoutes[action] = rt
		}
		if !pathVariable.MatchString(rt.path) {
			s.fixedPostRoutes[rt.path] = rt
		}
	}
	methods := []string{rt.method}
	if rt.method == http.MethodGet {
		methods = append(methods, http.MethodHead)
	}
	// Variables also match an empty name, so that it is reported as invalid, and not as an unknown route.
	pattern := pathVariable.ReplaceAllString(rt.path, "{$1:[^/]*}")
	s.routes[s.router.Path(pattern).Methods(methods...)] = rt
}

// findRoute returns the route of a request, or s.unmatchedRoute if it has none.
func (s *Server) findRoute(r *http.Request) (*route, pathVars) {
	if rt, vars := s.matchCommonPost(r); rt != nil {
		return rt, vars
	}
	var vars pathVars
	var match mux.RouteMatch
	if !s.router.Match(r, &match) {
		return s.unmatchedRoute, vars
	}
	rt := s.routes[match.Route]
	for i, name := range rt.variables {
		vars[i], _ = url.PathUnescape(match.Vars[name]) // cannot fail: URL.EscapedPath returns only valid escapes
	}
	return rt, vars
}

// matchCommonPost finds the route of a POST to one lock or to a path without variables as the router would, or returns
// nil. These are most requests, and the router's regular expressions would take 3 % of a busy node's time.
func (s *Server) matchCommonPost(r *http.Request) (*route, pathVars) {
	if r.Method != http.MethodPost || r.URL.RawPath != "" { // it may have an encoded slash
		return nil, pathVars{}
	}
	if rt := s.fixedPostRoutes[r.URL.Path]; rt != nil {
		return rt, pathVars{}
	}
	rest, hasPrefix := strings.CutPrefix(r.URL.Path, "/v1/namespaces/")
	namespace, rest, _ := strings.Cut(rest, "/")
	rest, isLock := strings.CutPrefix(rest, "locks/")
	lock, action, _ := strings.Cut(rest, "/")
	if !hasPrefix || !isLock {
		return nil, pathVars{}
	}
	return s.lockActionRoutes[action], pathVars{namespace, lock}
}

func (s *Server) routeObserver(method, path string) Observer {
	if s.cfg.RouteObserver == nil {
		return func(int, time.Duration) {}
	}
	return s.cfg.RouteObserver(method, path)
}

// checkAndHandle authorizes the caller and handles the request. If the caller has only a lease's secret, the decision
// is deferred until the handler has read it.
func (rt *route) checkAndHandle(rc *requestContext, r *http.Request) error {
	if err := rc.resolveLockParam(r); err != nil {
		return err
	}
	if err := rt.checkCallerOrDefer(rc, r); err != nil {
		return err
	}
	err := rt.handle(rc, r)
	if rc.bySecret.isUndecided() { // the request was malformed, which an unknown caller need not learn
		return rc.bySecret.refusal
	}
	return err
}

// handle applies the rate limit and validates the query before it calls checkPathAndHandle, audited if necessary.
func (rt *route) handle(rc *requestContext, r *http.Request) error {
	// A withdrawal counts only if its key is new, which executeWithdrawal finds out.
	isRateLimited := rt.needs == access.Read || (rt.needs == access.Lock && !isWithdrawal(r))
	if isRateLimited {
		if err := rc.chargeRateOrDefer(rt, r); err != nil {
			return err
		}
	}
	if r.URL.RawQuery != "" && !rt.checksOwnQuery {
		if err := rt.checkQuery(r); err != nil {
			return err
		}
	}
	if r.ContentLength != 0 && rt.method == http.MethodGet {
		// net/http notices a disconnected client only after the body was read to its end.
		// GET requests have no use for a body, so it is discarded.
		io.CopyN(io.Discard, r.Body, maxBodyBytes)
		if err := rc.checkCallerAgain(r); err != nil {
			return err
		}
	}
	if rt.action != "" {
		return rt.handleAudited(rc, r)
	}
	return rt.checkPathAndHandle(rc, r)
}

// refusePath is the handler of the requests without a route.
func (s *Server) refusePath(rc *requestContext, r *http.Request) error {
	if s.redirectToPages(rc, r) {
		return nil
	}
	var allowed []string
	for _, method := range []string{
		http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete,
	} {
		if s.router.Match(&http.Request{Method: method, URL: r.URL}, new(mux.RouteMatch)) {
			allowed = append(allowed, method)
		}
	}
	if len(allowed) > 0 {
		return &methodNotAllowedError{allowed}
	}
	if extra := s.extraPathPrefix(r); extra != "" {
		return invalidFieldf("path", "has an extra %q before the route; remove that from the end of the node's "+
			"address, as in LOCKD_ADDR, or let your proxy strip it", guard.ShortenForError(extra))
	}
	return noRouteError(r.URL.EscapedPath())
}

// extraPathPrefix returns what stands before a route of the API in the path of a request without a route, or "". A
// client sends such a path if its address is the URL of the API or of a web page. Only the node can tell that from the
// sub-path of a proxy, which never arrives here.
func (s *Server) extraPathPrefix(r *http.Request) string {
	path := r.URL.EscapedPath()
	if strings.HasPrefix(path, "/v1/namespaces/") { // a later "v1" is a part of a name
		return ""
	}
	start := strings.Index(path[min(1, len(path)):], "/v1/") + 1
	if start == 0 {
		return ""
	}
	rest, err := url.ParseRequestURI(path[start:])
	if err != nil || !s.router.Match(&http.Request{Method: r.Method, URL: rest}, new(mux.RouteMatch)) {
		return ""
	}
	return path[:start]
}

var errNoRoute = errors.New("there is no such route; GET /openapi.yaml lists them, and /ui/ has pages for people")

// methodNotAllowedError is returned if the path has routes only for other methods.
type methodNotAllowedError struct{ allowedMethods []string }

func (e *methodNotAllowedError) Error() string {
	return "this path answers " + strings.Join(e.allowedMethods, ", ") + " only"
}

// maxPathVars is the maximum number of variables in a path.
const maxPathVars = 2

// pathVars are the path segments that matched variables, in order.
type pathVars [maxPathVars]string

// checkPathAndHandle checks the names in the path before it calls the handler.
func (rt *route) checkPathAndHandle(rc *requestContext, r *http.Request) (err error) {
	for i, variable := range rt.variables {
		switch name := rc.pathVars[i]; variable {
		case "namespace":
			rc.namespace = name
			err = checkNamespace(variable, name)
		case "lock":
			err = checkLockName(variable, name)
		case "node":
			err = checkNodeName(name)
		case "change":
			err = checkText(variable, name, maxChangeIDBytes) // the Service alone knows the format of ids
		}
		if err != nil {
			return err
		}
	}
	return rt.handler(rc, r)
}

// notReadyError is returned while a node does not yet serve all of its groups.
type notReadyError struct{ groups []api.GroupNotReady }

func (e *notReadyError) Error() string {
	return "some groups of this node have no leader or are not caught up"
}

const notReadyRetryDelay = time.Second

func (s *Server) getReadiness(rc *requestContext, _ *http.Request) error {
	if groups := s.service.NotReadyGroups(); len(groups) > 0 {
		return &notReadyError{groups}
	}
	return rc.replyJSON(http.StatusOK, map[string]string{"status": "ready"})
}

func (jw *jsonWriter) writeNotReadyGroups(groups []api.GroupNotReady) {
	jw.writeObjects("groups", groups, func(g api.GroupNotReady) {
		jw.writeUint64("group", g.Group)
		jw.writeString("reason", g.Reason)
	})
}

// serveFile returns the handler of a file that is a part of the program.
func serveFile[T string | []byte](contentType string, text T) handler {
	return func(rc *requestContext, _ *http.Request) error {
		rc.Header()["Content-Type"] = []string{contentType}
		rc.response.buffer = append(rc.response.buffer[:0], text...)
		return rc.replyBuffered(http.StatusOK)
	}
}

func (s *Server) getMetrics(rc *requestContext, r *http.Request) error {
	s.cfg.MetricsPage.ServeHTTP(rc, r)
	return nil
}

func (s *Server) serveWebPage(rc *requestContext, r *http.Request) error {
	r.Header["X-Request-Id"] = []string{rc.requestID} // the requests of the page have the same id in the audit log
	r.Body = http.MaxBytesReader(rc, r.Body, maxBodyBytes)
	if cluster := s.clusterHeaderValue(); cluster != nil {
		rc.Header()[clusterHeader] = cluster // early, because the pages show it
	}
	s.webPages.ServeHTTP(rc, withOneCharge(r))
	return nil
}
