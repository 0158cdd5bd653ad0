package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"lockd/api"
	"lockd/cmd/lockd/listener"
	"lockd/consulapi"
	"lockd/httpapi"
	"lockd/httpapi/guard"
	"lockd/httpapi/webui"
	"lockd/internal/audit"
	"lockd/metrics"
	"lockd/sharding"
)

// listenForClients opens the listeners for clients of the REST API and, if the node serves them,
// of Consul. They share maxConns equally.
func listenForClients(c Config, maxConns int, logger zerolog.Logger) (clientListeners, error) {
	if c.Addrs.ConsulListen != "" {
		maxConns /= 2
	}
	rest, err := listenLimited("listen", c.Addrs.Listen, maxConns, logger)
	if err != nil || c.Addrs.ConsulListen == "" {
		return clientListeners{rest}, err
	}
	consul, err := listenLimited("consul-listen", c.Addrs.ConsulListen, maxConns, logger)
	if err != nil {
		rest.Close()
	}
	return clientListeners{rest, consul}, err
}

// clientListeners are the results of listenForClients.
type clientListeners []*listener.Listener

func (all clientListeners) addrs() (addrs []net.Addr) {
	for _, l := range all {
		addrs = append(addrs, l.Addr())
	}
	return addrs
}

func (all clientListeners) closeAll() {
	for _, l := range all {
		l.Close()
	}
}

// clientServer is an http.Server with its listener.
type clientServer struct {
	*http.Server
	listener     *listener.Listener
	closeStreams func() // nil if it has none
}

// clientServers are the servers of the REST API and, if it is configured, of Consul's API.
type clientServers []clientServer

func newClientServers(
	c Config, l clientListeners, e exposure, node *sharding.Node, activity *sharding.ActivityMonitor,
	auditLog *audit.Log, logger zerolog.Logger, m *metrics.Metrics, registry *prometheus.Registry,
) (clientServers, *httpapi.Server) {
	isInsecure := e.insecurityOf(node)
	service := meteredService{exposedService{node, isInsecure}, m, c.lastBackup(), logger}
	rest := httpapi.New(httpapi.Config{
		ClusterID:  node.ClusterID,
		ListenAddr: l[0].Addr().String(),
		Links:      node.Links(),
		AuditLog:   auditLog,
		TokenUses:  node.TokenUses,
		Activity:   activity.Read,
		RouteObserver: func(method, route string) httpapi.Observer {
			return m.Route(method, route).ObserveRequest
		},
		CompareAccessFiles: node.CompareAccessFiles,
		OperatorCAs:        c.operatorCAs(node.Certificates()),

		CountBatchFailure: m.CountBatchFailure,
		CountResults:      m.CountResults,
		MetricsPage:       promhttp.HandlerFor(registry, promhttp.HandlerOpts{}),
		WebPages:          func(rest http.Handler) http.Handler { return webui.New(rest, isInsecure) },
		Config: guard.Config{
			Logger:          logger.With().Str("part", "http").Logger(),
			NodeHostnames:   c.ownHostnames(l[0].Addr().String()),
			AllowedHosts:    c.Addrs.AllowedHosts,
			RestrictSources: e.restrictsClients(),
			HasClientCA:     c.TLS.ClientCA != "",
			IsSecure:        c.Secure,
			Quotas:          c.callerQuotas(l[0].MaxConns()),
			CountRefusal:    func(q api.Quota) { m.CountQuotaRefusal(string(q)) },
			CountKeyFetch:   m.CountKeyFetch,
			NoteTokenUse:    node.NoteTokenUse,
			ClockOffset:     node.ClockOffset,
			IsClockWrong:    node.IsClockWrong,
			ConsulNamespace: c.ConsulNamespace,
		},
	}, service)
	node.MeasureLoad(newLoadMeter(l, rest.WaitUsage, logger))
	servers := clientServers{{Server: httpapi.NewHTTPServer(rest), listener: l[0], closeStreams: rest.CloseStreams}}
	if len(l) > 1 {
		consul := consulapi.New(consulapi.Config{
			Namespace: c.ConsulNamespace, Datacenter: c.ConsulDatacenter, NodeName: c.Name, Version: version,
			Logger: logger.With().Str("part", "consul").Logger(), AuditLog: auditLog, CountRequest: rest.CountRequest,
			Links: node.Links(), AccessFilesDiffer: rest.AccessFilesDiffer,
		}, countedConsulService{service, m.CountResults})
		server := rest.NewConsulServer(limitConsulWaits(consul, listener.MaxWaits(l[1].MaxConns())))
		server.Handler = meterConsul(server.Handler, m)
		server.RegisterOnShutdown(consul.Drain)
		servers = append(servers, clientServer{Server: server, listener: l[1]})
		logger.Info().Stringer("address", l[1].Addr()).Str("namespace", c.ConsulNamespace).Msg("serving clients of Consul")
	}
	return servers, rest
}

// startAll serves each listener on a goroutine, until shutDownAll or closeAll.
func (servers clientServers) startAll(t *listener.TLS, fatal func(error)) {
	for _, s := range servers {
		go func() {
			if err := s.listener.Serve(s.Server, t); !errors.Is(err, http.ErrServerClosed) {
				fatal(fmt.Errorf("serve clients at %s: %w", s.listener.Addr(), err))
			}
		}()
	}
}

// shutDownAll answers the open requests of all servers at the same time.
func (servers clientServers) shutDownAll(ctx context.Context) error {
	var shutdowns errgroup.Group
	for _, s := range servers {
		shutdowns.Go(func() error {
			err := s.Shutdown(ctx)
			if s.closeStreams != nil {
				s.closeStreams()
			}
			return err
		})
	}
	return shutdowns.Wait()
}

func (servers clientServers) closeAll() {
	for _, s := range servers {
		s.Close()
	}
}
