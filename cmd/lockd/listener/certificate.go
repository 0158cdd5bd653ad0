package listener

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"lockd/internal/pki"
)

// restProtocols leaves HTTP/2 out. It puts all requests of a client on one connection. Then the
// kernel could not tell which of the waiting clients has left, the connection limit could not
// count requests, and one lost packet would delay all of them.
var restProtocols = []string{"http/1.1"}

// certificateChain is a certificate that is ready for use.
type certificateChain struct {
	config    *tls.Config
	expiresAt time.Time // when the first certificate of the chain expires
}

// parseChain returns an error if the key does not belong to the certificate.
func parseChain(certificate, key []byte) (*certificateChain, error) {
	pair, err := tls.X509KeyPair(certificate, key)
	if err != nil {
		return nil, fmt.Errorf("tls-cert and tls-key: %w", err)
	}
	chain := &certificateChain{config: &tls.Config{
		MinVersion:   tls.VersionTLS12,
		Certificates: []tls.Certificate{pair},
		NextProtos:   restProtocols,
	}}
	all, err := x509.ParseCertificates(slices.Concat(pair.Certificate...))
	if err != nil {
		return nil, fmt.Errorf("tls-cert: %w", err)
	}
	chain.expiresAt = firstExpiry(all)
	return chain, nil
}

// servedCertificate is the certificate of the listeners for clients. New connections get
// the one that is in the files, without a restart.
type servedCertificate struct {
	files   pki.WatchedFiles
	logger  zerolog.Logger
	current atomic.Pointer[certificateChain]
}

// loadServedCertificate returns nil without --tls-cert.
func loadServedCertificate(cert, key string, logger zerolog.Logger) (*servedCertificate, error) {
	if cert == "" {
		return nil, nil
	}
	s := &servedCertificate{logger: logger}
	s.files.Files = []pki.NamedFile{{Setting: "tls-cert", Path: cert}, {Setting: "tls-key", Path: key}}
	s.files.Use = s.use
	_, err := s.files.Reload()
	return s, err
}

// use makes new connections use the contents of the files, unless they get worse by that.
func (s *servedCertificate) use(files [][]byte) error {
	chain, err := parseChain(files[0], files[1])
	if err != nil {
		return err
	}
	hasExpired, isFirst := time.Now().After(chain.expiresAt), s.current.Load() == nil
	switch {
	case hasExpired && isFirst:
		s.logger.Warn().Time("expired", chain.expiresAt).Msg("the certificate in tls-cert has expired: clients will refuse it")
	case hasExpired:
		return fmt.Errorf("tls-cert: the new certificate has expired at %v", chain.expiresAt)
	case !isFirst:
		s.logger.Info().Time("expires", chain.expiresAt).Msg("the node uses the new files for TLS")
	}
	s.current.Store(chain)
	return nil
}

func (s *servedCertificate) reportFailure(err error) {
	s.logger.Error().Err(err).Time("expires", s.expiresAt()).Msg("the new files for TLS cannot be used; the node keeps the old certificate")
}

// currentConfig is a configSource. Each connection gets the certificate that is current when it begins.
func (s *servedCertificate) currentConfig(*tls.ClientHelloInfo) (*tls.Config, error) {
	return s.current.Load().config, nil
}

func (s *servedCertificate) expiresAt() time.Time { return s.current.Load().expiresAt }

// issuedConfig serves the certificate that the cluster's CA has issued. Each connection gets the one that is current
// when it begins, and fails before the node has one.
func issuedConfig(certificate func() (tls.Certificate, error)) configSource {
	return func(*tls.ClientHelloInfo) (*tls.Config, error) {
		own, err := certificate()
		chains := []tls.Certificate{own}
		return &tls.Config{MinVersion: tls.VersionTLS12, Certificates: chains, NextProtos: restProtocols}, err
	}
}
