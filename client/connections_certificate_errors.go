package client

import (
	"crypto/tls"
	"errors"
	"net"
	"strings"
)

// isClientCertificateRefused reports whether a node has ended the TLS handshake with an alert about the client's
// certificate, such as "expired certificate". crypto/tls does not export the type of alerts.
func isClientCertificateRefused(err error) bool {
	failed, ok := errors.AsType[*net.OpError](err)
	return ok && failed.Op == "remote error" && strings.Contains(failed.Err.Error(), "certificate")
}

// isCertificateError reports whether either side has refused the other's certificate. No request was served on that
// connection.
func isCertificateError(err error) bool {
	return errors.As(err, new(*tls.CertificateVerificationError)) || isClientCertificateRefused(err)
}
