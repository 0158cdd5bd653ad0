// Package consulapi serves the part of Consul's HTTP API that acquires locks, so that
// programs written for Consul can acquire locks of lockd without a change.
//
// All keys are locks of one namespace. A session is a lease, the value and the flags of a
// key are metadata of the lock's holder, and LockIndex is the fencing token. The package
// stores no keys: a key exists while a session holds it. It has no semaphores, because the
// REST API has the mode permit for them.
//
// Rules that it keeps:
//  1. Requests are read as loosely as Consul reads them: unknown parameters are ignored.
//     A parameter that would change the meaning of a request, such as cas or dc, is refused.
//  2. A temporary error is a 500 and never a 503, because api.Lock of Consul's Go client
//     repeats a read only after a 500.
//  3. The id of a session is no secret, as in Consul: every reader of a key sees it. It
//     gives power over the leases of sessions only, and never over a lease that a client
//     of the REST API has created.
//  4. A blocking query stays open only while a leader confirms that the key is unchanged,
//     because api.Lock takes an open query as proof that it holds its lock.
//
// A Server handles requests concurrently, each on the goroutine of net/http. It keeps no
// state between requests, and no goroutine outlives its request.
package consulapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"lockd/api"
	"lockd/consensus/founding"
	"lockd/consensus/links"
	"lockd/internal/access"
	"lockd/internal/audit"
	"lockd/internal/redact"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// Config has the settings of a Server.
type Config struct {
	// Namespace has the locks of all keys. It must be the same on all nodes.
	Namespace string
	// Datacenter is the one datacenter that requests may name. The default is DefaultDatacenter.
	Datacenter string
	// NodeName is shown as the name of the Consul agent.
	NodeName string
	// Version is shown as the version of the Consul agent.
	Version string
	// Logger gets the errors that an operator must look at.
	Logger zerolog.Logger
	// AuditLog counts the requests that callers may not send.
	AuditLog *audit.Log
	// CountRequest, if set, returns an error if a caller sends too many requests. It is not
	// called for requests with which programs keep their locks or give them back. Among
	// them are reads: a program that cannot read its key gives the lock up.
	CountRequest func(*access.Caller) error
	// AccessFilesDiffer, if set, reports whether another node may admit a caller whom this one refuses. The refusal
	// then has the status of a temporary error.
	AccessFilesDiffer func() bool
	// Links, if set, is sharding.Node.Links. A node that is cut off closes the connections of failed requests.
	Links *links.Monitor
}

// Server is the http.Handler of Consul's API. Its methods are safe for concurrent use.
type Server struct {
	cfg     Config
	service Service
	routes  []route

	// servingContext ends when the process shuts down, and with it all blocking queries.
	servingContext context.Context
	stopServing    context.CancelFunc
}

const (
	keyPath   = "/v1/kv/"
	renewPath = "/v1/session/renew/"
)

// New returns a Server that serves the cluster behind svc. The context of each request must
// have its caller: see access.WithCaller.
func New(cfg Config, svc Service) *Server {
	cfg.Datacenter = cmp.Or(cfg.Datacenter, DefaultDatacenter)
	s := &Server{cfg: cfg, service: svc}
	s.servingContext, s.stopServing = context.WithCancel(context.Background())
	s.routes = []route{
		{http.MethodGet, keyPath, access.Read, s.getKey},
		{http.MethodPut, keyPath, access.Lock, s.putKey},
		{http.MethodDelete, keyPath, access.Lock, s.deleteKey},
		{http.MethodPut, "/v1/session/create", access.Lock, s.createSession},
		{http.MethodPut, renewPath, anyRule, s.renewSession},
		{http.MethodPut, "/v1/session/destroy/", anyRule, s.destroySession},
		{http.MethodGet, "/v1/session/info/", anyRule, s.getSession},
		{http.MethodGet, "/v1/agent/self", anyRule, s.getAgent},
		{http.MethodPut, "/v1/catalog/register", access.Lock, s.registerNode},
		{http.MethodGet, "/v1/status/leader", anyRule, s.getLeader},
	}
	return s
}

// Drain ends all blocking queries: they are answered with the present state. Later ones
// are answered at once.
func (s *Server) Drain() { s.stopServing() }

// route is a method and a path. A path that ends with a slash is a prefix: the rest of the
// request's path is the name of a key or a session, which may contain slashes.
type route struct {
	method, path string
	needs        access.Verb // for the key, or for any key if the path has none; or anyRule
	handler      func(w http.ResponseWriter, r *http.Request, name string) error
}

// anyRule is needed for what the id of a session allows, and for descriptions of the cluster.
const anyRule access.Verb = ""

// allowsCaller reports whether a caller may send a request for the name of a key or a session.
func (rt *route) allowsCaller(c *access.Caller, namespace, name string) bool {
	switch {
	case rt.path == renewPath:
		return c.MayRenew()
	case rt.needs == anyRule:
		return len(c.Rules) > 0
	case rt.path == keyPath:
		return c.May(access.Need{Verb: rt.needs, Namespace: namespace, LockName: name})
	}
	return c.MaySome(rt.needs, namespace)
}

func (rt *route) matchPath(path string) (name string, ok bool) {
	name, ok = strings.CutPrefix(path, rt.path)
	return name, ok && (name == "" || strings.HasSuffix(rt.path, "/"))
}

// pattern returns the path with a placeholder for the name, which must not become the label of a metric.
func (rt *route) pattern() string {
	switch {
	case rt.path == keyPath:
		return keyPath + "{key}"
	case strings.HasSuffix(rt.path, "/"):
		return rt.path + "{session}"
	}
	return rt.path
}

// RouteRecorder is an http.ResponseWriter that wants to know the route of its request, for metrics.
type RouteRecorder interface{ SetRoute(method, pattern string) }

// ServeHTTP implements http.Handler. http.ServeMux would redirect the path of a key such as
// "a//b".
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := s.handleRequest(w, r); err != nil {
		s.replyError(w, r, err)
	}
}

func (s *Server) handleRequest(w http.ResponseWriter, r *http.Request) error {
	if err := s.checkSelectors(r); err != nil {
		return err
	}
	refusal := errNoRoute
	for _, rt := range s.routes {
		name, ok := rt.matchPath(r.URL.Path)
		switch {
		case ok && rt.method == r.Method:
			if recorder, ok := w.(RouteRecorder); ok {
				recorder.SetRoute(rt.method, rt.pattern())
			}
			if c, _ := access.CallerOf(r.Context()); !rt.allowsCaller(&c, s.cfg.Namespace, name) {
				return errPermissionDenied
			}
			return rt.handler(w, r, name)
		case ok:
			refusal = errWrongMethod
		}
	}
	return refusal
}

// countRequest counts a request that may create a session or take a lock.
func (s *Server) countRequest(r *http.Request) error {
	if s.cfg.CountRequest == nil {
		return nil
	}
	c, _ := access.CallerOf(r.Context())
	return s.cfg.CountRequest(&c)
}

const maxJSONBodyBytes = 64 << 10

// decodeBody reads the JSON body of a request into value. An empty body leaves value unchanged.
func decodeBody(w http.ResponseWriter, r *http.Request, value any) error {
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxJSONBodyBytes)).Decode(value)
	if err != nil && err != io.EOF {
		return refuseRequest("Request decode failed: %v", err)
	}
	return nil
}

func replyJSON(w http.ResponseWriter, value any) error {
	encoded, err := json.Marshal(value)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/json")
	w.Write(encoded) // an error means that the client has disconnected
	return nil
}

// Service is the part of the cluster that sessions and keys need. Its methods are safe for
// concurrent use, and behave as those of httpapi.Service.
type Service interface {
	ExecuteCommand(ctx context.Context, cmd *leasepb.Command) (*leasepb.Result, error)
	Keepalive(ctx context.Context, ids []lease.ID) []lease.KeepaliveResult
	ReadLease(ctx context.Context, id lease.ID) (*leasepb.LeaseView, error)
	ReadLock(ctx context.Context, read api.LockRead) (view *leasepb.LockView, staleFor time.Duration, err error)
	LocateNamespace(ctx context.Context, namespace string) (api.NamespaceLocation, error)
}

// requestError is an error with a status of its own. Every other error is a 500.
type requestError struct {
	status int
	text   string
}

func (e *requestError) Error() string { return e.text }

// refuseRequest returns the error for a request that will never succeed.
func refuseRequest(format string, args ...any) error {
	return &requestError{http.StatusBadRequest, fmt.Sprintf(format, args...)}
}

var (
	errNoRoute = &requestError{http.StatusNotFound, "lockd serves only the part of Consul's API that acquires locks: sessions and the keys that they hold"}
	// Some programs recognise the first two words.
	errPermissionDenied = &requestError{http.StatusForbidden, "Permission denied: the token needs a rule of lockd for the lock with this name"}
	errWrongMethod      = &requestError{http.StatusMethodNotAllowed, "this path has no such method"}
)

var errAccessFilesDiffer = errors.New(
	"the nodes' access files differ, so try another node; this one has no rule for the request")

// temporaryErrors are the errors of the Service after which a client may try again, besides
// *api.UnavailableError.
var temporaryErrors = []error{api.ErrOutcomeUnknown, lease.ErrReserved, lease.ErrUnavailable, lease.ErrQuotaExceeded, context.Canceled, context.DeadlineExceeded}

func isTemporary(err error) bool {
	return errors.As(err, new(*api.UnavailableError)) || slices.ContainsFunc(temporaryErrors, func(e error) bool { return errors.Is(err, e) })
}

// replyError sends the response for an error as plain text, as Consul does. Errors may quote
// the request, and a client that appends "?token=" to a URL can put its token into any part of it.
func (s *Server) replyError(w http.ResponseWriter, r *http.Request, err error) {
	if errors.As(err, new(founding.StoppedError)) {
		w.Header().Set("Connection", "close") // so that a TCP balancer sends the retry to another node
	}
	status := http.StatusInternalServerError
	var refused *requestError
	switch {
	case errors.As(err, &refused):
		status = refused.status
		if err == errPermissionDenied {
			c, _ := access.CallerOf(r.Context())
			s.cfg.AuditLog.CountRefusal(audit.Entry{
				Caller: c.Name, TokenID: string(c.TokenID), Address: r.RemoteAddr,
				Action: "request", Outcome: "forbidden", Reason: err.Error(),
			})
		}
		if err == errPermissionDenied && s.cfg.AccessFilesDiffer != nil && s.cfg.AccessFilesDiffer() {
			w.Header().Set("Connection", "close")
			status, err = http.StatusInternalServerError, errAccessFilesDiffer
		}
	case !isTemporary(err):
		path := redact.Secrets(r.URL.Path)
		s.cfg.Logger.Error().Err(err).Str("method", r.Method).Str("path", path).Msg("unexpected error")
		err = errors.New("this is a fault of the service; its log has more")
	case !errors.Is(err, lease.ErrQuotaExceeded):
		s.cfg.Links.CloseIfCutOff(r.Context(), w.Header())
	}
	http.Error(w, redact.Secrets(err.Error()), status)
}
