package transport

import (
	"github.com/rs/zerolog"

	"lockd/internal/pki"
)

// SharedCAConfig names the operator's CA with which a node signs its own certificate.
type SharedCAConfig struct {
	// CertificateFile and KeyFile are the PEM files of a pki.SharedCA.
	CertificateFile, KeyFile string
	Names                    pki.NodeNames
	// Admit is the last check before a CA is used, at the start and at each reload.
	Admit func(*pki.SharedCA) error
	// OnReload is called by WatchFiles when new files are in use.
	OnReload func(*pki.SharedCA)
	Logger   zerolog.Logger
}

// LoadSharedCA reads the files, and signs a certificate for this node. To other nodes it looks like one that
// LoadCertificates has read, so a cluster can have both kinds.
func LoadSharedCA(cfg SharedCAConfig) (*Certificates, error) {
	c := &Certificates{cfg: CertificateConfig{NamePatterns: []string{anyNodeName}, Logger: cfg.Logger}}
	c.requiresTLS.Store(true)
	c.files = pki.WatchedFiles{
		Files: []pki.NamedFile{{Setting: "peer-ca", Path: cfg.CertificateFile}, {Setting: "peer-ca-key", Path: cfg.KeyFile}},
		Use:   func(files [][]byte) error { return c.useSharedCA(cfg, files[0], files[1]) },
	}
	if _, err := c.files.Reload(); err != nil {
		return nil, err
	}
	return c, nil
}

// useSharedCA makes new connections use a new certificate, and trust the signing CAs of the files.
func (c *Certificates) useSharedCA(cfg SharedCAConfig, certificates, key []byte) error {
	ca, err := pki.ParseSharedCA(certificates, key)
	if err != nil {
		return err
	}
	own, omitted, err := ca.Issue(cfg.Names)
	if err != nil {
		return err
	}
	if err := cfg.Admit(ca); err != nil {
		return err
	}
	isReload := c.current.Load() != nil
	c.replaceCurrent(&certificateSet{own: own, authorities: poolOf(ca.Signers()), sharedCA: ca})
	if isReload {
		cfg.OnReload(ca)
	}

	if len(omitted) > 0 {
		cfg.Logger.Warn().Strs("hosts", omitted).
			Msg("the name constraints in peer-ca exclude these hosts, so clients cannot connect to this node by them")
	}
	var trusted []string
	for _, signer := range ca.Signers() {
		trusted = append(trusted, signer.Subject.String())
	}
	cfg.Logger.Info().Stringer("signed_by", ca.Own().Subject).Strs("trusts", trusted).Time("expires", ca.ExpiresAt()).
		Msg("this node has signed its certificate")
	return nil
}

// SharedCA returns the CA that has signed this node's current certificate, or nil unless c is from LoadSharedCA.
func (c *Certificates) SharedCA() *pki.SharedCA {
	if s := c.current.Load(); s != nil {
		return s.sharedCA
	}
	return nil
}
