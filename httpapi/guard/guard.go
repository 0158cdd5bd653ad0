// Package guard decides who may send requests to a node, and how many. The servers of the REST API
// and of Consul's API share it.
//
// It identifies callers and ends their requests when they lose the right to them, but it does not
// know what a request needs. All methods may be called from any goroutine.
package guard

import (
	"bytes"
	"context"
	"log"
	"net/http"
	"time"

	"github.com/rs/zerolog"

	"lockd/api"
	"lockd/httpapi/oidc"
	"lockd/internal/access"
)

// Config has the settings of a Guard. All fields are optional.
type Config struct {
	Logger zerolog.Logger
	// NodeHostnames are the host names of this node, without port. Besides them, the Host
	// header may name "localhost" or an IP address: see CheckHostAndOrigin.
	NodeHostnames []string
	// AllowedHosts are further host names, without port, that are allowed in Host and
	// Origin.
	AllowedHosts []string
	// RestrictSources makes the listeners of NewServer that other machines can reach serve only loopback and private
	// source addresses, and privileged requests only from loopback: see Admit and AdmitPrivileged.
	RestrictSources bool
	// HasClientCA says that the listeners verify client certificates: see RequiresCertificate.
	HasClientCA bool
	// IsSecure is the setting "secure". Such a node ignores the rules that let anyone take every lock.
	IsSecure bool
	Quotas   Quotas
	// CountRefusal is called for each request that exceeds Quotas.
	CountRefusal func(api.Quota)
	// NoteTokenUse is called for each request with a valid token, whether or not its rules allow the request.
	NoteTokenUse func(access.TokenID)
	// CountKeyFetch is called after each attempt to fetch the keys of a JWT issuer.
	CountKeyFetch func(issuer string, succeeded bool)
	// ClockOffset returns how far this node's time of day is ahead of that of a majority whose clocks agree, if there
	// is one. It is called only for a token that would be refused, or while IsClockWrong.
	ClockOffset func() (offset time.Duration, ok bool)
	// IsClockWrong reports whether a recent ClockOffset was too large. It is called for each request, and must be cheap.
	IsClockWrong func() bool
	// ConsulNamespace has the locks of the handler of ProtectConsul.
	ConsulNamespace string
}

// Policies knows who may do what.
type Policies interface {
	// AccessPolicy returns the present policy. On a node that has just started, it waits for
	// the first one, and returns *api.UnavailableError if there is none in time.
	AccessPolicy(ctx context.Context) (*access.Policy, error)
	// AccessChanged returns a channel that is closed when there may be another policy.
	AccessChanged() <-chan struct{}
}

// Guard is the guard of one node.
type Guard struct {
	cfg      Config
	policies Policies
	usage    callerUsage
	retries  callerUsage // by key, see AllowRetry
	open     openRequests
	jwts     *oidc.Verifier

	probeFailures zerolog.Logger // has one line a minute
}

// New returns a Guard that follows the policy until ctx ends.
func New(ctx context.Context, cfg Config, policies Policies) *Guard {
	if cfg.IsSecure {
		policies = &securePolicies{Policies: policies}
	}
	g := &Guard{cfg: cfg, policies: policies, usage: newCallerUsage(cfg.Quotas)}
	g.retries = newCallerUsage(Quotas{RequestsPerSecond: retriesPerSecond})
	g.probeFailures = cfg.Logger.Sample(&zerolog.BurstSampler{Burst: 1, Period: time.Minute})
	g.open.requests = make(map[*openRequest]bool)
	g.jwts = oidc.New(oidc.Config{Logger: cfg.Logger, CountFetch: cfg.CountKeyFetch})
	go g.followPolicy(ctx)
	return g
}

// JWTVerifier returns the verifier that has the issuers' keys. The Guard maintains and closes it.
func (g *Guard) JWTVerifier() *oidc.Verifier { return g.jwts }

// The time limits for slow clients. Waits, event streams and backups extend the write
// timeout for themselves.
const (
	readTimeout = 30 * time.Second // for a complete request, and for the TLS handshake before it
	// WriteTimeout is for a response, from the end of the request's header on.
	WriteTimeout   = 30 * time.Second
	idleTimeout    = 2 * time.Minute // of a connection between two requests
	maxHeaderBytes = 32 << 10
)

// NewServer returns an http.Server whose requests this package can judge.
func (g *Guard) NewServer(handler http.Handler) *http.Server {
	return &http.Server{
		Handler:        handler,
		ReadTimeout:    readTimeout,
		WriteTimeout:   WriteTimeout,
		IdleTimeout:    idleTimeout,
		MaxHeaderBytes: maxHeaderBytes,
		ErrorLog:       log.New(serverErrorLog{g.cfg.Logger}, "", 0),
		BaseContext:    listenerContext,
		ConnContext:    connectionContext,
	}
}

// serverErrorLog writes the messages of an http.Server to the log.
type serverErrorLog struct{ zerolog.Logger }

// Write implements io.Writer. Failed TLS handshakes have the level debug: port scans and
// the checks of load balancers cause them all the time, and the client knows the reason.
func (l serverErrorLog) Write(line []byte) (int, error) {
	if bytes.HasPrefix(line, []byte("http: TLS handshake error")) {
		l.Debug().Msg(string(bytes.TrimSpace(line)))
		return len(line), nil
	}
	return l.Logger.Write(line)
}
