package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"sync"
	"time"
)

// servedCertificate returns the node's certificate for clients, if it is not from a file.
//
// A node with the built-in CA has none before its cluster exists. While it waits (R51), probes and lockd health must
// still reach it. They verify no certificate, so it serves one that nobody trusts.
func (r *nodeRun) servedCertificate() (tls.Certificate, error) {
	certificate, err := r.node.ServedCertificate()
	if err != nil && r.node.LacksPermission() {
		return waitingCertificate()
	}
	return certificate, err
}

var waitingCertificate = sync.OnceValues(func() (tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	template := &x509.Certificate{
		Subject:  pkix.Name{CommonName: "lockd node that waits for a cluster"},
		NotAfter: time.Now().AddDate(10, 0, 0),
	}
	encoded, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	return tls.Certificate{Certificate: [][]byte{encoded}, PrivateKey: key}, err
})
