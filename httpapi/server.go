// Package httpapi is lockd's REST API. It translates requests into commands of
// package lease, and results and errors into JSON.
//
// The package does not know raft or groups: it calls the cluster through the
// interface Service. It makes no decisions about locks. What it keeps between
// requests is local to the node and lost in a restart, such as caches, the counts
// behind quotas, and the places of waiting requests (wait_room.go).
//
// Rules that it keeps:
//  1. Requests are parsed strictly. A misspelled parameter or member is an error;
//     the server never silently uses a default instead.
//  2. The secret of a lease is sent only to the client that created the lease. No
//     log, error, event or view contains it.
//  3. Every error has a code from one table. Only the code outcome_unknown leaves
//     open whether a change was carried out.
//  4. If the response with a grant cannot be written, the grant is released at
//     once, unless the request had an Idempotency-Key and can be repeated.
//  5. What needs force, operate, backup or admin is in the audit log before it is
//     done. If it cannot be written there, it is not done.
//
// A Server handles requests concurrently, each on the goroutine of net/http. A
// requestContext belongs to the goroutine of its request.
//
// # Files
//
// A file's prefix is its subject. Read the files of the first row first, in that order.
//
//	service.go, routes.go, locks.go, grant_delivery.go, problem.go
//	server*, request_*  what all routes share: parsing, checks, keys and JSON
//	lock*, lease*       the routes of locks and of leases
//	wait_*              the limits of waiting requests
//	batch*              batches, as requests and on streams
//	job*                the verdict on a refused job, histories and monitored jobs
//	access*, audit*     who may do what, and the record of it
//	cluster*            the routes for operators
package httpapi

import (
	"context"
	"fmt"
	"net/http"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gorilla/mux"

	"lockd/api"
	"lockd/consensus/links"
	"lockd/httpapi/guard"
	"lockd/httpapi/internal/leasemakers"
	"lockd/httpapi/internal/waitscan"
	"lockd/internal/access"
	"lockd/internal/audit"
	"lockd/internal/boundedlog"
)

// Config has the settings of a Server. All fields are optional.
type Config struct {
	// Config says which requests are admitted. Its Logger gets the errors that an operator must look at.
	guard.Config
	// ClusterID returns the id of the node's cluster for the header Lockd-Cluster, or "" until the node
	// knows it. Without an id, responses name no cluster, and requests that name one are refused.
	ClusterID func() string
	// ListenAddr is the address of the node's listener for clients: see api.ListenHeader.
	ListenAddr string
	// Links is sharding.Node.Links. A node that is cut off closes the connections of failed requests.
	Links *links.Monitor
	// AuditLog records the requests that need force, operate, backup or admin.
	AuditLog *audit.Log
	// TokenUses returns what all nodes have recorded with NoteTokenUse, for the list of tokens.
	TokenUses func(context.Context) (*access.TokenUses, error)
	// CompareAccessFiles is sharding.Node.CompareAccessFiles. If it is nil, no node differs.
	CompareAccessFiles func() access.FileComparison
	// OperatorCAs is set if the node uses the operator's certificates, whatever CA the cluster stores. It returns the PEM
	// by which clients can verify the node, or nil if the node does not know it.
	OperatorCAs func() []byte
	// Activity returns the totals and recent history of the cluster. If it is nil, its route responds with 503.
	Activity func(context.Context) (api.Activity, error)
	// RouteObserver is called once for each route, with its method and path pattern. It
	// returns the Observer of the requests to that route.
	RouteObserver func(method, route string) Observer
	// CountBatchFailure, if set, is called for each result of a batch that has a code. op is "acquire", "release",
	// "locate", or "" for an operation that is too malformed to tell.
	CountBatchFailure func(op, code string)
	// CountResults, if set, is called for n acquires or renewals with the same ResultOf.
	CountResults func(isRenewal bool, result string, n int)
	// MetricsPage answers GET /metrics. If it is nil, that route does not exist.
	MetricsPage http.Handler
	// WebPages returns the handler of the pages under /ui/, which call the REST API through rest.
	// If it is nil, those routes do not exist.
	WebPages func(rest http.Handler) http.Handler
}

// Observer receives the status and the duration of each answered request. The duration is 0 if
// the request has waited for a lock or for a change of one. Event streams
// and backups are reported when they begin. Status 499 means that the client disconnected
// before the response.
type Observer func(status int, took time.Duration)

// Server serves the REST API. Its methods are safe for concurrent use.
type Server struct {
	cfg              Config
	service          Service
	guard            *guard.Guard
	makers           *leasemakers.Cache
	refusalLog       *boundedlog.Log
	waitRoom         *waitRoom
	callerWaits      sharedQuota
	waitScanner      *waitscan.Scanner
	router           *mux.Router
	routes           map[*mux.Route]*route
	lockActionRoutes map[string]*route // by the last segment of the path
	fixedPostRoutes  map[string]*route // by path, if it has no variables
	unmatchedRoute   *route
	webPages         http.Handler // nil: none
	cachedProofs     atomic.Pointer[leaseProofs]
	cachedClusterID  atomic.Pointer[[]string]
	contextPool      sync.Pool
	batchStreams     batchStreams
	renewalAligner   renewalAligner

	// servingContext ends when the process shuts down, and with it all waits, event
	// streams and backups.
	servingContext context.Context
	stopServing    context.CancelFunc
}

// New returns a Server that serves the cluster behind svc, until Drain.
func New(cfg Config, svc Service) *Server {
	s := &Server{cfg: cfg, service: svc, waitRoom: newWaitRoom(cfg.Quotas.AllWaits)}
	s.callerWaits.shares = make(map[waitID]*quotaShare)
	s.contextPool.New = func() any { return new(requestContext) }
	s.servingContext, s.stopServing = context.WithCancel(context.Background())
	s.batchStreams.serving = s.servingContext
	guardConfig := cfg.Config
	guardConfig.Quotas.AllWaits = 0 // the waitRoom enforces it
	s.guard = guard.New(s.servingContext, guardConfig, svc)
	s.refusalLog = boundedlog.New(cfg.Logger, "refused requests", loggedRefusals)
	s.makers = leasemakers.New(s.readLeaseMaker)
	s.waitScanner = waitscan.NewScanner(func(ctx context.Context, limit int) (api.Waits, bool, error) {
		return s.service.ListWaits(ctx, limit)
	})
	if cfg.WebPages != nil {
		s.webPages = cfg.WebPages(s.Handler())
	}
	s.prepareRoutes()
	return s
}

// Handler returns the handler of all routes.
func (s *Server) Handler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if asksForStream(r) {
			s.serveUpgrade(w, r)
		} else {
			s.serveRequest(w, r)
		}
	})
}

// Drain ends all waits, streams and backups, and makes later ones end at once.
// Other requests are still answered.
func (s *Server) Drain() { s.stopServing() }

// NewHTTPServer returns an http.Server for s. Its Shutdown also calls s.Drain.
func NewHTTPServer(s *Server) *http.Server {
	srv := s.guard.NewServer(s.Handler())
	srv.RegisterOnShutdown(s.Drain)
	return srv
}

// NewConsulServer returns an http.Server for Consul's API of this node, for the same callers: see
// guard.ProtectConsul. Errors are plain text there.
func (s *Server) NewConsulServer(consul http.Handler) *http.Server {
	return s.guard.NewServer(s.guard.ProtectConsul(consul, func(w http.ResponseWriter, r *http.Request, c *guard.Caller, err error) {
		p := problemFor(err)
		s.countRefusal(&c.Caller, r.RemoteAddr, "", err, p)
		status := p.statusCode
		if err = s.softenRefusal(err); matchesType[*filesDifferError](err) {
			status = http.StatusInternalServerError // the only status after which Consul's clients read a key again
		}
		if needsOtherNode(err) {
			w.Header().Set("Connection", "close") // so that a TCP balancer sends the retry to another node
		}
		http.Error(w, err.Error(), status)
	}))
}

// CountRequest counts a request to Consul's API against the caller's quota.
func (s *Server) CountRequest(c *access.Caller) error { return s.guard.CountRequest(c) }

// serveRequest does the work that all routes share. It is one function and not a chain of
// middleware, because each layer would cost time in every request.
func (s *Server) serveRequest(w http.ResponseWriter, r *http.Request) {
	rc := s.contextPool.Get().(*requestContext)
	rc.beginRequest(s, w, r)
	defer func() {
		if cause := recover(); cause != nil {
			s.handlePanic(rc, r, cause) // rc is not reused: the handler may have left it in any state
			return
		}
		rc.endRequest()
		s.contextPool.Put(rc)
	}()
	err := s.guard.Admit(r)
	if err == nil {
		err = s.checkCluster(r)
	}
	if err == nil {
		rc.matchedRoute, rc.pathVars = s.findRoute(r)
		err = rc.matchedRoute.checkAndHandle(rc, r.WithContext(context.WithoutCancel(rc.clientContext)))
	}
	rc.countRequest(r, err)
	if err != nil {
		rc.replyError(err)
	}
}

// handlePanic logs the panic of a handler and responds with an internal error. If the
// response has already begun, it aborts the connection.
func (s *Server) handlePanic(rc *requestContext, r *http.Request, cause any) {
	if cause == http.ErrAbortHandler {
		panic(cause)
	}
	s.cfg.Logger.Error().Str("request_id", rc.requestID).Str("route", rc.routeName()).
		Str("panic", panicText(cause)).Bytes("stack", debug.Stack()).Msg("handler panicked")
	if rc.statusCode != 0 {
		panic(http.ErrAbortHandler) // net/http closes the connection, so that the client sees an incomplete response
	}
	rc.replyError(errInternal)
	rc.endRequest()
}

// panicText describes the value of a panic for the log. It names only the type of a value that
// is no error or text, because such a value may have secrets.
func panicText(cause any) string {
	switch cause := cause.(type) {
	case error:
		return cause.Error()
	case string:
		return cause
	}
	return fmt.Sprintf("a value of type %T", cause)
}
