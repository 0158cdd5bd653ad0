package listener

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"lockd/httpapi/guard"
)

// certifiedConns are the open connections whose clients have presented a certificate. TLS verifies it only once, and a
// busy connection stays open forever.
//
// A connection whose certificate is no longer valid is closed, with its wait or stream. Refusing its requests instead
// would cost a holder its locks even though it has renewed its certificate in time: clients retry on a new connection
// after a network error, but not after a 401.
type certifiedConns struct {
	conns sync.Map // from the net.Conn below TLS to its *clientChain
}

// clientChain is what a client has presented. After add, it belongs to the goroutine that calls closeInvalid.
type clientChain struct {
	certificates []*x509.Certificate // the leaf first
	verifiedBy   *x509.CertPool
	validUntil   time.Time
}

// add records a connection whose handshake has verified its certificate, if any, with the CAs in pool.
func (c *certifiedConns) add(conn net.Conn, state tls.ConnectionState, pool *x509.CertPool) {
	if len(state.VerifiedChains) > 0 {
		c.conns.Store(conn, &clientChain{state.PeerCertificates, pool, firstExpiry(state.VerifiedChains[0])})
	}
}

// trackConnState is an http.Server.ConnState hook that forgets closed connections.
func (c *certifiedConns) trackConnState(conn net.Conn, state http.ConnState) {
	if encrypted, ok := conn.(*tls.Conn); ok && state == http.StateClosed {
		c.conns.Delete(encrypted.NetConn())
	}
}

// closeInvalid closes the connections that a handshake would refuse now. It must not be called concurrently.
func (c *certifiedConns) closeInvalid(pool *x509.CertPool, now time.Time, logger zerolog.Logger) {
	for key, value := range c.conns.Range {
		conn, chain := key.(net.Conn), value.(*clientChain)
		reason := chain.verify(pool, now)
		if reason == nil {
			continue
		}
		c.conns.Delete(conn)
		logger.Info().Stringer("address", conn.RemoteAddr()).AnErr("reason", reason).Err(resetConn(conn)).
			Msg("closed a connection whose client certificate is no longer valid")
	}
}

// resetConn closes a connection with a reset, which the client cannot take for the end of a backup.
func resetConn(conn net.Conn) error {
	if tcp, ok := conn.(guard.ResettableConn); ok {
		return errors.Join(tcp.SetLinger(0), conn.Close())
	}
	return conn.Close()
}

// verify checks signatures only if the CAs have changed or a certificate has expired. Another chain may then still be
// valid, for example through a CA whose certificate was renewed.
func (c *clientChain) verify(pool *x509.CertPool, now time.Time) error {
	if pool == c.verifiedBy && !now.After(c.validUntil) {
		return nil
	}
	options := x509.VerifyOptions{
		Roots: pool, Intermediates: x509.NewCertPool(), CurrentTime: now,
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	for _, intermediate := range c.certificates[1:] {
		options.Intermediates.AddCert(intermediate)
	}
	chains, err := c.certificates[0].Verify(options)
	if err != nil {
		return err
	}
	c.verifiedBy, c.validUntil = pool, firstExpiry(chains[0])
	return nil
}

// firstExpiry returns when the first certificate of a chain expires.
func firstExpiry(chain []*x509.Certificate) time.Time {
	return slices.MinFunc(chain, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }).NotAfter
}
