package sharding

import (
	"cmp"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/consensus/storage"
	"lockd/consensus/transport"
	"lockd/internal/pki"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// nodeCertificateKey is the key under which a node stores its certificate.
const nodeCertificateKey = "sharding/certificate"

const (
	// certificateCheckPause is the longest time between two checks of the certificate. It is short, because a step of
	// the clock can invalidate the certificate at any moment, and no timer notices such a step.
	certificateCheckPause = 5 * time.Second
	// renewalFailureReminder is the time after which the log repeats that the certificate cannot be renewed.
	renewalFailureReminder = 10 * time.Minute
)

// CertificateConfig configures a node's certificate of the cluster's authority.
type CertificateConfig struct {
	// Hosts are the names and IP addresses under which clients reach the node. The certificate has
	// them.
	Hosts []string
	// Lifetime is that of the certificate; 0 means pki.NodeLifetime.
	Lifetime time.Duration
	// OnChange, if set, is called when the node begins to use a certificate, or trusts other
	// authorities. They are encoded as PEM.
	OnChange func(c *transport.Certificates, authorities []byte)
}

// certificateKeeper gives this node a certificate of the cluster's authority, and renews it.
// The node signs it itself: it has the state of the system group, and the authority with it.
type certificateKeeper struct {
	config       CertificateConfig
	certificates *transport.Certificates
	store        storage.Store

	stored    *shardpb.NodeCertificate    // only the goroutine of keepCertificate uses it
	authority atomic.Pointer[pki.KeyHash] // key hash of the authority of the present certificate
	issued    chan struct{}               // has a token after each new certificate
	isReady   atomic.Bool                 // the certificate names the hosts
}

// openCertificateKeeper makes the stored certificate of the node ready for use.
func openCertificateKeeper(cfg *Config, certificates *transport.Certificates) (*certificateKeeper, error) {
	k := &certificateKeeper{config: cfg.Certificate, certificates: certificates, store: cfg.Store, issued: make(chan struct{}, 1)}
	if certificates.ProveNames() {
		k.isReady.Store(certificates.SharedCA() != nil)
		return k, nil // the node uses the operator's own, whatever it has used before
	}
	k.config.Lifetime = cmp.Or(k.config.Lifetime, pki.NodeLifetime)
	stored, err := loadNodeCertificate(cfg.Store)
	if k.stored = stored; err != nil || len(stored.Chain) == 0 {
		return k, err
	}
	return k, k.use()
}

func loadNodeCertificate(store storage.Store) (*shardpb.NodeCertificate, error) {
	raw, err := store.NodeRecord(nodeCertificateKey)
	c := &shardpb.NodeCertificate{}
	if err == nil {
		err = proto.Unmarshal(raw, c)
	}
	if err != nil {
		return nil, fmt.Errorf("certificate of this node: %w", err)
	}
	return c, nil
}

func storeNodeCertificate(store storage.Store, c *shardpb.NodeCertificate) error {
	return store.SetNodeRecord(nodeCertificateKey, shardpb.MustMarshal(c))
}

// createNodeKey returns a new private key, as stored, and its public key.
func createNodeKey() (private, public []byte, err error) {
	key, err := pki.NewNodeKey()
	if err != nil {
		return nil, nil, err
	}
	private, err = x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, nil, err
	}
	public, err = x509.MarshalPKIXPublicKey(key.Public())
	return private, public, err
}

// loadOrCreatePublicKey returns the public key of a node that joins. Its private key is stored.
func loadOrCreatePublicKey(store storage.Store) (public []byte, err error) {
	own, err := loadNodeCertificate(store)
	if err != nil {
		return nil, err
	}
	if len(own.Key) == 0 {
		if own.Key, public, err = createNodeKey(); err != nil {
			return nil, err
		}
		return public, storeNodeCertificate(store, own)
	}
	key, err := x509.ParsePKCS8PrivateKey(own.Key)
	if err != nil {
		return nil, fmt.Errorf("key of this node: %w", err)
	}
	return x509.MarshalPKIXPublicKey(key.(crypto.Signer).Public())
}

// use makes the node use its stored certificate.
func (k *certificateKeeper) use() error {
	own, authorities, err := parseNodeCertificate(k.stored)
	if err != nil {
		return fmt.Errorf("certificate of this node: %w", err)
	}
	k.certificates.Use(own, authorities)
	if k.stored.Encrypted {
		k.certificates.RequireTLS()
	}
	if k.config.OnChange != nil {
		k.config.OnChange(k.certificates, k.stored.Authorities)
	}
	if k.namesHosts(own.Leaf) {
		k.isReady.Store(true)
	}
	signer, err := x509.ParseCertificate(own.Certificate[1])
	if err != nil {
		return err
	}
	hash := pki.HashKey(signer)
	k.authority.Store(&hash)
	select {
	case k.issued <- struct{}{}:
	default:
	}
	return nil
}

func parseNodeCertificate(c *shardpb.NodeCertificate) (own tls.Certificate, authorities []*x509.Certificate, err error) {
	key, err := x509.ParsePKCS8PrivateKey(c.Key)
	if err != nil {
		return own, nil, err
	}
	if own, err = pki.ParseChain(c.Chain, key); err != nil {
		return own, nil, err
	}
	authorities, err = pki.DecodeCertificates(c.Authorities)
	return own, authorities, err
}

// authorityHash returns the key hash of the authority that has issued the node's certificate,
// or nil.
func (k *certificateKeeper) authorityHash() []byte {
	if hash := k.authority.Load(); hash != nil {
		return hash[:]
	}
	return nil
}

func (k *certificateKeeper) namesHosts(c *x509.Certificate) bool {
	named := slices.Clone(c.DNSNames)
	for _, ip := range c.IPAddresses {
		named = append(named, ip.String())
	}
	return !slices.ContainsFunc(k.config.Hosts, func(host string) bool { return !slices.Contains(named, host) })
}

// follow issues a new certificate if the node needs one, and follows the authorities of a
// topology.
func (k *certificateKeeper) follow(t *routing.Topology, self uint64) error {
	if len(t.Authorities) == 0 || t.Node(consensus.NodeID(self)) == nil || k.isNewerThan(t) {
		return nil
	}
	next := proto.CloneOf(k.stored)
	next.Authorities = t.AccessPolicy.Authorities
	next.Encrypted = next.Encrypted || t.IsEncrypted
	if !k.isCurrent(t) {
		private, public, err := createNodeKey()
		if err == nil {
			next.Key = private
			request := pki.NodeRequest{RaftID: self, Hosts: k.config.Hosts, Lifetime: k.config.Lifetime}
			next.Chain, err = signNodeKey(t, public, request)
		}
		if err != nil {
			return err
		}
	}
	if proto.Equal(next, k.stored) {
		return nil
	}
	next.Index = t.SystemLogIndex
	if err := storeNodeCertificate(k.store, next); err != nil {
		return fmt.Errorf("store the certificate of this node: %w", err)
	}
	k.stored = next
	return k.use()
}

// isNewerThan reports whether a topology is older than that of the present certificate,
// because the node replays its log. An invalid certificate is replaced nevertheless: without
// one, the node would not get a newer topology.
func (k *certificateKeeper) isNewerThan(t *routing.Topology) bool {
	own, ok := k.certificates.Own()
	return t.SystemLogIndex < k.stored.Index && ok && staysValidFor(own.Leaf, 0)
}

// isCurrent reports whether the present certificate can stay.
func (k *certificateKeeper) isCurrent(t *routing.Topology) bool {
	own, ok := k.certificates.Own()
	newest := pki.HashKey(t.Authorities[0].Certificate)
	if !ok || string(k.authorityHash()) != string(newest[:]) || t.Authorities[0].IsProvisional(own.Leaf) {
		return false
	}
	return k.namesHosts(own.Leaf) && staysValidFor(own.Leaf, k.config.Lifetime/3)
}

// staysValidFor reports whether a certificate is valid now, and for longer than d.
func staysValidFor(c *x509.Certificate, d time.Duration) bool {
	return !time.Now().Before(c.NotBefore) && time.Until(c.NotAfter) > d
}

var errNoNodeKey = errors.New("the request to join has no key for a certificate: lockd needs an invitation")

func parseNodeKey(public []byte) (*ecdsa.PublicKey, error) {
	parsed, err := x509.ParsePKIXPublicKey(public)
	if key, ok := parsed.(*ecdsa.PublicKey); ok && err == nil {
		return key, nil
	}
	return nil, errNoNodeKey
}

// issueFirstCertificate returns the certificate of a node that joins, as signNodeKey does.
//
// The certificate is provisional. The new node can sign its own only after it has connected and received the CA key, so
// one that a slow clock had made expire early would keep it out for good.
func issueFirstCertificate(t *routing.Topology, node uint64, public []byte) ([][]byte, error) {
	return signNodeKey(t, public, pki.NodeRequest{RaftID: node, IsProvisional: true})
}

// signNodeKey returns the chain of a certificate for a node's public key, in DER. It adds the key and the cluster to r.
func signNodeKey(t *routing.Topology, public []byte, r pki.NodeRequest) ([][]byte, error) {
	key, err := parseNodeKey(public)
	if err != nil {
		return nil, err
	}
	r.ClusterID, r.PublicKey = t.ClusterID, key
	return t.Authorities[0].IssueNodeCertificate(r)
}

// keepCertificate follows the authorities of the cluster until the node stops.
func (n *Node) keepCertificate(ctx context.Context) {
	k := n.certificateKeeper
	var loggedAt time.Time
	for t := range topologies(ctx, n.core.adoption.learnedTopology, min(certificateCheckPause, k.config.Lifetime/10)) {
		err := k.follow(t, uint64(n.core.Self))
		if err != nil && (loggedAt.IsZero() || time.Since(loggedAt) >= renewalFailureReminder) {
			loggedAt = time.Now()
			n.cfg.Logger.Error().Err(err).Time("expires", k.certificates.ExpiresAt()).Msg("cannot renew the certificate of this node")
		}
	}
}

// Certificates returns those for connections between nodes.
func (n *Node) Certificates() *transport.Certificates { return n.certificateKeeper.certificates }

// ServedCertificate returns the certificate for clients that the cluster's authority or a shared CA has signed. The
// error says that the node does not have one with the names of CertificateConfig.Hosts yet.
func (n *Node) ServedCertificate() (tls.Certificate, error) {
	if own, ok := n.Certificates().Own(); ok && n.certificateKeeper.isReady.Load() {
		return own, nil
	}
	return tls.Certificate{}, errNoServedCertificate
}

// awaitsCertificate reports whether the node needs a certificate of the cluster's CA, and has not yet passed one to
// CertificateConfig.OnChange.
func (n *Node) awaitsCertificate(t *routing.Topology) bool {
	needsOne := n.cfg.RequireTLS && len(t.Authorities) > 0 && !n.Certificates().ProveNames()
	return needsOne && !n.certificateKeeper.isReady.Load()
}

var errNoServedCertificate = errors.New("this node has no certificate for clients yet")
