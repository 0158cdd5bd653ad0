package consensus

import "time"

// MaxLogCacheBytes is how much of its log a replica keeps in memory, unless LimitLogCache sets less.
const MaxLogCacheBytes = defaultCachedLogBytes

// LimitLogCache bounds the durable entries that the replica keeps in memory. It reads the others from the store.
func (g *Group) LimitLogCache(bytes uint64) {
	g.PostTask(func(time.Duration) {
		g.replica.log.maxCachedBytes = min(bytes, MaxLogCacheBytes)
		g.replica.log.trimCache(g.replica.durability.durableIndex)
	})
}
