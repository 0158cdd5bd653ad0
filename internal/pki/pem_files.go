package pki

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
)

// decodeBlocks returns the intact PEM blocks of a file. pem.Decode would skip a block that follows a byte order mark,
// and concatenated files can have one before each block.
func decodeBlocks(text []byte) (blocks []*pem.Block) {
	text = bytes.ReplaceAll(text, []byte("\ufeff"), nil)
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		blocks = append(blocks, block)
	}
	return blocks
}

// decodeAllBlocks refuses a file with a damaged block. Skipping it would silently end the trust in a CA.
func decodeAllBlocks(text []byte) ([]*pem.Block, error) {
	blocks := decodeBlocks(text)
	if len(blocks) != bytes.Count(text, []byte("-----BEGIN")) {
		return nil, errors.New("a PEM block is damaged or incomplete; each BEGIN and END must start a line of its own")
	}
	return blocks, nil
}

// ReadableCertificates returns the certificates of a PEM file. Like x509.CertPool, it skips all else.
func ReadableCertificates(text []byte) (certificates []*x509.Certificate) {
	for _, block := range decodeBlocks(text) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil && block.Type == "CERTIFICATE" {
			certificates = append(certificates, c)
		}
	}
	return certificates
}

// parseCertificateFile returns all certificates of a PEM file, which may also have a key.
func parseCertificateFile(text []byte) (certificates []*x509.Certificate, err error) {
	blocks, err := decodeAllBlocks(text)
	if err != nil {
		return nil, err
	}
	for _, block := range blocks {
		if block.Type != "CERTIFICATE" {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("certificate %d: %w", len(certificates)+1, err)
		}
		certificates = append(certificates, c)
	}
	if len(certificates) == 0 {
		return nil, errors.New("the file has no certificate in PEM (read as UTF-8)")
	}
	return certificates, nil
}

// parseKeyFile returns the only private key of a PEM file, which may also have certificates and EC PARAMETERS.
func parseKeyFile(text []byte) (crypto.Signer, error) {
	blocks, err := decodeAllBlocks(text)
	if err != nil {
		return nil, err
	}
	var keys []*pem.Block
	for _, block := range blocks {
		if strings.HasSuffix(block.Type, "PRIVATE KEY") {
			keys = append(keys, block)
		}
	}
	if len(keys) == 0 {
		return nil, errors.New("the file has no private key in PEM (read as UTF-8)")
	}
	if len(keys) > 1 {
		return nil, fmt.Errorf("the file has %d private keys: keep only the one that is to sign", len(keys))
	}
	return parseKey(keys[0])
}

func parseKey(block *pem.Block) (crypto.Signer, error) {
	if block.Type == "ENCRYPTED PRIVATE KEY" || strings.Contains(block.Headers["Proc-Type"], "ENCRYPTED") {
		return nil, errors.New(`the key is encrypted: remove its passphrase with "openssl pkey -in OLD -out NEW"`)
	}
	var key any
	var err error
	switch block.Type {
	case "PRIVATE KEY":
		key, err = x509.ParsePKCS8PrivateKey(block.Bytes)
	case "RSA PRIVATE KEY":
		key, err = x509.ParsePKCS1PrivateKey(block.Bytes)
	case "EC PRIVATE KEY":
		key, err = x509.ParseECPrivateKey(block.Bytes)
	}
	const supported = "lockd needs an RSA, ECDSA or Ed25519 key in PKCS #1, SEC 1 or PKCS #8"
	if err != nil {
		return nil, fmt.Errorf("%s: %w", supported, err)
	}
	signer, canSign := key.(crypto.Signer)
	if !canSign {
		return nil, fmt.Errorf("%s, and cannot sign with this %s", supported, block.Type)
	}
	return signer, nil
}
