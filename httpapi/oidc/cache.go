package oidc

import (
	"hash/maphash"
	"strings"
	"sync"

	"lockd/internal/access"
)

// maxCachedBytes bounds the total length of the cached JWTs. A typical one has 1 KB.
const maxCachedBytes = 16 << 20

// verifiedJWT is a JWT whose signature and claims were valid. It is immutable.
type verifiedJWT struct {
	text   string
	caller access.Caller
	source *keySource
	keys   *keySet // that has verified it
}

// hasCurrentKeys is false once the issuer has changed its keys, and so may have withdrawn that of the JWT.
func (j *verifiedJWT) hasCurrentKeys() bool { return j.source.keys.Load() == j.keys }

// cache has verified JWTs. It finds them by a fast hash, because SHA-256 of a JWT costs more than the whole check of an
// access token. The seed is secret, so a guess is never compared with a cached JWT, and timing reveals nothing of one.
type cache struct {
	seed maphash.Seed

	mu    sync.RWMutex
	jwts  map[uint64]*verifiedJWT
	bytes int
}

func newCache() *cache { return &cache{seed: maphash.MakeSeed(), jwts: make(map[uint64]*verifiedJWT)} }

// get returns nil for an unknown JWT.
func (c *cache) get(text string) *verifiedJWT {
	hash := maphash.String(c.seed, text)
	c.mu.RLock()
	j := c.jwts[hash]
	c.mu.RUnlock()
	if j == nil || j.text != text {
		return nil
	}
	return j
}

// put takes ownership of j. If the cache is full, it evicts arbitrary JWTs, which then are verified again.
func (c *cache) put(j *verifiedJWT) {
	j.text = strings.Clone(j.text) // it may be part of a much longer header
	hash := maphash.String(c.seed, j.text)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deleteLocked(hash)
	for other := range c.jwts {
		if c.bytes+len(j.text) <= maxCachedBytes {
			break
		}
		c.deleteLocked(other)
	}
	c.jwts[hash] = j
	c.bytes += len(j.text)
}

func (c *cache) deleteFunc(isObsolete func(*verifiedJWT) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for hash, j := range c.jwts {
		if isObsolete(j) {
			c.deleteLocked(hash)
		}
	}
}

func (c *cache) deleteLocked(hash uint64) {
	if j := c.jwts[hash]; j != nil {
		c.bytes -= len(j.text)
		delete(c.jwts, hash)
	}
}
