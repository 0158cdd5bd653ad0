package datagroup

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/minio/minlz"

	"lockd/consensus"
	"lockd/lease/leasepb"
)

// A snapshot has no events, so after a restart a watcher would lose those that precede it. A node that stops in order
// therefore stores each feed as the cache of its group's snapshot (consensus.CacheKeeper). The store protects it with
// a checksum, so the events in the blocks are not checked again here. Without a usable cache, the feed begins at the
// snapshot, and tells watchers of the gap.
//
// All numbers are uvarints:
//
//	version, the cluster's id as a text, budgetBytes, trimmedIndex, lastIndex
//	the number of missingEvents; for each: index, the number of ranges, and their ends
//	for each block: lastIndex, age in milliseconds, eventCount, and the data as a text

const (
	// eventCacheVersion must change with this encoding, and with that of appendEvent.
	eventCacheVersion = 1
	// eventCacheFormat is the first format with caches. Until a group has it, its node may return to a release that
	// would start from the new snapshot without the events.
	eventCacheFormat = 16
)

var errMalformedCache = errors.New("the saved events are malformed")

var _ consensus.CacheKeeper = (*Shard)(nil)

// EncodeCache implements consensus.CacheKeeper.
func (s *Shard) EncodeCache(now time.Duration) []byte {
	if s.State.Format() < eventCacheFormat {
		return nil
	}
	return s.EventFeed.appendTo(appendText(appendNumbers(nil, eventCacheVersion), s.ClusterID), now)
}

// LoadCache implements consensus.CacheKeeper.
func (s *Shard) LoadCache(now time.Duration, cache []byte) error {
	r := &cacheReader{rest: cache}
	if version := r.number(math.MaxUint64); version != eventCacheVersion {
		return fmt.Errorf("the saved events have version %d, not %d", version, eventCacheVersion)
	}
	if cluster := r.text(); string(cluster) != s.ClusterID {
		return fmt.Errorf("the saved events are of cluster %.64q", cluster)
	}
	saved, err := decodeFeed(r, now)
	if err != nil {
		return err
	}
	s.EventFeed.continueFrom(saved)
	return nil
}

func (f *eventFeed) appendTo(b []byte, now time.Duration) []byte {
	f.mu.Lock()
	defer f.mu.Unlock()
	b = slices.Grow(b, f.totalBytes+feedBlockBytes)
	b = appendNumbers(b, uint64(f.budgetBytes), f.trimmedIndex, f.lastIndex, uint64(len(f.missingEvents)))
	for _, missing := range f.missingEvents {
		b = appendNumbers(b, missing.index, uint64(len(missing.ranges)))
		for _, r := range missing.ranges {
			b = appendNumbers(b, r.First, r.Last)
		}
	}
	for _, block := range f.eventBlocks {
		age := min(max(now-block.lastEventAt, 0), feedKeepTime) // a greater age would make no difference
		b = appendNumbers(b, block.lastIndex, uint64(age.Milliseconds()), uint64(block.eventCount))
		b = append(appendNumbers(b, uint64(len(block.data))), block.data...)
	}
	return b
}

func appendNumbers(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

// decodeFeed decodes the result of appendTo. The time for which the node was down does not count as age.
func decodeFeed(r *cacheReader, now time.Duration) (*eventFeed, error) {
	f := &eventFeed{budgetBytes: int64(r.number(math.MaxInt64))}
	f.trimmedIndex, f.lastIndex = r.number(math.MaxUint64), r.number(math.MaxUint64)
	for range r.count() {
		missing := missingEvents{index: r.number(math.MaxUint64)}
		for range r.count() {
			first, last := r.number(math.MaxUint64), r.number(math.MaxUint64)
			missing.ranges = append(missing.ranges, &leasepb.HashRange{First: first, Last: last})
		}
		f.missingEvents = append(f.missingEvents, missing)
	}
	previousIndex := f.trimmedIndex
	for len(r.rest) > 0 {
		block, err := decodeBlock(r, now)
		if err != nil || block.lastIndex <= previousIndex {
			return nil, errMalformedCache
		}
		previousIndex = block.lastIndex
		f.eventBlocks = append(f.eventBlocks, block)
		f.eventCount += block.eventCount
		f.totalBytes += len(block.data)
	}
	if r.isMalformed || previousIndex != f.lastIndex {
		return nil, errMalformedCache
	}
	return f, nil
}

// decodeBlock copies the data, because a block that shared them would keep the whole cache in memory.
func decodeBlock(r *cacheReader, now time.Duration) (block *feedBlock, err error) {
	block = &feedBlock{lastIndex: r.number(math.MaxUint64)}
	block.lastEventAt = now - time.Duration(r.number(uint64(feedKeepTime.Milliseconds())))*time.Millisecond
	block.eventCount = int(r.number(feedBlockBytes))
	data := r.text()
	if isNewest := len(r.rest) == 0; isNewest {
		block.data, block.encodedBytes = append(make([]byte, 0, max(feedBlockBytes, len(data))), data...), len(data)
		return block, nil
	}
	block.data, block.isCompressed = slices.Clone(data), true
	block.encodedBytes, err = minlz.DecodedLen(data)
	return block, err
}

// continueFrom takes over the events of an earlier process, before the feed has events or subscriptions of its own. It
// also takes over the budget, or a new block would drop events before the first call of LimitBytes.
func (f *eventFeed) continueFrom(saved *eventFeed) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.eventBlocks, f.eventCount, f.totalBytes = saved.eventBlocks, saved.eventCount, saved.totalBytes
	f.nextBlock += uint64(len(saved.eventBlocks))
	f.trimmedIndex, f.lastIndex, f.missingEvents = saved.trimmedIndex, saved.lastIndex, saved.missingEvents
	f.budgetBytes, f.loadedIndex = saved.budgetBytes, saved.lastIndex
}

// cacheReader decodes bytes that may be malformed. After the first fault, it is at its end, and returns zeros.
type cacheReader struct {
	rest        []byte
	isMalformed bool
}

func (r *cacheReader) number(limit uint64) uint64 {
	value, size := binary.Uvarint(r.rest)
	if size <= 0 || value > limit {
		*r = cacheReader{isMalformed: true}
		return 0
	}
	r.rest = r.rest[size:]
	return value
}

// count returns the length of a list whose items take at least a byte each.
func (r *cacheReader) count() int {
	count := r.number(math.MaxUint64)
	if count > uint64(len(r.rest)) {
		*r = cacheReader{isMalformed: true}
		return 0
	}
	return int(count)
}

func (r *cacheReader) text() []byte {
	length := r.count()
	text := r.rest[:length]
	r.rest = r.rest[length:]
	return text
}
