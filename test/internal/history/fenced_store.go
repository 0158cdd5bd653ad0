package history

import "sync"

// FencedStore is a store that checks fencing tokens: it remembers the highest token and
// refuses lower ones. A lock holder updates it by a Read and a Write of the next version.
// If the tokens are right, no update is ever lost, however late a holder writes (S2).
//
// The zero value is ready for use. All methods may be called from any goroutine.
type FencedStore struct {
	mu           sync.Mutex
	highestToken int64
	version      int64
	counts       FencedWriteCounts
}

// FencedWriteCounts counts the results of writes.
type FencedWriteCounts struct {
	AcceptedWrites int
	StaleReads     int // refused, as are StaleWrites
	StaleWrites    int // refused, because the store has seen a newer token
	LostUpdates    int // accepted, although the writer had not read the last version: a bug
}

// Plus returns the sum of c and o.
func (c FencedWriteCounts) Plus(o FencedWriteCounts) FencedWriteCounts {
	return FencedWriteCounts{c.AcceptedWrites + o.AcceptedWrites, c.StaleReads + o.StaleReads, c.StaleWrites + o.StaleWrites, c.LostUpdates + o.LostUpdates}
}

// Read returns the current version, or false if the store has seen a newer token. The
// store also remembers the token of a Read. Otherwise it would accept a later write with
// an older token between this Read and its Write, and that update would be lost.
func (g *FencedStore) Read(token int64) (version int64, ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if token < g.highestToken {
		g.counts.StaleReads++
		return 0, false
	}
	g.highestToken = token
	return g.version, true
}

// Write stores the version after read, and returns false if the store refuses the token.
func (g *FencedStore) Write(token, read int64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if token < g.highestToken {
		g.counts.StaleWrites++
		return false
	}
	if read != g.version {
		g.counts.LostUpdates++
	}
	g.highestToken = token
	g.version++
	g.counts.AcceptedWrites++
	return true
}

// HighestToken returns the highest token that the store has seen.
func (g *FencedStore) HighestToken() int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.highestToken
}

// WriteCounts returns the counts so far.
func (g *FencedStore) WriteCounts() FencedWriteCounts {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.counts
}
