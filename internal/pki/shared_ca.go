package pki

import (
	"bytes"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"
)

// SharedCA is an operator's CA whose key every node has: the contents of --peer-ca and --peer-ca-key. It is immutable.
//
// The file of certificates serves two purposes. It lists the CAs that sign for nodes, which are two during a
// replacement, and it has their chains, which clients need. A company's root has signed much besides this cluster's CA,
// so it must not be trusted for nodes. A signing CA is therefore one that has issued no other certificate of the file.
// That depends neither on the order nor on the key, so nodes with the same file agree, whichever key each has.
type SharedCA struct {
	all     []*x509.Certificate // in the order of the file
	signers []*x509.Certificate
	chain   []*x509.Certificate // the signing CA of key, and then its issuers
	key     crypto.Signer
}

// ParseSharedCA parses the two PEM files, which may be the same one. Its errors begin with the setting at fault.
func ParseSharedCA(certificates, key []byte) (*SharedCA, error) {
	ca := new(SharedCA)
	var err error
	if ca.all, err = parseCertificateFile(certificates); err != nil {
		return nil, fmt.Errorf("peer-ca: %w", err)
	}
	for _, c := range ca.all {
		if err := checkIsCA(c); err != nil {
			return nil, fmt.Errorf("peer-ca: %w", err)
		}
		if !slices.ContainsFunc(ca.all, func(other *x509.Certificate) bool { return hasIssued(c, other) }) {
			ca.signers = append(ca.signers, c)
		}
	}
	if ca.key, err = parseKeyFile(key); err != nil {
		return nil, fmt.Errorf("peer-ca-key: %w", err)
	}
	own, err := ca.findOwn()
	if err != nil {
		return nil, fmt.Errorf("peer-ca-key: %w", err)
	}
	for c := own; c != nil; c = ca.nextIssuer(c) {
		ca.chain = append(ca.chain, c)
	}
	return ca, nil
}

func checkIsCA(c *x509.Certificate) error {
	switch {
	case !c.IsCA:
		return fmt.Errorf("%q is not a CA: it lacks basicConstraints CA:TRUE", c.Subject)
	case c.KeyUsage != 0 && c.KeyUsage&x509.KeyUsageCertSign == 0:
		return fmt.Errorf("%q is not a CA: its keyUsage lacks keyCertSign", c.Subject)
	case len(c.Subject.Names) == 0:
		return errors.New("a CA has no subject, which clients in Java refuse: give it a common name")
	}
	return nil
}

// hasIssued reports whether one CA has signed the certificate of another key. An issuer that it missed would pass for a
// signing CA. So unlike CheckSignatureFrom, it accepts SHA-1, and goes by the names if Go cannot check the signature.
func hasIssued(issuer, c *x509.Certificate) bool {
	if haveSameKey(issuer, c) {
		return false
	}
	err := issuer.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature)
	if errors.Is(err, x509.ErrUnsupportedAlgorithm) || errors.As(err, new(x509.InsecureAlgorithmError)) {
		return bytes.Equal(issuer.RawSubject, c.RawIssuer)
	}
	return err == nil
}

func haveSameKey(a, b *x509.Certificate) bool { return HashKey(a) == HashKey(b) }

// findOwn returns the signing CA of the key.
func (ca *SharedCA) findOwn() (*x509.Certificate, error) {
	public := ca.key.Public().(interface{ Equal(crypto.PublicKey) bool }) // as all keys of the standard library
	fitsKey := func(c *x509.Certificate) bool { return public.Equal(c.PublicKey) }
	if own := longestLasting(ca.signers, fitsKey); own != nil {
		return own, nil
	}
	if issuer := longestLasting(ca.all, fitsKey); issuer != nil {
		return nil, fmt.Errorf("the key belongs to %q, which has issued another CA in peer-ca, and nodes never trust "+
			"an issuer: use the key of the lowest CA, and replace a CA only with one that it has not issued",
			issuer.Subject)
	}
	return nil, errors.New("the key fits no certificate in peer-ca")
}

// nextIssuer returns the issuer of c, or nil. It skips those that are in the chain, because CAs can sign each other.
func (ca *SharedCA) nextIssuer(c *x509.Certificate) *x509.Certificate {
	return longestLasting(ca.all, func(issuer *x509.Certificate) bool {
		return hasIssued(issuer, c) && !slices.Contains(ca.chain, issuer)
	})
}

// longestLasting returns the matching certificate that expires last, or nil. A file may have a renewed certificate
// beside the old one.
func longestLasting(among []*x509.Certificate, matches func(*x509.Certificate) bool) (found *x509.Certificate) {
	for _, c := range among {
		if matches(c) && (found == nil || c.NotAfter.After(found.NotAfter)) {
			found = c
		}
	}
	return found
}

// Signers returns the signing CAs. The caller must not change the slice.
func (ca *SharedCA) Signers() []*x509.Certificate { return ca.signers }

// Own returns the signing CA whose key this node has.
func (ca *SharedCA) Own() *x509.Certificate { return ca.chain[0] }

// ExpiresAt returns when Own or one of its issuers expires.
func (ca *SharedCA) ExpiresAt() time.Time {
	return slices.MinFunc(ca.chain, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }).NotAfter
}

// PEM returns the certificates for clients, without any key. The issuers are among them, because Node.js and older
// versions of Python accept only a chain that ends at a root.
func (ca *SharedCA) PEM() []byte { return EncodeCertificates(ca.all...) }

// NodeNames are the names in the certificate of a node.
type NodeNames struct {
	// Node is the node's name. Its peers look for it among the DNS names, even if it reads like an IP address.
	Node string
	// Hosts and OptionalHosts are the DNS names and IP addresses by which clients connect. One name that a name
	// constraint excludes makes a whole certificate invalid, so those of OptionalHosts are then left out.
	Hosts, OptionalHosts []string
}

// Issue returns a certificate with a new key, and the OptionalHosts that it lacks. It lasts as long as the CA. A
// shorter life would protect nothing, because whoever can steal its key can steal the CA's too.
func (ca *SharedCA) Issue(names NodeNames) (own tls.Certificate, omitted []string, err error) {
	if err := ca.checkValidity(time.Now()); err != nil {
		return own, nil, err
	}
	own, err = ca.issue(names.Node, slices.Concat(names.Hosts, names.OptionalHosts))
	if !isExcluded(err) {
		return own, nil, err
	}
	if _, err := ca.issue(names.Node, names.Hosts); err != nil {
		return own, nil, err
	}
	hosts := slices.Clone(names.Hosts)
	for _, host := range names.OptionalHosts {
		if _, err := ca.issue(names.Node, []string{host}); isExcluded(err) {
			omitted = append(omitted, host)
		} else {
			hosts = append(hosts, host) // any other error recurs below
		}
	}
	own, err = ca.issue(names.Node, hosts)
	return own, omitted, err
}

func isExcluded(err error) bool {
	invalid, ok := errors.AsType[x509.CertificateInvalidError](err)
	return ok && invalid.Reason == x509.CANotAuthorizedForThisName
}

// checkValidity returns the error of x509, by which callers know that time may cure it, with the name of the CA.
func (ca *SharedCA) checkValidity(now time.Time) error {
	for _, c := range ca.chain {
		var detail string
		switch {
		case now.After(c.NotAfter):
			detail = fmt.Sprintf("%q has expired at %s; renew it", c.Subject, c.NotAfter.Format(time.RFC3339))
		case now.Before(c.NotBefore):
			detail = fmt.Sprintf("%q begins at %s; check the clock", c.Subject, c.NotBefore.Format(time.RFC3339))
		default:
			continue
		}
		return fmt.Errorf("peer-ca: %w", x509.CertificateInvalidError{Cert: c, Reason: x509.Expired, Detail: detail})
	}
	return nil
}

// issue signs a certificate, and verifies it as a client would that trusts only the top of the chain.
func (ca *SharedCA) issue(node string, hosts []string) (tls.Certificate, error) {
	template := &x509.Certificate{
		DNSNames:    []string{node},
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		NotBefore:   validFrom, NotAfter: ca.Own().NotAfter,
	}
	for _, host := range slices.Compact(slices.Sorted(slices.Values(hosts))) {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else if host != node {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	key, err := NewNodeKey()
	if err != nil {
		return tls.Certificate{}, err
	}
	leaf, err := sign(template, ca.Own(), key.Public(), ca.key)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("peer-ca-key: sign this node's certificate: %w", err)
	}
	if err := ca.verify(leaf); err != nil {
		return tls.Certificate{}, err
	}
	own := tls.Certificate{Certificate: [][]byte{leaf.Raw}, PrivateKey: key, Leaf: leaf}
	for _, c := range ca.chain {
		if isRoot := c.CheckSignatureFrom(c) == nil; !isRoot { // whoever trusts a root has it
			own.Certificate = append(own.Certificate, c.Raw)
		}
	}
	return own, nil
}

func (ca *SharedCA) verify(leaf *x509.Certificate) error {
	options := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool()}
	top := len(ca.chain) - 1
	options.Roots.AddCert(ca.chain[top])
	for _, c := range ca.chain[:top] {
		options.Intermediates.AddCert(c)
	}
	for _, use := range leaf.ExtKeyUsage {
		options.KeyUsages = []x509.ExtKeyUsage{use}
		_, err := leaf.Verify(options)
		if isExcluded(err) {
			return fmt.Errorf("peer-ca: name constraints must permit this node's name, its advertised host and "+
				"allowed-hosts: %w", err)
		}
		if err != nil {
			return fmt.Errorf("peer-ca: %q cannot sign a certificate that is valid for servers and for clients: %w",
				ca.Own().Subject, err)
		}
	}
	return nil
}
