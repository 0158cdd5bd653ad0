package transport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"google.golang.org/grpc/credentials"
	grpcpeer "google.golang.org/grpc/peer"

	"lockd/api"
	"lockd/internal/pki"
)

// CertificateConfig names the files that prove the identity of a node.
type CertificateConfig struct {
	// NodeName is the name of this node. Its certificate must stand for it.
	NodeName string
	// CertificateFile has the node's certificate and intermediate ones, KeyFile its private
	// key, and AuthorityFile the certificates of the authorities that sign those of all
	// nodes. All three are PEM files.
	CertificateFile, KeyFile, AuthorityFile string
	// NamePatterns say which names in a certificate stand for which node
	// (CheckNamePattern). Without any, a node's name must itself be in its certificate.
	NamePatterns []string
	Logger       zerolog.Logger
}

// Certificates has the certificate of this node, and checks those of other nodes. It comes
// from files (LoadCertificates), from the operator's CA (LoadSharedCA), or from the cluster's own authority
// (NewIssuedCertificates). New connections use the newest one. Its methods may be called from any goroutine.
type Certificates struct {
	cfg      CertificateConfig
	isIssued bool // by the cluster's authority
	// pinnedAuthority is the only one that a joining node accepts, or nil.
	pinnedAuthority *pki.KeyHash
	current         atomic.Pointer[certificateSet] // nil before the first certificate
	requiresTLS     atomic.Bool
	inbound         inboundConnections
	files           pki.WatchedFiles
}

// certificateSet is this node's certificate, and the authorities that it trusts.
type certificateSet struct {
	own         tls.Certificate
	authorities *x509.CertPool
	sharedCA    *pki.SharedCA // that has signed own, or nil
}

// LoadCertificates reads the files, and returns an error if the node could not prove its
// identity with them.
func LoadCertificates(cfg CertificateConfig) (*Certificates, error) {
	if len(cfg.NamePatterns) == 0 {
		cfg.NamePatterns = []string{anyNodeName}
	}
	c := &Certificates{cfg: cfg}
	c.requiresTLS.Store(true)
	c.files = pki.WatchedFiles{Files: []pki.NamedFile{{Path: cfg.CertificateFile}, {Path: cfg.KeyFile}, {Path: cfg.AuthorityFile}}, Use: c.use}
	if _, err := c.files.Reload(); err != nil {
		return nil, err
	}
	return c, nil
}

// WatchFiles looks for changed files until ctx ends. Files that cannot be used are logged
// once, and the certificate before them stays in use.
func (c *Certificates) WatchFiles(ctx context.Context) {
	c.files.Follow(ctx, func(err error) {
		c.cfg.Logger.Error().Err(err).Time("expires", c.ExpiresAt()).Msg("the new certificate for connections between nodes cannot be used; the old one stays")
	})
}

// ExpiresAt returns the end of the validity of this node's certificate, or the zero time if
// it has none.
func (c *Certificates) ExpiresAt() time.Time {
	if s := c.current.Load(); s != nil {
		return s.own.Leaf.NotAfter
	}
	return time.Time{}
}

// use makes new connections use the contents of the three files. It refuses those with which other
// nodes would refuse this one.
func (c *Certificates) use(files [][]byte) error {
	own, err := tls.X509KeyPair(files[0], files[1])
	if err != nil {
		return fmt.Errorf("%s and %s: %w", c.cfg.CertificateFile, c.cfg.KeyFile, err)
	}
	next := &certificateSet{own: own, authorities: x509.NewCertPool()}
	if !next.authorities.AppendCertsFromPEM(files[2]) {
		return fmt.Errorf("%s has no certificate", c.cfg.AuthorityFile)
	}
	intermediates, err := x509.ParseCertificates(slices.Concat(own.Certificate[1:]...))
	if err != nil {
		return fmt.Errorf("%s: %w", c.cfg.CertificateFile, err)
	}
	for _, use := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		if err := next.verify(own.Leaf, intermediates, use, time.Now()); err != nil {
			return fmt.Errorf("%s: other nodes would refuse the certificate, which must be valid for servers and for clients: %w", c.cfg.CertificateFile, err)
		}
	}
	if err := c.identityOf(own.Leaf).CheckNode(c.cfg.NodeName, 0); err != nil {
		return fmt.Errorf("%s: %w", c.cfg.CertificateFile, err)
	}
	c.replaceCurrent(next)
	c.cfg.Logger.Info().Time("expires", c.ExpiresAt()).Msg("new connections between nodes use a new certificate")
	return nil
}

// verify returns an error unless an authority of the set has signed a certificate for a
// use at a time.
func (s *certificateSet) verify(cert *x509.Certificate, intermediates []*x509.Certificate, use x509.ExtKeyUsage, at time.Time) error {
	if s.sharedCA != nil {
		intermediates = nil // a CA below a signing one may sign for clients, and neither file need show that
	}
	_, err := cert.Verify(x509.VerifyOptions{Roots: s.authorities, Intermediates: poolOf(intermediates), KeyUsages: []x509.ExtKeyUsage{use}, CurrentTime: at})
	return err
}

func poolOf(certificates []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range certificates {
		pool.AddCert(c)
	}
	return pool
}

// replaceCurrent makes new connections use a set. It closes connections of processes that
// would be refused now.
func (c *Certificates) replaceCurrent(next *certificateSet) {
	c.current.Store(next)
	c.inbound.closeIf(func(conn *inboundConnection) bool { return !c.accepts(next, conn) })
}

func (c *Certificates) accepts(s *certificateSet, conn *inboundConnection) bool {
	switch {
	case !conn.isEncrypted:
		return !c.requiresTLS.Load()
	case len(conn.certificates) == 0:
		return c.isIssued // a process that joins
	}
	isValidAt := func(at time.Time) bool {
		return s.verify(conn.certificates[0], conn.certificates[1:], x509.ExtKeyUsageClientAuth, at) == nil
	}
	// A connection may outlive its certificate, which the node has renewed. It may also be older than a renewed CA.
	return isValidAt(conn.openedAt) || isValidAt(time.Now())
}

var (
	errNoCertificate    = errors.New("the process has no certificate")
	errNoOwnCertificate = errors.New("this node has no certificate yet")
	errNotInvitedThere  = errors.New("the process at this address has no certificate of the authority that the invitation names: it is not of that cluster, or the cluster has a new authority and you need a new invitation")
	// errNotTrustedAnyMore is returned if the trusted authorities change during a handshake.
	errNotTrustedAnyMore = errors.New("the authority of the certificate is not trusted any more")
)

// serverConfig returns the TLS configuration for connections that other nodes open.
func (c *Certificates) serverConfig() *tls.Config {
	forClient := func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if conn, ok := hello.Conn.(*inboundConnection); ok {
			conn.addressee = addresseeAmong(hello.SupportedProtos)
		}
		s := c.current.Load()
		if s == nil {
			return nil, errNoOwnCertificate
		}
		config := &tls.Config{
			MinVersion:   tls.VersionTLS13,
			Certificates: []tls.Certificate{s.own},
			ClientAuth:   tls.RequireAndVerifyClientCert,
			ClientCAs:    s.authorities,
			// A resumed session would go on with a certificate that has been replaced.
			SessionTicketsDisabled: true,
			VerifyConnection: func(state tls.ConnectionState) error {
				if len(state.PeerCertificates) == 0 {
					return nil
				}
				leaf := state.PeerCertificates[0]
				if s.sharedCA != nil { // crypto/tls has allowed intermediates
					if err := s.verify(leaf, nil, x509.ExtKeyUsageClientAuth, time.Now()); err != nil {
						return err
					}
				}
				return c.identityOf(leaf).checkAnyNode()
			},
		}
		if c.isIssued {
			// A process gets its certificate when it joins. Without one, it can do nothing else.
			config.ClientAuth = tls.VerifyClientCertIfGiven
		}
		return config, nil
	}
	return &tls.Config{MinVersion: tls.VersionTLS13, GetConfigForClient: forClient}
}

// clientConfig returns the TLS configuration for a connection to a node. If its name is "", or
// its raft id is 0, it is not known yet, and the certificate may be that of any node.
func (c *Certificates) clientConfig(name string, raftID uint64) *tls.Config {
	s := c.current.Load()
	config := &tls.Config{
		MinVersion: tls.VersionTLS13,
		// Certificates name nodes and not the hosts at which they are dialed, so
		// VerifyConnection does the whole check.
		InsecureSkipVerify: true,
		VerifyConnection: func(state tls.ConnectionState) error {
			if len(state.PeerCertificates) == 0 {
				return errNoCertificate
			}
			leaf, intermediates := state.PeerCertificates[0], state.PeerCertificates[1:]
			trusted := s
			if c.pinnedAuthority != nil {
				// The server has sent the authority with that key. No other one is trusted.
				isOther := func(sent *x509.Certificate) bool { return pki.HashKey(sent) != *c.pinnedAuthority }
				trusted = &certificateSet{authorities: poolOf(slices.DeleteFunc(slices.Clone(intermediates), isOther))}
			}
			if trusted == nil {
				return errNoOwnCertificate
			}
			if err := trusted.verify(leaf, intermediates, x509.ExtKeyUsageServerAuth, time.Now()); err != nil {
				return c.explainRefusal(err)
			}
			if !c.isIssued && name == "" || c.isIssued && raftID == 0 {
				return c.identityOf(leaf).checkAnyNode()
			}
			return c.identityOf(leaf).CheckNode(name, raftID)
		},
	}
	if s != nil {
		config.Certificates = []tls.Certificate{s.own}
	}
	return config
}

// explainRefusal adds advice to the reason why the certificate of a server is refused.
func (c *Certificates) explainRefusal(err error) error {
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
		return fmt.Errorf("%w; check the clocks of both machines", err)
	}
	if c.pinnedAuthority != nil {
		return fmt.Errorf("%w: %w", errNotInvitedThere, err)
	}
	return err
}

// NewIssuedCertificates returns the certificates of a node whose cluster has its own authority,
// or can get one. At first it has no certificate, and connections are not encrypted.
func NewIssuedCertificates() *Certificates { return &Certificates{isIssued: true} }

// Use makes new connections use a certificate that the cluster's authority has issued. It
// closes the connections of processes whose authority is not trusted any more.
func (c *Certificates) Use(own tls.Certificate, authorities []*x509.Certificate) {
	c.replaceCurrent(&certificateSet{own: own, authorities: poolOf(authorities)})
}

// RequireTLS ends all connections without encryption, and refuses new ones for good.
func (c *Certificates) RequireTLS() {
	if !c.requiresTLS.Swap(true) {
		c.inbound.closeIf(func(conn *inboundConnection) bool { return !conn.isEncrypted })
	}
}

// isOptional reports whether this node has a certificate, and accepts connections without TLS.
func (c *Certificates) isOptional() bool {
	return !c.requiresTLS.Load() && c.current.Load() != nil
}

// Own returns this node's certificate. ok is false before it has one.
func (c *Certificates) Own() (cert tls.Certificate, ok bool) {
	if s := c.current.Load(); s != nil {
		return s.own, true
	}
	return tls.Certificate{}, false
}

// AuthorityExpiresAt returns the end of the validity of the authority that has issued this
// node's certificate, or the zero time if it has none.
func (c *Certificates) AuthorityExpiresAt() time.Time {
	if ca := c.SharedCA(); ca != nil {
		return ca.ExpiresAt()
	}
	own, _ := c.Own()
	if len(own.Certificate) < 2 {
		return time.Time{}
	}
	authority, err := x509.ParseCertificate(own.Certificate[1])
	if err != nil {
		return time.Time{}
	}
	return authority.NotAfter
}

// CertificatesToJoin returns what a process needs to join a cluster whose authority it knows
// only by its key (SendJoinRequest).
func CertificatesToJoin(authority pki.KeyHash) *Certificates {
	c := &Certificates{isIssued: true, pinnedAuthority: &authority}
	c.requiresTLS.Store(true)
	return c
}

// ProveNames reports whether the certificates stand for the names of nodes, and not for their
// raft ids. It is false without certificates.
func (c *Certificates) ProveNames() bool { return c != nil && !c.isIssued }

// anyNodeName is the place of the node's name in a pattern.
const anyNodeName = "*"

// CheckNamePattern returns an error unless a pattern has one *, which stands for the name
// of a node. With the pattern spiffe://prod/lockd/*, a certificate with the URI
// spiffe://prod/lockd/n1 is that of node n1.
func CheckNamePattern(pattern string) error {
	if strings.Count(pattern, anyNodeName) != 1 {
		return fmt.Errorf("%q needs one *, in the place of the node's name", pattern)
	}
	return nil
}

// PeerIdentity is what is proven about the process at the other end of a connection. The
// zero value is that of a connection without TLS, on which nothing is proven.
type PeerIdentity struct {
	// Address is where a request to join comes from. It proves nothing.
	Address string

	hasCertificate bool
	nodeNames      []string // for which the certificate stands
	raftID         uint64   // for which a certificate of the cluster's authority stands
}

// identityOf returns the identity that a certificate proves.
func (c *Certificates) identityOf(cert *x509.Certificate) PeerIdentity {
	id := PeerIdentity{hasCertificate: true}
	if c.isIssued {
		id.raftID = pki.RaftID(cert)
		return id
	}
	names := slices.Clone(cert.DNSNames)
	for _, uri := range cert.URIs {
		names = append(names, uri.String())
	}
	for _, pattern := range c.cfg.NamePatterns {
		before, after, _ := strings.Cut(pattern, anyNodeName)
		for _, name := range names {
			node, hasPrefix := strings.CutPrefix(name, before)
			node, hasSuffix := strings.CutSuffix(node, after)
			if hasPrefix && hasSuffix && api.IsName(node, api.MaxNodeNameBytes) {
				id.nodeNames = append(id.nodeNames, node)
			}
		}
	}
	return id
}

// CheckNode returns an error if the process has a certificate that does not stand for the node
// with a name and a raft id. Only a certificate of the cluster's authority proves the raft id,
// and then the name does not matter.
func (id PeerIdentity) CheckNode(name string, raftID uint64) error {
	if !id.hasCertificate || id.raftID != 0 && id.raftID == raftID || slices.Contains(id.nodeNames, name) {
		return nil
	}
	if err := id.checkAnyNode(); err != nil {
		return fmt.Errorf("no certificate of node %q: %w", name, err)
	}
	if id.raftID != 0 {
		return fmt.Errorf("no certificate of node %q with raft id %d: it is that of raft id %d", name, raftID, id.raftID)
	}
	return fmt.Errorf("no certificate of node %q: it is that of node %q", name, id.nodeNames)
}

var errNotOfNode = errors.New("the certificate has no DNS name or URI of a node; see --peer-names")

func (id PeerIdentity) checkAnyNode() error {
	if id.hasCertificate && len(id.nodeNames) == 0 && id.raftID == 0 {
		return errNotOfNode
	}
	return nil
}

// identityOfPeer returns the identity of the process at the other end of a stream.
func (t *Transport) identityOfPeer(stream context.Context) PeerIdentity {
	p, _ := grpcpeer.FromContext(stream) // gRPC sets the peer of every stream
	auth := p.AuthInfo
	if inbound, ok := auth.(inboundAuth); ok {
		auth = inbound.AuthInfo
	}
	info, isEncrypted := auth.(credentials.TLSInfo)
	switch {
	case !isEncrypted && !t.cfg.Certificates.requiresTLS.Load():
		return PeerIdentity{}
	case len(info.State.PeerCertificates) > 0:
		return t.cfg.Certificates.identityOf(info.State.PeerCertificates[0])
	}
	return PeerIdentity{hasCertificate: true} // which stands for no node
}
