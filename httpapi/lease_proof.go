package httpapi

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"fmt"
	"hash"
	"strconv"
	"sync"
	"time"

	"lockd/api"
	"lockd/internal/access"
	"lockd/lease"
)

// The secret of a lease is its id, a dot and a proof. The proof is 128 bits of an
// HMAC-SHA-256 of the id with a key of the cluster, and the number of that key unless it is
// the first. The id alone gives no power over the lease, so logs, events and views may show it.
const (
	leaseIDLength     = 32
	proofBytes        = 16
	proofLength       = 22                              // in base64url, without the number of the key
	leaseSecretLength = leaseIDLength + 1 + proofLength // the same
)

// errNoSuchLease is returned for every secret with a wrong proof.
var errNoSuchLease = fmt.Errorf("%w: it never existed, has ended, cannot be renewed after a restore, "+
	"or its secret is not as it was given out; make a new one", lease.ErrLeaseNotFound)

// errOnlyLeaseID is returned for an id in the place of a secret, whether or not the lease exists.
var errOnlyLeaseID = fmt.Errorf("%w: this is only the id of a lease, and its secret is missing; "+
	"send the whole value of \"lease\" as it was given out, with the part after the dot", lease.ErrLeaseNotFound)

// invalidSecretError explains the refusal of a secret without a valid proof.
func invalidSecretError(secret string) error {
	if _, err := lease.ParseID(secret); err == nil {
		return errOnlyLeaseID
	}
	return errNoSuchLease
}

// errNewerLeaseKey is returned for a secret with the number of a key that this node does not
// know yet. To refuse it as wrong would take the locks from a client that another node has
// just given its new secret.
var errNewerLeaseKey = &api.UnavailableError{RetryAfter: 100 * time.Millisecond, Reason: "this node has not heard of the newest lease key yet"}

// leaseProofs creates proofs with the newest key of the cluster, and verifies those of all its
// keys. It is safe for concurrent use.
type leaseProofs struct {
	keys    *access.LeaseKeys // from which it was made
	provers []*leaseProver    // the newest first
}

func newLeaseProofs(keys *access.LeaseKeys) *leaseProofs {
	p := &leaseProofs{keys: keys, provers: []*leaseProver{newLeaseProver(keys.Newest)}}
	for _, k := range keys.Old {
		p.provers = append(p.provers, newLeaseProver(k))
	}
	return p
}

// leaseSecret returns the secret of a lease, with a proof by the newest key.
func (p *leaseProofs) leaseSecret(id lease.ID) string {
	var buf [leaseSecretLength + 20]byte
	return string(p.appendSecret(buf[:0], id))
}

func (p *leaseProofs) appendSecret(b []byte, id lease.ID) []byte {
	b = append(b, id.String()...)
	b = append(b, '.')
	return append(p.provers[0].appendProof(b, id), p.provers[0].keyNumber...)
}

// verifySecret returns the id in a secret if the proof is valid.
func (p *leaseProofs) verifySecret(secret string) (lease.ID, error) {
	if len(secret) < leaseSecretLength || secret[leaseIDLength] != '.' {
		return lease.ID{}, invalidSecretError(secret)
	}
	id, err := lease.ParseID(secret[:leaseIDLength])
	if err != nil {
		return lease.ID{}, errNoSuchLease
	}
	keyNumber, proof := secret[leaseSecretLength:], secret[leaseIDLength+1:leaseSecretLength]
	for _, prover := range p.provers {
		if keyNumber == prover.keyNumber {
			return id, prover.verifyProof(id, proof)
		}
	}
	if n, err := strconv.ParseUint(keyNumber, 10, 64); err == nil && n > p.keys.Newest.Number {
		return lease.ID{}, errNewerLeaseKey
	}
	return lease.ID{}, errNoSuchLease
}

// replacementFor returns the new secret of a lease if the given one, which is valid, was proven
// with an old key, and else "".
func (p *leaseProofs) replacementFor(secret string, id lease.ID) string {
	if secret[leaseSecretLength:] == p.provers[0].keyNumber {
		return ""
	}
	return p.leaseSecret(id)
}

// leaseProver creates and verifies the proofs of one key.
type leaseProver struct {
	keyNumber string          // "" for the first key
	leases    access.LeaseSet // if not empty, the key proves no others
	macPool   sync.Pool
}

func newLeaseProver(key access.LeaseKey) *leaseProver {
	p := &leaseProver{leases: key.Leases}
	if key.Number > 0 {
		p.keyNumber = strconv.FormatUint(key.Number, 10)
	}
	// Reset keeps the hashed key; a new HMAC for each proof would cost twice as much.
	p.macPool.New = func() any { return &keyedMAC{Hash: hmac.New(sha256.New, key.Secret)} }
	return p
}

type keyedMAC struct {
	hash.Hash
	id        lease.ID
	sumBuffer [sha256.Size]byte
}

func (p *leaseProver) appendProof(dst []byte, id lease.ID) []byte {
	m := p.macPool.Get().(*keyedMAC)
	m.Reset()
	m.id = id
	m.Write(m.id[:])
	sum := m.Sum(m.sumBuffer[:0])
	dst = base64.RawURLEncoding.AppendEncode(dst, sum[:proofBytes])
	p.macPool.Put(m)
	return dst
}

// verifyProof compares proofs as text: several base64 texts decode to the same bytes, but each
// lease shall have one secret for each key.
func (p *leaseProver) verifyProof(id lease.ID, proof string) error {
	var given, want [proofLength]byte
	copy(given[:], proof)
	if subtle.ConstantTimeCompare(given[:], p.appendProof(want[:0], id)) != 1 {
		return errNoSuchLease
	}
	// Whoever has the backup has this key, and the ids of later leases are public.
	if len(p.leases) > 0 && !p.leases.Contains(id) {
		return errNoSuchLease
	}
	return nil
}

// loadLeaseProofs fails until the cluster has created its first key.
func (s *Server) loadLeaseProofs(ctx context.Context) (*leaseProofs, error) {
	keys, err := s.service.LeaseKeys(ctx)
	if err != nil {
		return nil, err
	}
	p := s.cachedProofs.Load()
	if p == nil || p.keys != keys {
		p = newLeaseProofs(keys)
		s.cachedProofs.Store(p) // concurrent calls store equal values
	}
	return p, nil
}
