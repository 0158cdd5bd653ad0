// Package listener accepts the connections of a node. A client's connection passes, in this order:
//
//  1. the limit of open connections (listener.go);
//  2. the choice between plain HTTP and TLS (plain_http.go);
//  3. the admission of its handshake (handshakes.go);
//  4. the node's certificate (certificate.go), and the check of the client's (client_cas.go).
//
// The steps depend on each other. Admission keeps its state in the connection of step 1, and steps 1, 3 and 4 must
// learn when a request begins or the connection closes. So only Listener.Serve puts them together, and the TLS
// configuration never leaves this package.
//
// A connection from another node passes only the limit. Package transport does the rest.
package listener

import (
	"crypto/tls"
	"net"
	"net/http"

	"lockd/cmd/lockd/listener/handshake"
)

// configSource returns the configuration for one handshake, as tls.Config.GetConfigForClient does.
type configSource func(*tls.ClientHelloInfo) (*tls.Config, error)

func (source configSource) listenerConfig() *tls.Config {
	return &tls.Config{MinVersion: tls.VersionTLS12, GetConfigForClient: source}
}

// TLS secures the connections of clients. The listeners that share one also share its budget for handshakes, and resume
// each other's sessions.
type TLS struct {
	config      *tls.Config
	cas         *clientCAs // nil without --client-ca
	allowsPlain bool
}

// NewTLS serves the certificate in files or, if there is none, the one that issued returns for each handshake. With
// allowsPlain, clients may also send plain HTTP to the same port.
func NewTLS(files *TLSFiles, issued func() (tls.Certificate, error), allowsPlain bool) *TLS {
	source := issuedConfig(issued)
	if files.own != nil {
		source = files.own.currentConfig
	}
	if files.cas != nil {
		source = files.cas.acceptCertificates(source)
	}
	source = admitHandshakes(source, handshake.NewGate())
	return &TLS{config: source.listenerConfig(), cas: files.cas, allowsPlain: allowsPlain}
}

// Serve is s.Serve for the clients of l. It replaces s.ConnState. Unlike s.ServeTLS, it does not offer HTTP/2: see
// restProtocols.
func (l *Listener) Serve(s *http.Server, t *TLS) error {
	l.servesClients = true
	l.patience = acceptPatience(l.maxConns)
	s.ConnState = func(conn net.Conn, state http.ConnState) {
		l.trackConnState(conn, state)
		if t.cas != nil {
			t.cas.conns.trackConnState(conn, state)
		}
	}
	if t.allowsPlain {
		return s.Serve(optionalTLSListener{l, t.config})
	}
	return s.Serve(tls.NewListener(tlsOnlyListener{l}, t.config))
}

// connWrapper is a layer above an accepted connection. Package guard looks below a layer in the same way.
type connWrapper interface{ NetConn() net.Conn }

var (
	_ connWrapper = (*tls.Conn)(nil)
	_ connWrapper = (*tlsOnlyConn)(nil)
	_ connWrapper = (*optionalTLSConn)(nil)
)

// limitedConnBelow unwraps a connection of Serve, which has added all layers itself.
func limitedConnBelow(conn net.Conn) *limitedConn {
	for {
		wrapper, ok := conn.(connWrapper)
		if !ok {
			return conn.(*limitedConn)
		}
		conn = wrapper.NetConn()
	}
}
