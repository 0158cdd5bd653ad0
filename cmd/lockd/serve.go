package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"
	"github.com/spf13/pflag"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/cmdline"
	"lockd/cmd/lockd/datadir"
	"lockd/cmd/lockd/listener"
	"lockd/httpapi"
	"lockd/internal/access"
	"lockd/internal/audit"
	"lockd/internal/overload"
	"lockd/internal/platform"
	"lockd/metrics"
	"lockd/sharding"
)

// Time limits of the steps of a shutdown. Their sum must stay below 10 s, after which
// Docker kills a container by default.
const (
	handOverTimeout = 2 * time.Second // for the transfer of all leaderships to other nodes
	drainTimeout    = 4 * time.Second // for the responses to open requests
	auditTimeout    = time.Second     // for the last lines of the audit log
)

// closeTimeout is the limit of the step that closes the store. Tests that restart a node in one process raise it.
var closeTimeout = 2 * time.Second

// withConfig returns a command that loads the configuration of a node, and calls run with it.
func withConfig(
	run func(ctx context.Context, c Config, stdout, stderr io.Writer) error,
) func(*pflag.FlagSet) cli.RunFunc {
	return func(flags *pflag.FlagSet) cli.RunFunc {
		c := defaultConfig()
		c.bindFlags(flags)
		cmdline.RecordUses(flags, "cluster", configFlag)
		return func(ctx context.Context, line *cli.Call) error {
			cmdline.WarnRepeated(line.Stderr, line.Flags, "cluster")
			cmdline.WarnRepeated(line.Stderr, line.Flags, configFlag)
			if err := c.load(line.Flags, os.Environ()); err != nil {
				return err
			}
			var err error
			if c.permissionFile, err = findPermissionFile(line.Flags, os.Environ()); err != nil {
				return err
			}
			return run(ctx, c, line.Stdout, line.Stderr)
		}
	}
}

// serveNode runs a node until ctx is cancelled, the node is removed from the cluster, or a fatal error occurs.
func serveNode(ctx context.Context, c Config, stdout, stderr io.Writer) error {
	return runNodeRepeatedly(ctx, c.joiningIfUnlisted(), stdout, stderr)
}

// nodeRun is one run of a node, from its start to its shutdown. runNode calls its methods in order, and each of them
// sets the fields that the later ones need.
type nodeRun struct {
	config   Config
	stdout   io.Writer
	logger   zerolog.Logger
	registry *prometheus.Registry
	metrics  *metrics.Metrics
	// background has the goroutines that return when the context of the run is cancelled.
	background sync.WaitGroup

	security nodeSecurity
	tlsFiles *listener.TLSFiles
	clients  clientListeners // the first one is for the REST API
	peers    *listener.Listener
	exposure exposure

	accessFile  *accessFile // nil without --access-file
	permissions permissions
	loans       chan *directoryLoan

	node    *sharding.Node
	servers clientServers

	// failure is cancelled by fatal, which any goroutine may call. Its cause is the first fatal error.
	failure context.Context
	fatal   context.CancelCauseFunc
	retired chan struct{} // closed when the node is removed from the cluster
}

// runNode starts a node, and returns when it has stopped. The certificates and listeners come before the data
// directory, so that a node with a wrong file or address fails before it has joined or founded a cluster.
func runNode(ctx context.Context, c Config, stdout, stderr io.Writer) error {
	// If stderr or stdout is a pipe and its reader exits, a write must fail instead of killing the process.
	signal.Ignore(syscall.SIGPIPE)
	r := &nodeRun{config: c, stdout: stdout, registry: prometheus.NewRegistry(), retired: make(chan struct{})}
	r.loans = make(chan *directoryLoan)
	r.metrics = metrics.New(r.registry, c.MetricsNamespaces...)
	logger, logs := newLogger(c, stderr, r.metrics.CountDroppedLine)
	defer logs.Close()
	r.logger = logger
	r.logWarnings()
	limitGoMemory(logger)

	auditLog, closeAuditLog, err := openAuditLog(c, logger)
	if err != nil {
		return err
	}
	defer closeAuditLog()
	r.security.auditLog = auditLog

	defer r.background.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ctx = reloadOnHangup(ctx, &r.background, logger)
	r.background.Go(func() { overload.WarnOfStarvation(ctx, logger) })

	if err := r.loadPeerCertificates(ctx); err != nil {
		return err
	}
	if err := r.loadAccessFile(); err != nil {
		return err
	}
	if err := r.openListeners(ctx); err != nil {
		return err
	}
	defer r.closeListeners()
	if err := r.loadSharedCA(); err != nil {
		return err
	}
	if err := r.config.removeAuthorities(); err != nil {
		return markWrongSetting(err)
	}

	r.failure, r.fatal = context.WithCancelCause(context.Background())
	defer r.fatal(nil)
	err = r.openNode(ctx)
	if err != nil && ctx.Err() != nil {
		logger.Info().Err(err).Msg("stopped before the node had joined the cluster")
		return nil
	}
	if err != nil {
		return err
	}

	r.followAccessFile(ctx)
	restAPI := r.buildServers(ctx)
	r.serveClients()
	admin := r.serveAdminSocket(restAPI)
	defer admin.Close()
	go r.failIfUnprotected(ctx)
	r.announce(ctx)
	return r.awaitShutdown(ctx)
}

// logWarnings logs what is suspicious about the system and the configuration, but does not prevent a start.
func (r *nodeRun) logWarnings() {
	warnOutsideLinux(runtime.GOOS, r.logger)
	r.config.logIgnoredVariables(r.logger)
	r.config.warnOfSecondCluster(r.logger)
}

// loadPeerCertificates loads the certificates for connections between nodes, if there are any, and reloads them when
// their files change.
func (r *nodeRun) loadPeerCertificates(ctx context.Context) error {
	certificates, err := openPeerCertificates(r.config, r.logger, r.metrics)
	if err != nil {
		return markWrongCertificate(err)
	}
	if certificates != nil {
		r.background.Go(func() { certificates.WatchFiles(ctx) })
	}
	r.security.certificates = certificates
	return nil
}

// openListeners loads the TLS files for clients, and binds the addresses for clients and peers. Nothing is served yet.
// Unless it fails, the caller must call closeListeners.
func (r *nodeRun) openListeners(ctx context.Context) error {
	c := r.config
	files, err := readFileLimits()
	if err != nil {
		return err
	}
	r.tlsFiles, err = listener.LoadTLSFiles(c.TLS.Cert, c.TLS.Key, c.TLS.ClientCA, r.logger)
	if err != nil {
		return markWrongCertificate(err)
	}
	r.background.Go(func() { r.tlsFiles.Follow(ctx) })

	r.clients, err = listenForClients(c, c.maxClientConns(memorySize(), files), r.logger)
	if err != nil {
		return err
	}
	r.peers, err = listenLimited("peer-listen", c.Addrs.PeerListen, files.peerConns, r.logger)
	if err != nil {
		r.clients.closeAll()
		return err
	}
	r.exposure = c.exposure(r.clients.addrs(), r.peers.Addr())
	r.exposure.logPlainListeners(r.logger)
	return nil
}

func (r *nodeRun) closeListeners() {
	r.peers.Close()
	r.clients.closeAll()
}

// restAddr returns the address to which the REST API is bound.
func (r *nodeRun) restAddr() net.Addr { return r.clients[0].Addr() }

// prepareFirstToken gets the first token if the node may found a secured cluster. A node that refuses to found one must
// not get here, because commands would still find that token after the node has joined another cluster.
func (r *nodeRun) prepareFirstToken() error {
	if !r.config.Secure || len(r.config.Cluster.JoinAddrs) > 0 {
		return nil
	}
	token, err := firstToken(r.config.DataDir)
	if err != nil {
		return markWrongSetting(fmt.Errorf("--secure: %w", err))
	}
	r.security.firstToken = token
	return nil
}

// buildServers makes the servers for clients, and starts the metrics and monitors of the node.
func (r *nodeRun) buildServers(ctx context.Context) (restAPI *httpapi.Server) {
	registerMetrics(r.registry, r.metrics, r.config, r.node, r.exposure)
	activity := newActivityMonitor(r.node, r.metrics, r.logger)
	r.background.Go(func() { activity.Run(ctx, r.config.storageReader(r.node, r.logger)) })

	r.servers, restAPI = newClientServers(
		r.config, r.clients, r.exposure, r.node, activity, r.security.auditLog, r.logger, r.metrics, r.registry)

	tables := newTableSource(r.config.Name, r.node, r.clients, restAPI)
	r.metrics.AddTableUsage(tables.samples)
	activity.ReportTables(tables)
	r.background.Go(func() { tables.logWarnings(ctx, r.node.Ticks(), r.logger) })
	return restAPI
}

// serveClients begins to accept the connections of clients. It allows plain HTTP only if the node is not configured
// to serve a certificate, be it from a file or from the cluster's CA.
func (r *nodeRun) serveClients() {
	allowsPlain := false
	switch {
	case r.config.TLS.Cert != "":
		r.metrics.AddCertificate("rest", r.tlsFiles.ExpiresAt)
	case r.config.servesIssuedCertificate():
		r.metrics.AddCertificate("rest", r.node.Certificates().ExpiresAt)
	default:
		allowsPlain = true
	}
	r.servers.startAll(listener.NewTLS(r.tlsFiles, r.servedCertificate, allowsPlain), r.fatal)
}

// serveAdminSocket serves the REST API on a socket in the data directory. Whoever can open it has all rights. The
// caller must close the server.
func (r *nodeRun) serveAdminSocket(restAPI *httpapi.Server) io.Closer {
	admin := httpapi.NewHTTPServer(restAPI)
	admin.Handler = r.withLoans(admin.Handler)
	admin.BaseContext = func(net.Listener) context.Context {
		return access.WithCaller(context.Background(), access.Operator(datadir.AdminSocket))
	}
	if l := listenForAdmin(r.config.DataDir, r.logger); l != nil {
		go admin.Serve(l) // returns when it is closed; the node works without it
	}
	return admin
}

// failIfUnprotected stops the node if checkProtection fails, which it can only do once the node knows its cluster.
func (r *nodeRun) failIfUnprotected(ctx context.Context) {
	err := checkProtection(ctx, r.config, r.security.firstToken, r.exposure.anonymousClients, r.node, r.logger)
	if err != nil {
		r.fatal(err)
	}
}

// announce reports the start to systemd and on stdout. It first waits for the node's certificate, because a script
// may connect as soon as it sees either.
func (r *nodeRun) announce(ctx context.Context) {
	if !r.node.LacksPermission() {
		awaitServedCertificate(ctx, r.failure.Done(), r.config, r.node)
	}
	if r.failure.Err() == nil {
		r.background.Go(func() { notifySystemdWhenJoined(ctx, r.node, r.logger) })
	}
	r.background.Go(func() {
		url := r.config.restURL(localAddress(r.restAddr().String()))
		announceNode(ctx, r.stdout, r.config, url, r.node)
	})
}

// awaitShutdown blocks while the node runs, and then stops it in the way that the reason requires.
func (r *nodeRun) awaitShutdown(ctx context.Context) error {
	select {
	case <-ctx.Done():
		r.logger.Info().Msg("stopping")
		r.stopNode(r.saveAndClose)
		return nil
	case <-r.retired:
		r.logger.Info().Msg("removed from the cluster")
		r.stopNode(r.node.Close)
		fmt.Fprintf(r.stdout, "lockd %s was removed from the cluster: its data directory %s is no longer used\n",
			r.config.Name, r.config.DataDir)
		return nil
	case loan := <-r.loans:
		return r.lend(loan)
	case <-r.failure.Done():
		return r.abort(context.Cause(r.failure))
	}
}

// abort stops serving after a fatal error, and returns the error of the run.
func (r *nodeRun) abort(cause error) error {
	if hasMetCluster(cause) && r.node.IsFounding() {
		r.logger.Info().Err(cause).Msg("starting again, to look for a running cluster")
		r.servers.closeAll()
		if err := r.node.Close(); err != nil {
			return errors.Join(cause, err)
		}
		return refusedFoundingError{cause}
	}
	// The node neither transfers its leaderships nor closes the store: after a fatal error, its state may be wrong,
	// or the disk may refuse writes.
	r.servers.closeAll()
	return cause
}

// warnOutsideLinux warns on a system where no node has been tested with crashes and disk faults.
func warnOutsideLinux(system string, logger zerolog.Logger) {
	if system != "linux" {
		logger.Warn().Str("system", system).Msg("this node is for development only: run production nodes on Linux")
	}
}

// openAuditLog opens the audit log that the configuration names. The caller must call
// closeLog.
func openAuditLog(c Config, logger zerolog.Logger) (l *audit.Log, closeLog func(), err error) {
	logger = logger.With().Str("part", "audit").Logger()
	if c.AuditLog == "" {
		return audit.New(logger), func() {}, nil
	}
	if l, err = audit.Open(c.AuditLog, c.Name, logger); err != nil {
		return nil, nil, markWrongSetting(fmt.Errorf("audit-log: %w", err))
	}
	return l, func() {
		if err := runWithTimeout(auditTimeout, func(context.Context) error { return l.Close() }); err != nil {
			logger.Warn().Err(err).Msg("cannot close the audit log")
		}
	}, nil
}

// listenLimited opens a listener with a connection limit. Its errors name the setting to
// change.
func listenLimited(setting, addr string, connections int, logger zerolog.Logger) (*listener.Listener, error) {
	l, err := listener.Listen(addr, connections, logger)
	if errors.Is(err, platform.ErrAddressInUse) {
		return nil, fmt.Errorf("%s: %s is in use, perhaps by another lockd; set another address with --%s",
			setting, addr, setting)
	}
	if errors.Is(err, platform.ErrAddressNotLocal) { // no wrong setting for certain: at boot, the address may come late
		return nil, fmt.Errorf("%[1]s: this machine does not have the address in %[2]s; if its address has changed, "+
			"correct the setting %[1]s, which the package's service reads from %[3]s", setting, addr, packageConfig)
	}
	if err != nil {
		return nil, markWrongSetting(fmt.Errorf("%s: %w", setting, err))
	}
	return l, nil
}

// notifySystemdWhenJoined notifies systemd that the node is ready.
//
// A founder or a member is ready as soon as it serves requests. If it waited for its groups, the start of the first of
// three nodes would block until the second one runs. A new node must have its votes first, because a playbook may stop
// an old node next.
func notifySystemdWhenJoined(ctx context.Context, node *sharding.Node, logger zerolog.Logger) {
	for node.IsJoining() {
		select {
		case <-time.After(readyPollInterval):
		case <-ctx.Done():
			return
		}
	}
	notifySystemd(daemon.SdNotifyReady, logger)
}

// notifySystemd reports the state of the service to systemd, if systemd has started it.
func notifySystemd(state string, logger zerolog.Logger) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		logger.Warn().Err(err).Msg("cannot tell systemd the state of the service")
	}
}

const readyPollInterval = 20 * time.Millisecond

// announceNode prints the URL of the node immediately, and an example request when the node is ready. It writes
// through a cli.LogWriter, so that a blocked stdout does not block the node. It returns soon after ctx is cancelled.
func announceNode(ctx context.Context, stdout io.Writer, c Config, url string, node *sharding.Node) {
	out := cli.NewLogWriter(stdout, nil, nil)
	defer out.Close()
	fmt.Fprintf(out, "lockd %s serves %s\n", c.Name, url)
	for len(node.NotReadyGroups()) > 0 {
		select {
		case <-time.After(readyPollInterval):
		case <-ctx.Done():
			return
		}
	}
	fmt.Fprintln(out, "try:", exampleCommand(c, url))
	if v, err := node.DescribeCluster(ctx); err == nil && len(v.Nodes) == 2 {
		fmt.Fprintln(out, "two nodes tolerate no failure: the second one only has a copy; let a third one join")
	}
}

// stopNode stops the node in the reverse order of its start. It does not wait for a step
// that exceeds its time limit: the process exits anyway, and acknowledged data is on disk.
func (r *nodeRun) stopNode(closeNode func() error) {
	notifySystemd(daemon.SdNotifyStopping, r.logger)
	step := func(name string, timeout time.Duration, do func(context.Context) error) {
		if err := runWithTimeout(timeout, do); err != nil {
			r.logger.Warn().Err(err).Str("step", name).Msg("a step of the shutdown failed")
		}
	}
	step("hand over leadership", handOverTimeout, r.node.HandOverLeadership)
	step("answer requests", drainTimeout, r.servers.shutDownAll)
	r.servers.closeAll()
	step("close the store", closeTimeout, func(context.Context) error { return closeNode() })
}

// saveAndClose saves for the next start during half of closeTimeout at most, which leaves a slow disk the other half
// for closing. A fatal error also ends the saving.
func (r *nodeRun) saveAndClose() error {
	ctx, cancel := context.WithTimeout(r.failure, closeTimeout/2)
	defer cancel()
	return r.node.SaveAndClose(ctx)
}

// runWithTimeout calls do and returns after the timeout, even if do ignores its context.
func runWithTimeout(timeout time.Duration, do func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- do(ctx) }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// exampleCommand returns a command that acquires a lock at the node.
func exampleCommand(c Config, url string) string {
	if runtime.GOOS == "windows" { // its two shells have no common way to quote JSON
		return "lockd run --addr " + url + " demo/hello -- cmd /c echo hello"
	}
	dataFile := func(name string) string { return cli.QuoteWord(filepath.Join(c.DataDir, name)) }
	pipe, header := "", ""
	if c.Secure { // the token goes through a pipe, because every user of the machine can see curl's arguments
		pipe, header = `echo "Authorization: Bearer $LOCKD_TOKEN" | `, "-H @- "
		if len(c.Cluster.JoinAddrs) == 0 && len(c.Cluster.Nodes) <= 1 { // of several founders, only one has the file
			pipe = "sed 's/^/Authorization: Bearer /' " + dataFile(datadir.AdminToken) + " | "
		}
	}
	if c.TLS.ClientCA != "" && !c.Secure {
		header = `--cert "$LOCKD_CLIENT_CERT" --key "$LOCKD_CLIENT_KEY" `
	}
	if c.servesIssuedCertificate() {
		header = "--cacert " + dataFile(datadir.Authorities) + " " + header
	}
	const request = `{"ttl":"5m","owner":"me"}`
	return fmt.Sprintf("%scurl %s-d '%s' %s/v1/namespaces/demo/locks/hello/acquire", pipe, header, request, url)
}
