package listener

import (
	"context"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"lockd/internal/pki"
)

// TLSFiles are the current contents of --tls-cert, --tls-key and --client-ca.
type TLSFiles struct {
	own *servedCertificate // nil without --tls-cert
	cas *clientCAs         // nil without --client-ca
}

// LoadTLSFiles reads the files whose paths are not empty.
func LoadTLSFiles(cert, key, clientCA string, logger zerolog.Logger) (*TLSFiles, error) {
	own, err := loadServedCertificate(cert, key, logger)
	if err != nil {
		return nil, err
	}
	cas, err := loadClientCAs(clientCA, logger)
	if err != nil {
		return nil, err
	}
	return &TLSFiles{own: own, cas: cas}, nil
}

// AdmitNodeCA returns an error if the CA that is to sign the nodes' certificates is related to one of --client-ca.
// Otherwise later contents of --client-ca are checked against it.
func (f *TLSFiles) AdmitNodeCA(ca *pki.SharedCA) error {
	if f.cas == nil {
		return nil
	}
	return f.cas.separation.AdmitNodeCA(ca)
}

// ExpiresAt returns when the node's certificate in the files expires, or the zero time without one.
func (f *TLSFiles) ExpiresAt() time.Time {
	if f.own == nil {
		return time.Time{}
	}
	return f.own.expiresAt()
}

// Follow reloads the files, and closes the connections whose certificates are no longer valid. It returns when ctx is
// done, or immediately if there are no files.
func (f *TLSFiles) Follow(ctx context.Context) {
	var followers sync.WaitGroup
	if f.own != nil {
		followers.Go(func() { f.own.files.Follow(ctx, f.own.reportFailure) })
	}
	if f.cas != nil {
		followers.Go(func() { f.cas.followFile(ctx) })
		followers.Go(func() { f.cas.followConns(ctx) })
	}
	followers.Wait()
}
