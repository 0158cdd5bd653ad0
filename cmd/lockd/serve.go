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
	"lockd/cmd/lockd/datadir"
	"lockd/consensus"
	"lockd/httpapi"
	"lockd/internal/access"
	"lockd/internal/audit"
	"lockd/internal/cmdline"
	"lockd/internal/listener"
	"lockd/internal/overload"
	"lockd/internal/platform"
	"lockd/metrics"
	"lockd/sharding"
)

// Time limits of the steps of a shutdown. Their sum must stay below 10 s, after which
// Docker kills a container by default.
const (
	handOverTimeout = 2 * time.Second // for the transfer of all leaderships to other nodes
	answerTimeout   = 4 * time.Second // for the responses to open requests
	auditTimeout    = time.Second     // for the last lines of the audit log
)

// closeTimeout is the limit of the step that closes the store. Tests that restart a node in one process raise it.
var closeTimeout = 2 * time.Second

// withConfig returns a command that runs with the configuration of a node.
func withConfig(run func(ctx context.Context, c Config, stdout, stderr io.Writer) error) func(*pflag.FlagSet) cli.RunFunc {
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
			return run(ctx, c, line.Stdout, line.Stderr)
		}
	}
}

// serveNode runs a node until ctx ends, the node is removed from the cluster, or a fatal
// error occurs.
func serveNode(ctx context.Context, c Config, stdout, stderr io.Writer) error {
	err := runNode(ctx, c, stdout, stderr)
	refused, isRefused := errors.AsType[refusedFoundingError](err)
	if !isRefused {
		return err
	}
	if running, ok := errors.AsType[*sharding.RunningClusterError](refused.error); ok {
		c.callers = append(c.callers, running.Caller)
	}
	return runNode(ctx, c, stdout, stderr)
}

// refusedFoundingError means that a node was waiting to found a cluster when it met a peer that probably has one. The
// node has been closed, and joins that cluster at its next start.
type refusedFoundingError struct{ error }

// hasMetCluster reports whether a founder has failed because a peer knows it with other data, or not at all. Which error
// says so depends on who connects first: the peer refuses the node's call, or calls the node itself.
func hasMetCluster(err error) bool {
	return errors.Is(err, consensus.ErrRefusedByPeer) || errors.As(err, new(*consensus.LostCommitsError)) ||
		errors.As(err, new(*sharding.RunningClusterError))
}

// runNode is one start of a node.
func runNode(ctx context.Context, c Config, stdout, stderr io.Writer) error {
	// If stderr or stdout is a pipe and its reader exits, a write must fail instead of
	// ending the process.
	signal.Ignore(syscall.SIGPIPE)
	registry := prometheus.NewRegistry()
	m := metrics.New(registry, c.MetricsNamespaces...)
	logger, logs := newLogger(c, stderr, m.CountDroppedLine)
	defer logs.Close()
	warnOutsideLinux(runtime.GOOS, logger)
	c.logIgnoredVariables(logger)
	c.warnOfSecondCluster(logger)
	limitGoMemory(logger)

	auditLog, closeAuditLog, err := openAuditLog(c, logger)
	if err != nil {
		return err
	}
	defer closeAuditLog()
	var background sync.WaitGroup
	defer background.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ctx = reloadOnHangup(ctx, &background, logger)
	background.Go(func() { overload.WarnOfStarvation(ctx, logger) })
	certificates, err := openPeerCertificates(c, logger, m)
	if err != nil {
		return markWrongCertificate(err)
	}
	if certificates != nil {
		background.Go(func() { certificates.WatchFiles(ctx) })
	}
	files, err := readFileLimits()
	if err != nil {
		return err
	}
	tlsFiles, err := listener.LoadTLSFiles(c.TLS.Cert, c.TLS.Key, c.TLS.ClientCA, logger)
	if err != nil {
		return markWrongCertificate(err)
	}
	background.Go(func() { tlsFiles.Follow(ctx) })
	clients, err := listenForClients(c, c.maxClientConns(memorySize(), files), logger)
	if err != nil {
		return err
	}
	defer clients.closeAll()
	rest := clients[0]
	peers, err := listenLimited("peer-listen", c.Addrs.PeerListen, files.peerConns, logger)
	if err != nil {
		return err
	}
	defer peers.Close()
	exposed := c.exposure(clients.addrs(), peers.Addr())
	exposed.logPlainListeners(logger)
	if err := c.removeAuthorities(); err != nil {
		return markWrongSetting(err)
	}
	failure, fatal := context.WithCancelCause(context.Background()) // keeps the first error
	defer fatal(nil)
	retired := make(chan struct{})
	by := nodeSecurity{certificates: certificates, auditLog: auditLog}
	if c.Secure && len(c.Cluster.JoinAddrs) == 0 {
		if by.firstToken, err = firstToken(c.DataDir); err != nil {
			return markWrongSetting(fmt.Errorf("--secure: %w", err))
		}
	}
	node, err := openClusterNode(ctx, c, rest.Addr(), exposed.peerListener(peers), by, logger, m, func() { close(retired) }, fatal)
	if err != nil && ctx.Err() != nil {
		logger.Info().Err(err).Msg("stopped before the node had joined the cluster")
		return nil
	}
	if err != nil {
		return err
	}
	registerMetrics(registry, m, c, node, exposed)
	activity := newActivityMonitor(node, m, logger)
	background.Go(func() { activity.Run(ctx, c.storageReader(node, logger)) })
	servers, restAPI := newClientServers(c, clients, exposed, node, activity, auditLog, logger, m, registry)
	tables := newTableSource(c.Name, node, clients, restAPI)
	m.AddTableUsage(tables.samples)
	activity.ReportTables(tables)
	background.Go(func() { tables.logWarnings(ctx, logger) })
	allowsPlain := false
	switch {
	case c.TLS.Cert != "":
		m.AddCertificate("rest", tlsFiles.ExpiresAt)
	case c.servesIssuedCertificate():
		m.AddCertificate("rest", node.Certificates().ExpiresAt)
	default:
		allowsPlain = true
	}
	servers.startAll(listener.NewTLS(tlsFiles, node.ServedCertificate, allowsPlain), fatal)
	admin := httpapi.NewHTTPServer(restAPI)
	admin.BaseContext = func(net.Listener) context.Context { // its callers have all rights
		return access.WithCaller(context.Background(), access.Operator(datadir.AdminSocket))
	}
	defer admin.Close()
	if l := listenForAdmin(c.DataDir, logger); l != nil {
		go admin.Serve(l) // returns when it is closed; the node works without it
	}
	go func() {
		if err := checkProtection(ctx, c, by.firstToken, exposed.anonymousClients, node, logger); err != nil {
			fatal(err)
		}
	}()
	awaitServedCertificate(ctx, failure.Done(), c, node)
	if failure.Err() == nil {
		background.Go(func() { notifySystemdWhenJoined(ctx, node, logger) })
	}
	background.Go(func() { announceNode(ctx, stdout, c, c.restURL(localAddress(rest.Addr().String())), node) })

	select {
	case <-ctx.Done():
		logger.Info().Msg("stopping")
		stopNode(node, servers, logger)
		return nil
	case <-retired:
		logger.Info().Msg("removed from the cluster")
		stopNode(node, servers, logger)
		fmt.Fprintf(stdout, "lockd %s was removed from the cluster: its data directory %s is no longer used\n", c.Name, c.DataDir)
		return nil
	case <-failure.Done():
		cause := context.Cause(failure)
		if hasMetCluster(cause) && node.IsFounding() {
			logger.Info().Err(cause).Msg("starting again, to look for a running cluster")
			servers.closeAll()
			if err := node.Close(); err != nil {
				return errors.Join(cause, err)
			}
			return refusedFoundingError{cause}
		}
		// The node neither transfers its leaderships nor closes the store: after a fatal
		// error, its state may be wrong, or the disk may refuse writes.
		servers.closeAll()
		return cause
	}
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
		return nil, fmt.Errorf("%s: %s is in use, perhaps by another lockd; set another address with --%s", setting, addr, setting)
	}
	if err != nil {
		return nil, markWrongSetting(fmt.Errorf("%s: %w", setting, err))
	}
	return l, nil
}

// notifySystemdWhenJoined tells systemd that the node is ready. A founder or a member is ready for
// systemd when it serves requests. If that meant ready groups, the start of the first of three
// nodes would wait for the second one. A new node must have its votes first, because a playbook
// may stop an old one next.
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

// notifySystemd tells systemd the state of the service, if systemd has started it.
func notifySystemd(state string, logger zerolog.Logger) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		logger.Warn().Err(err).Msg("cannot tell systemd the state of the service")
	}
}

const readyPollInterval = 20 * time.Millisecond

// announceNode prints the URL of the node at once, and an example request when the node
// is ready. It writes through a logWriter, so that a blocked stdout does not block the
// node. It returns soon after ctx ends.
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
// that exceeds its time limit: the process ends anyway, and acknowledged data is on disk.
func stopNode(node *sharding.Node, servers clientServers, logger zerolog.Logger) {
	notifySystemd(daemon.SdNotifyStopping, logger)
	step := func(name string, timeout time.Duration, do func(context.Context) error) {
		if err := runWithTimeout(timeout, do); err != nil {
			logger.Warn().Err(err).Str("step", name).Msg("a step of the shutdown failed")
		}
	}
	step("hand over leadership", handOverTimeout, node.HandOverLeadership)
	step("answer requests", answerTimeout, servers.shutDownAll)
	servers.closeAll()
	step("close the store", closeTimeout, func(context.Context) error { return node.Close() })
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
	header := ""
	if c.Secure {
		token := "$LOCKD_TOKEN"
		if len(c.Cluster.JoinAddrs) == 0 {
			token = "$(cat " + dataFile(datadir.AdminToken) + ")"
		}
		header = fmt.Sprintf("-H \"Authorization: Bearer %s\" ", token)
	}
	if c.TLS.ClientCA != "" && !c.Secure {
		header = `--cert "$LOCKD_CLIENT_CERT" --key "$LOCKD_CLIENT_KEY" `
	}
	if c.servesIssuedCertificate() {
		header = "--cacert " + dataFile(datadir.Authorities) + " " + header
	}
	const request = `{"ttl":"5m","owner":"me"}`
	return fmt.Sprintf("curl %s-d '%s' %s/v1/namespaces/demo/locks/hello/acquire", header, request, url)
}
