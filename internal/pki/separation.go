package pki

import (
	"crypto/x509"
	"fmt"
	"slices"
	"sync"
)

// Separation keeps the CAs of clients apart from a SharedCA. With one CA for both, a client's certificate would count
// as a node's, which can change every lock. With a CA above or below, one side could sign for the other.
//
// The two files are reloaded independently, so each change is checked against the other side as it is in use. The zero
// value is ready, and its methods may be called from any goroutine.
type Separation struct {
	mu      sync.Mutex
	nodes   *SharedCA // nil without --peer-ca-key
	clients []*x509.Certificate
}

// AdmitNodeCA records the CA that the caller is about to use for nodes, or returns why it must not.
func (s *Separation) AdmitNodeCA(ca *SharedCA) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.admit(ca, s.clients)
}

// AdmitClientCAs records the CAs that the caller is about to trust for clients, or returns why it must not.
func (s *Separation) AdmitClientCAs(cas []*x509.Certificate) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.admit(s.nodes, cas)
}

func (s *Separation) admit(nodes *SharedCA, clients []*x509.Certificate) error {
	for _, c := range clients {
		if relation := nodes.relationOf(c); relation != "" {
			return fmt.Errorf("client-ca: %q is %s in peer-ca, so clients and nodes could pass for each other: "+
				"give clients a CA of their own, and list it without its issuers", c.Subject, relation)
		}
	}
	s.nodes, s.clients = nodes, clients
	return nil
}

// relationOf describes how c is related to the signing CAs. It returns "" if it is not, or if ca is nil.
func (ca *SharedCA) relationOf(c *x509.Certificate) string {
	switch {
	case ca == nil:
		return ""
	case slices.ContainsFunc(ca.signers, func(own *x509.Certificate) bool { return haveSameKey(c, own) }):
		return "a signing CA"
	case slices.ContainsFunc(ca.signers, func(own *x509.Certificate) bool { return hasIssued(own, c) }):
		return "below a signing CA"
	case slices.ContainsFunc(ca.all, func(own *x509.Certificate) bool { return haveSameKey(c, own) || hasIssued(c, own) }):
		return "above a signing CA"
	}
	return ""
}
