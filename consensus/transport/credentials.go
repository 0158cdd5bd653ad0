package transport

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"lockd/consensus/founding"
	"lockd/internal/pki"
)

// clientCredentials returns the credentials for a connection to a node, whose name and raft id
// may be unknown (Certificates.clientConfig). Certificates may be nil. With a cluster, the handshake names the node.
func clientCredentials(c *Certificates, to addressee) credentials.TransportCredentials {
	if c == nil || !c.requiresTLS.Load() && c.current.Load() == nil {
		return insecure.NewCredentials()
	}
	config := c.clientConfig(to.name, to.node)
	if c.isIssued {
		config.NextProtos = to.offeredProtocols()
	}
	return credentials.NewTLS(config)
}

// inboundCredentials accepts connections with TLS and, as long as the certificates do not
// require it, without. It reports failed handshakes, which gRPC drops silently.
type inboundCredentials struct {
	credentials.TransportCredentials
	certificates *Certificates
	refusals     *refusalLog
	// identifyCall returns nil unless a failed handshake was a call of another cluster's member.
	identifyCall func(from net.Addr, to addressee) *founding.Call
}

// ServerHandshake implements credentials.TransportCredentials.
func (c *inboundCredentials) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	inbound := &inboundConnection{Conn: conn, all: &c.certificates.inbound, refusals: c.refusals, openedAt: time.Now(), isLimited: true}
	secured, info, err := c.secure(inbound)
	if err != nil {
		if call := c.identifyCall(conn.RemoteAddr(), inbound.addressee); call != nil {
			err = fmt.Errorf("%w: %w", call, err)
		}
		c.refusals.recordRefusal(conn.RemoteAddr(), err)
		return nil, nil, err
	}
	c.certificates.inbound.open.Store(inbound, nil)
	// The certificates can have changed during the handshake.
	if s := c.certificates.current.Load(); !c.certificates.accepts(s, inbound) {
		secured.Close()
		c.refusals.recordRefusal(conn.RemoteAddr(), errNotTrustedAnyMore)
		return nil, nil, errNotTrustedAnyMore
	}
	return secured, inboundAuth{info, inbound}, nil
}

// inboundAuth tells the handlers of streams about their connection.
type inboundAuth struct {
	credentials.AuthInfo
	connection *inboundConnection
}

func (c *inboundCredentials) secure(conn *inboundConnection) (net.Conn, credentials.AuthInfo, error) {
	if !c.certificates.requiresTLS.Load() {
		peeked, isTLS, err := pki.DetectTLS(conn.Conn)
		if err != nil {
			return nil, nil, err
		}
		if conn.Conn = peeked; !isTLS {
			conn.isLimited = false
			return insecure.NewCredentials().ServerHandshake(conn)
		}
	}
	secured, info, err := c.TransportCredentials.ServerHandshake(conn)
	if tlsInfo, ok := info.(credentials.TLSInfo); ok && err == nil {
		conn.isEncrypted, conn.certificates = true, tlsInfo.State.PeerCertificates
		conn.isLimited = len(conn.certificates) == 0
	}
	return secured, info, err
}

// Clone implements credentials.TransportCredentials.
func (c *inboundCredentials) Clone() credentials.TransportCredentials {
	clone := *c
	clone.TransportCredentials = c.TransportCredentials.Clone()
	return &clone
}

// refusalLogInterval is the shortest time between two log lines about refused processes.
const refusalLogInterval = 10 * time.Second

// refusalLog counts what other processes are refused before they are known as peers, and
// logs some of it. It may be used from any goroutine.
type refusalLog struct {
	log          zerolog.Logger
	onRefusal    func(from string, reason error) // may be nil
	refusedCount atomic.Uint64
}

func (l *refusalLog) recordRefusal(from net.Addr, reason error) {
	total := l.refusedCount.Add(1)
	if l.onRefusal != nil {
		l.onRefusal(from.String(), reason)
	}
	l.log.Warn().Stringer("from", from).Err(reason).Uint64("refused", total).Msg("refused a process at the peer address")
}

// inboundConnections are the connections that other processes have opened. Its methods may be
// called from any goroutine.
type inboundConnections struct {
	open sync.Map // the keys are of type *inboundConnection
}

// inboundConnection is a connection that another process has opened.
type inboundConnection struct {
	net.Conn
	all          *inboundConnections
	refusals     *refusalLog
	certificates []*x509.Certificate // that the process has shown
	addressee    addressee           // that its handshake has named, without proof
	isEncrypted  bool
	node         atomic.Uint64 // raft id; 0 before the first Hello
	openedAt     time.Time
	isLimited    bool // to maxStrangerBytes
	received     int  // bytes, if it is limited
}

// maxStrangerBytes limits what a process can send on one connection before it has shown a
// certificate: the messages of a handshake, and a request to join.
const maxStrangerBytes = 2 * maxJoinBytes

var errStrangerSendsTooMuch = errors.New("a process without a certificate has sent too much")

// Read implements net.Conn. It is called by one goroutine at a time.
func (c *inboundConnection) Read(b []byte) (int, error) {
	if !c.isLimited {
		return c.Conn.Read(b)
	}
	if c.received == maxStrangerBytes {
		c.refusals.recordRefusal(c.RemoteAddr(), errStrangerSendsTooMuch)
		return 0, errStrangerSendsTooMuch
	}
	n, err := c.Conn.Read(b[:min(len(b), maxStrangerBytes-c.received)])
	c.received += n
	return n, err
}

// Close implements net.Conn.
func (c *inboundConnection) Close() error {
	c.all.open.Delete(c)
	return c.Conn.Close()
}

// closeIf closes the connections for which a condition holds.
func (all *inboundConnections) closeIf(condition func(*inboundConnection) bool) {
	for key := range all.open.Range {
		if c := key.(*inboundConnection); condition(c) {
			c.Close()
		}
	}
}
