package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
)

var errHasCertificate = errors.New("the process has shown a certificate")

// HasCertificate reports whether the process at addr shows any certificate, as only a node of a cluster with TLS
// between its nodes does. It sends nothing but a hello. A nil dialer means TCP. The error says why no certificate was
// seen.
func HasCertificate(
	ctx context.Context, dialer func(ctx context.Context, addr string) (net.Conn, error), addr string,
) (bool, error) {
	if dialer == nil {
		dialer = dialTCP
	}
	conn, err := dialer(ctx, addr)
	if err != nil {
		return false, err
	}
	defer conn.Close()
	err = tls.Client(conn, &tls.Config{
		NextProtos:         []string{"h2"},
		InsecureSkipVerify: true, // no handshake completes
		VerifyConnection:   func(tls.ConnectionState) error { return errHasCertificate },
	}).HandshakeContext(ctx)
	if errors.Is(err, errHasCertificate) {
		return true, nil
	}
	return false, err
}
