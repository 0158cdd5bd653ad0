package main

import (
	"context"
	"net"
	"slices"

	"github.com/rs/zerolog"

	"lockd/api"
	"lockd/cmd/lockd/listener"
	"lockd/consensus/transport"
	"lockd/httpapi"
	"lockd/httpapi/guard"
	"lockd/httpapi/source"
	"lockd/internal/access"
	"lockd/sharding"
)

// exposure says how other machines can reach a node.
//
// A listener that they can reach without encryption is restricted, unless --insecure allows such connections. It
// serves only private networks, and what could take over the cluster only on loopback: see package source.
type exposure struct {
	hasInsecureFlag bool
	hasSecureFlag   bool
	// anonymousClients are the listeners for clients that serve other machines without a certificate while the
	// cluster is open.
	anonymousClients []net.Addr
	// plainClients and plainPeers are the reachable listeners without encryption.
	plainClients, plainPeers []net.Addr
}

func (c Config) exposure(clients []net.Addr, peers net.Addr) exposure {
	e := exposure{hasInsecureFlag: c.Insecure, hasSecureFlag: c.Secure}
	reachable := slices.DeleteFunc(slices.Clone(clients), func(a net.Addr) bool { return !isReachable(a) })
	if c.TLS.ClientCA == "" {
		e.anonymousClients = reachable
	}
	if c.TLS.Cert == "" && !c.servesIssuedCertificate() {
		e.plainClients = reachable
	}
	if c.TLS.PeerCert == "" && !c.Secure && isReachable(peers) {
		e.plainPeers = []net.Addr{peers}
	}
	return e
}

// isReachable reports whether other machines may connect to a listener.
func isReachable(addr net.Addr) bool {
	host, _, err := net.SplitHostPort(addr.String())
	return err == nil && !net.ParseIP(host).IsLoopback()
}

func (e exposure) restrictsClients() bool { return len(e.plainClients) > 0 && !e.hasInsecureFlag }
func (e exposure) restrictsPeers() bool   { return len(e.plainPeers) > 0 && !e.hasInsecureFlag }

// isInsecure reports whether the node accepts other machines without encryption or without access control. A secured
// cluster in which anyone may take every lock counts on loopback too, because its operator relies on access control.
func (e exposure) isInsecure(p *access.Policy) bool {
	lacksEncryption := e.hasInsecureFlag || len(e.plainClients) > 0 || len(e.plainPeers) > 0
	servesAnyone := isSecuredInVain(p) && !e.hasSecureFlag
	return lacksEncryption || p.Open && len(e.anonymousClients) > 0 || servesAnyone
}

// isSecuredInVain reports whether a secured cluster lets anyone take every lock, as "lockd access enable" leaves it.
// Only nodes without --secure serve that access.
func isSecuredInVain(p *access.Policy) bool { return !p.Open && p.AnyoneMayLockAll() }

// insecurityOf returns isInsecure for the current policy of a node, because a cluster can be secured while it runs. A
// cluster counts as open until the node knows it.
func (e exposure) insecurityOf(node *sharding.Node) func() bool {
	return func() bool {
		t := node.Topology()
		if t == nil {
			return e.isInsecure(&access.Policy{Open: true})
		}
		return e.isInsecure(t.AccessPolicy)
	}
}

// logGrantToAnyone warns whenever isSecuredInVain becomes true, until ctx ends.
func logGrantToAnyone(ctx context.Context, policies guard.Policies, logger zerolog.Logger) {
	hasWarned := false
	for ctx.Err() == nil {
		changed := policies.AccessChanged()
		if p, err := policies.AccessPolicy(ctx); err == nil { // it fails only until the first change
			if isSecuredInVain(p) && !hasWarned {
				logger.Warn().Msg("insecure: the cluster is secured, but anyone may acquire every lock without " +
					`credentials; when all clients have theirs, end that with "lockd access allow anyone"`)
			}
			hasWarned = isSecuredInVain(p)
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// logPlainListeners warns of each listener that other machines can reach without encryption.
func (e exposure) logPlainListeners(logger zerolog.Logger) {
	message := "insecure: other machines can connect to this address without encryption, so it serves only loopback " +
		"and private addresses, and backups, access and cluster changes only to loopback; " + source.Advice
	if e.hasInsecureFlag {
		message = "--insecure: everybody who can connect to this address can read and change all locks; " +
			"allow only trusted networks"
	}
	for _, addr := range slices.Concat(e.plainClients, e.plainPeers) {
		logger.Warn().Stringer("address", addr).Msg(message)
	}
}

// peerListener returns the listener for other nodes, restricted if necessary.
func (e exposure) peerListener(l *listener.Listener) net.Listener {
	if e.restrictsPeers() {
		return restrictedPeerListener{l}
	}
	return l
}

// restrictedPeerListener lets members connect from private networks. A join changes the cluster, and gives the new
// node all of its data, as a backup would.
type restrictedPeerListener struct{ *listener.Listener }

var (
	_ transport.SourceChecker    = restrictedPeerListener{}
	_ transport.ConnectionKeeper = restrictedPeerListener{}
	_ pausableListener           = restrictedPeerListener{}
)

// CheckSource implements transport.SourceChecker.
func (restrictedPeerListener) CheckSource(remote net.Addr, isJoin bool) error {
	if isJoin {
		return source.CheckLoopback(remote.String())
	}
	return source.CheckPrivate(remote.String())
}

// exposedService adds the exposure of this node to its description of the cluster.
type exposedService struct {
	httpapi.Service
	isInsecure func() bool
}

// DescribeCluster implements httpapi.Service.
func (s exposedService) DescribeCluster(ctx context.Context) (api.Cluster, error) {
	c, err := s.Service.DescribeCluster(ctx)
	c.Insecure = c.Insecure || s.isInsecure()
	return c, err
}
