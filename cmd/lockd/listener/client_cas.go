package listener

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"lockd/internal/pki"
)

// emptyFileDelay is how long the file of --client-ca must have been empty before the node trusts no CA. A shell
// empties a file before the command that rewrites it has started.
const emptyFileDelay = 5 * time.Second

// clientCAs are the CAs in the file of --client-ca. They are reloaded apart from the node's own certificate, so that a
// fault in that cannot keep a removed CA trusted.
type clientCAs struct {
	path       string
	emptyDelay time.Duration
	file       pki.WatchedFiles
	logger     zerolog.Logger
	current    atomic.Pointer[x509.CertPool]
	conns      certifiedConns
	separation pki.Separation
}

// loadClientCAs returns nil without --client-ca.
func loadClientCAs(path string, logger zerolog.Logger) (*clientCAs, error) {
	if path == "" {
		return nil, nil
	}
	cas := &clientCAs{path: path, emptyDelay: emptyFileDelay, logger: logger}
	cas.file = pki.WatchedFiles{Files: []pki.NamedFile{{Setting: "client-ca", Path: cas.path}}, Use: cas.use}
	_, err := cas.file.Reload()
	return cas, err
}

func (cas *clientCAs) use(files [][]byte) error {
	certificates, isFirst := pki.ReadableCertificates(files[0]), cas.current.Load() == nil
	switch {
	case len(bytes.TrimSpace(files[0])) == 0:
		if !isFirst && cas.mayBeHalfWritten() {
			return errors.New("client-ca: the file is empty; if it stays so, the node will trust no CA")
		}
		cas.logger.Warn().Msg("client-ca is empty: the node refuses all client certificates")
	case len(certificates) == 0:
		return errors.New("client-ca: the file has no certificate")
	}
	if err := cas.separation.AdmitClientCAs(certificates); err != nil {
		return err
	}
	pool := x509.NewCertPool()
	for _, c := range certificates {
		pool.AddCert(c)
	}
	cas.current.Store(pool)
	if !isFirst && len(certificates) > 0 {
		cas.logger.Info().Msg("the node uses the new client-ca")
	}
	return nil
}

func (cas *clientCAs) mayBeHalfWritten() bool {
	info, err := os.Stat(cas.path)
	return err != nil || time.Since(info.ModTime()).Abs() < cas.emptyDelay
}

// followFile reloads the file until ctx is done.
func (cas *clientCAs) followFile(ctx context.Context) {
	cas.file.Follow(ctx, func(err error) {
		cas.logger.Error().Err(err).Msg("the new client-ca cannot be used; the node keeps the old one")
	})
}

// followConns closes the connections whose certificates are no longer valid, until ctx is done. It polls, because a
// timer for each expiry would not follow a clock that is set.
func (cas *clientCAs) followConns(ctx context.Context) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			cas.conns.closeInvalid(cas.current.Load(), time.Now(), cas.logger)
		}
	}
}

// acceptCertificates lets clients present certificates of the CAs that are current when they connect. crypto/tls
// resumes a session only if its certificate is still valid with those.
func (cas *clientCAs) acceptCertificates(next configSource) configSource {
	return func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		shared, err := next(hello)
		if err != nil {
			return nil, err
		}
		config, conn, pool := shared.Clone(), hello.Conn, cas.current.Load()
		config.ClientAuth, config.ClientCAs = tls.VerifyClientCertIfGiven, pool
		config.VerifyConnection = func(state tls.ConnectionState) error {
			cas.conns.add(conn, state, pool)
			return nil
		}
		return config, nil
	}
}
