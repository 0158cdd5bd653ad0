// Package pki is the certificate authority of a cluster. It signs the certificates with which
// the nodes prove who they are to each other and to clients. The CA is either the cluster's own (Authority), or one
// that the operator gives to every node (SharedCA).
package pki

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// NodeLifetime is the default validity of a node's certificate. It is renewed after two
	// thirds of that.
	NodeLifetime      = 90 * 24 * time.Hour
	authorityLifetime = 20 * 365 * 24 * time.Hour
)

var (
	// validFrom is the start of every certificate's validity. A start that came from the signer's clock would protect
	// nothing, and would make the certificate useless if that clock is ahead or the verifier's is behind.
	validFrom = time.Unix(0, 0)
	// earliestPresent is a time that has certainly passed. A machine without a battery can boot in 1970, and a CA that
	// counted its lifetime from there would have expired once the clock is set. No node could then connect to replace it.
	earliestPresent = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
)

// KeyHash is the SHA-256 of the public key of an authority, by which joining nodes know it.
type KeyHash [sha256.Size]byte

// Authority signs the certificates of a cluster's nodes. It is immutable.
type Authority struct {
	Certificate *x509.Certificate
	// crossCertificates lead to earlier authorities, so that whoever trusts only one of those accepts this one. The
	// first has this authority's key and is signed by its predecessor; each further one has the key of the last signer.
	crossCertificates []*x509.Certificate
	key               crypto.Signer
}

// NewAuthority creates an authority. The one that it replaces may be nil.
func NewAuthority(replaced *Authority) (*Authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	createdAt := time.Now()
	if createdAt.Before(earliestPresent) {
		createdAt = earliestPresent
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "lockd authority " + rand.Text()[:8]}, // chains are found by this name
		IsCA:    true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
		NotBefore: validFrom, NotAfter: createdAt.Add(authorityLifetime),
	}
	a := &Authority{key: key}
	if a.Certificate, err = sign(template, template, key.Public(), key); err != nil {
		return nil, err
	}
	if replaced == nil {
		return a, nil
	}
	cross, err := sign(template, replaced.Certificate, key.Public(), replaced.key)
	if err != nil {
		return nil, err
	}
	a.crossCertificates = []*x509.Certificate{cross}
	return a, nil
}

// maxCrossCertificates keeps a chain within the ten certificates that some TLS libraries accept.
const maxCrossCertificates = 8

// NewSuccessor creates an authority that is accepted by all who accept a, also by those who trust only one of its
// predecessors. Those who trust only the result accept nothing that a has signed.
func (a *Authority) NewSuccessor() (*Authority, error) {
	next, err := NewAuthority(a)
	if err != nil {
		return nil, err
	}
	inherited := a.crossCertificates[:min(len(a.crossCertificates), maxCrossCertificates-1)]
	next.crossCertificates = append(next.crossCertificates, inherited...)
	return next, nil
}

// ParseAuthority decodes an authority from the result of Encode.
func ParseAuthority(encoded []byte) (*Authority, error) {
	pair, err := tls.X509KeyPair(encoded, encoded)
	if err != nil {
		return nil, fmt.Errorf("pki: an authority without its certificate or its key: %w", err)
	}
	a := &Authority{Certificate: pair.Leaf, key: pair.PrivateKey.(crypto.Signer)}
	a.crossCertificates, err = x509.ParseCertificates(slices.Concat(pair.Certificate[1:]...))
	return a, err
}

// Encode returns the authority with its private key, as PEM.
func (a *Authority) Encode() ([]byte, error) {
	key, err := x509.MarshalPKCS8PrivateKey(a.key)
	if err != nil {
		return nil, err
	}
	encoded := append(EncodeCertificates(a.Certificate), EncodeCertificates(a.crossCertificates...)...)
	return append(encoded, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...), nil
}

// EncodeCertificates returns certificates as PEM.
func EncodeCertificates(certificates ...*x509.Certificate) (encoded []byte) {
	for _, c := range certificates {
		encoded = append(encoded, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	return encoded
}

// DecodeCertificates is the inverse of EncodeCertificates.
func DecodeCertificates(encoded []byte) ([]*x509.Certificate, error) {
	var raw []byte
	for block, rest := pem.Decode(encoded); block != nil; block, rest = pem.Decode(rest) {
		raw = append(raw, block.Bytes...)
	}
	return x509.ParseCertificates(raw)
}

// NodeRequest describes the certificate of a node.
type NodeRequest struct {
	ClusterID string
	RaftID    uint64
	PublicKey crypto.PublicKey
	// Hosts are the names and IP addresses under which clients reach the node.
	Hosts    []string
	Lifetime time.Duration
	// IsProvisional makes the certificate last as long as the CA instead of Lifetime, whatever the signer's clock shows.
	IsProvisional bool
}

// IssueNodeCertificate returns the chain of a new certificate, in DER.
func (a *Authority) IssueNodeCertificate(r NodeRequest) ([][]byte, error) {
	template := &x509.Certificate{
		URIs:     []*url.URL{nodeURI(r.ClusterID, r.RaftID)},
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		NotBefore: validFrom, NotAfter: time.Now().Add(r.Lifetime),
	}
	if r.IsProvisional {
		template.NotAfter = a.Certificate.NotAfter
	}
	for _, host := range r.Hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	leaf, err := a.Sign(template, r.PublicKey)
	if err != nil {
		return nil, fmt.Errorf("issue a certificate: %w", err)
	}
	// The second certificate always has the authority's key, for joining nodes, which know only its KeyHash. The
	// self-signed one comes last: OpenSSL follows the first issuer that it finds, and does not try another.
	chain := [][]byte{leaf.Raw}
	for _, cross := range a.crossCertificates {
		chain = append(chain, cross.Raw)
	}
	return append(chain, a.Certificate.Raw), nil
}

// IsProvisional reports whether a certificate of this CA was issued with NodeRequest.IsProvisional.
func (a *Authority) IsProvisional(c *x509.Certificate) bool {
	return c.NotAfter.Equal(a.Certificate.NotAfter)
}

// Sign signs a certificate for a public key. It chooses the serial number.
func (a *Authority) Sign(template *x509.Certificate, of crypto.PublicKey) (*x509.Certificate, error) {
	return sign(template, a.Certificate, of, a.key)
}

func sign(template, parent *x509.Certificate, of crypto.PublicKey, by crypto.Signer) (*x509.Certificate, error) {
	raw, err := x509.CreateCertificate(rand.Reader, template, parent, of, by)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(raw)
}

// HashKey returns the hash of a certificate's public key.
func HashKey(c *x509.Certificate) KeyHash { return sha256.Sum256(c.RawSubjectPublicKeyInfo) }

const nodePath = "/node/"

// nodeURI names a node by its raft id, which is never used again: another node may get the
// name of a removed one.
func nodeURI(clusterID string, raftID uint64) *url.URL {
	return &url.URL{Scheme: "spiffe", Host: clusterID, Path: nodePath + strconv.FormatUint(raftID, 10)}
}

// RaftID returns the raft id of the node to which an authority has issued a certificate, or 0
// if it is not a node's.
func RaftID(c *x509.Certificate) uint64 {
	if len(c.URIs) != 1 {
		return 0
	}
	id, isNode := strings.CutPrefix(c.URIs[0].Path, nodePath)
	if n, err := strconv.ParseUint(id, 10, 64); err == nil && isNode && c.URIs[0].Scheme == "spiffe" {
		return n
	}
	return 0
}

// NewNodeKey creates the private key of a node.
func NewNodeKey() (*ecdsa.PrivateKey, error) { return ecdsa.GenerateKey(elliptic.P256(), rand.Reader) }

// ParseChain returns a certificate for TLS with its chain, which begins with the node's own.
func ParseChain(chain [][]byte, key crypto.PrivateKey) (tls.Certificate, error) {
	if len(chain) == 0 {
		return tls.Certificate{}, errors.New("pki: a chain without certificates")
	}
	leaf, err := x509.ParseCertificate(chain[0])
	return tls.Certificate{Certificate: chain, PrivateKey: key, Leaf: leaf}, err
}
