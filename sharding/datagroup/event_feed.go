package datagroup

import (
	"slices"
	"sort"
	"sync"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// Clients watch a namespace to learn of its grants and releases. A watcher can be slow, or return after a
// disconnection, and the group can neither wait for it nor keep events forever. So all watchers of a replica read one
// bounded list of events, each at its own position. A watcher is told if it may have missed some: because they were
// dropped, or preceded a snapshot, or happened in another group before a move.

// A feed drops events after feedKeepTime, except the last feedKeepEvents. It drops the oldest ones earlier if it
// exceeds its part of the node's budget for events (LimitBytes).
const (
	feedKeepTime   = 10 * time.Minute
	feedKeepEvents = 10_000
	// feedInitialLimit applies until LimitBytes is called.
	feedInitialLimit = 4 << 20
)

// streamReadBytes bounds the events that a subscription decodes at a time. A decoded block is several times as large
// as the memory that a node plans for a connection.
const streamReadBytes = 4 << 10

// eventFeed has the recent events of a group's locks, in the order of the log. Every
// replica has a feed, so that any of their nodes can serve it.
//
// The group's goroutine appends events; any goroutine may read them. The encoded events
// are in blocks whose bytes are never overwritten, so that a reader decodes them without
// holding mu. All blocks but the newest are compressed.
type eventFeed struct {
	mu          sync.Mutex
	eventBlocks []*feedBlock // oldest first
	nextBlock   uint64       // number of the next new block
	eventCount  int
	totalBytes  int    // of the blocks' data
	budgetBytes int64  // see LimitBytes
	lastIndex   uint64 // index of the newest event
	// loadedIndex is the newest event that came from a cache. The replay of the log repeats some of those.
	loadedIndex uint64
	// trimmedIndex is the index up to which events were dropped.
	trimmedIndex uint64
	// missingEvents are ranges that came from other groups. Their earlier events are in
	// the feeds of those groups.
	missingEvents []missingEvents
	subscriptions map[string]map[*Subscription]struct{} // by namespace
}

// missingEvents says that a feed has no events up to index for the namespaces in ranges.
type missingEvents struct {
	ranges []*leasepb.HashRange
	index  uint64
}

func newEventFeed() *eventFeed {
	return &eventFeed{budgetBytes: feedInitialLimit, subscriptions: make(map[string]map[*Subscription]struct{})}
}

// resetToIndex drops all events when a snapshot has replaced the state. It has no events
// up to index.
func (f *eventFeed) resetToIndex(index uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.eventBlocks, f.eventCount, f.totalBytes = nil, 0, 0
	f.nextBlock++
	f.trimmedIndex, f.lastIndex, f.loadedIndex, f.missingEvents = index, index, 0, nil
	for _, subs := range f.subscriptions {
		for s := range subs {
			s.idleUpTo = 0
			f.notifySubscription(s)
		}
	}
}

// noteMovedRanges notes that ranges came from another group. The events up to index are
// in the feed of that group.
func (f *eventFeed) noteMovedRanges(ranges []*leasepb.HashRange, index uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.missingEvents = slices.DeleteFunc(f.missingEvents, func(a missingEvents) bool { return a.index <= f.trimmedIndex })
	f.missingEvents = append(f.missingEvents, missingEvents{ranges, index})
	for _, subs := range f.subscriptions {
		for s := range subs {
			if lease.InRanges(ranges, s.namespaceHash) {
				s.idleUpTo = 0
				f.notifySubscription(s)
			}
		}
	}
}

// trimmedIndexOf returns the index up to which the feed has no events of a hash.
func (f *eventFeed) trimmedIndexOf(hash uint64) uint64 {
	floor := f.trimmedIndex
	for _, events := range f.missingEvents {
		if events.index > floor && lease.InRanges(events.ranges, hash) {
			floor = events.index
		}
	}
	return floor
}

// recordEvent adds an event. Its index must be greater than all earlier ones of this process.
func (f *eventFeed) recordEvent(now time.Duration, e *lease.Event) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if e.Index <= f.loadedIndex {
		return
	}
	b := f.blockWithRoom(now, e)
	for s := range f.subscriptions[e.Namespace] {
		if !s.mayHaveEvents {
			s.position = feedCursor{blockNumber: f.nextBlock - 1, offset: b.encodedBytes}
			s.idleUpTo = f.lastIndex
			f.notifySubscription(s)
		}
	}
	b.data = appendEvent(b.data, e)
	f.totalBytes += len(b.data) - b.encodedBytes
	b.encodedBytes = len(b.data)
	b.lastIndex, b.lastEventAt = e.Index, now
	b.eventCount++
	f.eventCount++
	f.lastIndex = e.Index
}

func (f *eventFeed) blockWithRoom(now time.Duration, e *lease.Event) *feedBlock {
	need := eventSize(e)
	if n := len(f.eventBlocks); n > 0 {
		b := f.eventBlocks[n-1]
		if cap(b.data)-len(b.data) >= need {
			return b
		}
		f.totalBytes -= len(b.data)
		b.compress()
		f.totalBytes += len(b.data)
	}
	f.trimBlocks(now)
	b := &feedBlock{data: make([]byte, 0, max(feedBlockBytes, need))}
	f.eventBlocks = append(f.eventBlocks, b)
	f.nextBlock++
	f.trimToBudget()
	return b
}

func (f *eventFeed) trimBlocks(now time.Duration) {
	for len(f.eventBlocks) > 0 {
		b := f.eventBlocks[0]
		if f.eventCount-b.eventCount < feedKeepEvents || b.lastEventAt+feedKeepTime > now {
			return
		}
		f.dropOldestBlock()
	}
}

func (f *eventFeed) dropOldestBlock() {
	b := f.eventBlocks[0]
	f.eventCount -= b.eventCount
	f.totalBytes -= len(b.data)
	f.trimmedIndex = b.lastIndex
	f.eventBlocks[0] = nil
	f.eventBlocks = f.eventBlocks[1:]
}

// Bytes returns the memory that the events take.
func (f *eventFeed) Bytes() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return int64(f.totalBytes)
}

// LimitBytes drops the oldest events beyond a size, now and as the feed grows. The newest full block stays, so that
// a subscriber that keeps up loses nothing. Any goroutine may call it.
func (f *eventFeed) LimitBytes(bytes int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.budgetBytes = bytes
	f.trimToBudget()
}

func (f *eventFeed) trimToBudget() {
	for int64(f.totalBytes) > f.budgetBytes && len(f.eventBlocks) > 2 {
		f.dropOldestBlock()
	}
}

// notifySubscription wakes the reader of a subscription.
func (f *eventFeed) notifySubscription(s *Subscription) {
	s.mayHaveEvents = true
	select {
	case s.EventsReady <- struct{}{}:
	default: // an earlier signal is not read yet
	}
}

// feedCursor is a position in a feed: the number of a block, and an offset in its uncompressed events.
type feedCursor struct {
	blockNumber uint64
	offset      int
}

// Subscription reads the events of one namespace. It belongs to one goroutine, except
// Close.
type Subscription struct {
	feed          *eventFeed
	namespace     string
	namespaceHash uint64
	readBytes     int // how many bytes of encoded events NextEvents returns, roughly
	AfterIndex    uint64
	EventsReady   chan struct{} // gets a value when NextEvents may have events

	// Guarded by eventFeed.mu.
	position      feedCursor
	mayHaveEvents bool // there may be events at or after position
	// idleUpTo is an index up to which the subscription had read all its events when the next one woke it. The feed
	// may drop those of other namespaces up to there without a loss. A move or a snapshot resets it to 0.
	idleUpTo uint64
}

// Subscribe returns a subscription to the events of a namespace with an index greater
// than after. With api.LastIndex, it begins with the next event.
func (f *eventFeed) Subscribe(namespace string, after uint64) *Subscription {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := &Subscription{feed: f, namespace: namespace, namespaceHash: lease.HashNamespace(namespace), AfterIndex: after, EventsReady: make(chan struct{}, 1)}
	s.readBytes = streamReadBytes
	if after == api.LastIndex {
		s.AfterIndex = max(f.lastIndex, f.trimmedIndexOf(s.namespaceHash))
	}
	s.position = f.cursorAfter(s.AfterIndex)
	s.mayHaveEvents = true
	if f.subscriptions[namespace] == nil {
		f.subscriptions[namespace] = make(map[*Subscription]struct{})
	}
	f.subscriptions[namespace][s] = struct{}{}
	return s
}

// IsFollowed tells whether the feed has subscriptions.
func (f *eventFeed) IsFollowed() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.subscriptions) > 0
}

// oldestBlock returns the number of eventBlocks[0].
func (f *eventFeed) oldestBlock() uint64 { return f.nextBlock - uint64(len(f.eventBlocks)) }

// cursorAfter returns the start of the first block with an event above index. If there is
// none, it returns the end of the last block, to which the next event may be added.
func (f *eventFeed) cursorAfter(index uint64) feedCursor {
	i := sort.Search(len(f.eventBlocks), func(i int) bool { return f.eventBlocks[i].lastIndex > index })
	if i > 0 && i == len(f.eventBlocks) {
		return feedCursor{blockNumber: f.nextBlock - 1, offset: f.eventBlocks[i-1].encodedBytes}
	}
	return feedCursor{blockNumber: f.nextBlock - uint64(len(f.eventBlocks)-i)}
}

// Close ends the subscription. Any goroutine may call it.
func (s *Subscription) Close() {
	s.feed.mu.Lock()
	defer s.feed.mu.Unlock()
	subs := s.feed.subscriptions[s.namespace]
	delete(subs, s)
	if len(subs) == 0 {
		delete(s.feed.subscriptions, s.namespace)
	}
}

// NextEvents returns events since the last call, only the first if there are many. After
// nil, EventsReady signals the next ones. lost tells that the feed has dropped unread
// events.
func (s *Subscription) NextEvents() (events []*leasepb.Event, lost bool) {
	for len(events) == 0 && !lost {
		var block feedBlock
		var offset int
		if block, offset, lost = s.unreadBlock(); block.data == nil {
			break
		}
		events, offset = s.decodeEvents(&block, offset)
		s.advanceTo(offset)
	}
	return events, lost
}

// SeenIndex returns the index up to which NextEvents has returned all events.
func (s *Subscription) SeenIndex() uint64 {
	s.feed.mu.Lock()
	defer s.feed.mu.Unlock()
	if s.mayHaveEvents {
		return s.AfterIndex
	}
	return max(s.AfterIndex, s.feed.lastIndex)
}

// unreadBlock returns a copy of the block at the subscription's position, and the offset in it. The block has no data
// if all events were read.
func (s *Subscription) unreadBlock() (block feedBlock, offset int, lost bool) {
	f := s.feed
	f.mu.Lock()
	defer f.mu.Unlock()
	if !s.mayHaveEvents {
		return feedBlock{}, 0, false
	}
	if floor := f.trimmedIndexOf(s.namespaceHash); s.AfterIndex < floor {
		lost = s.idleUpTo < floor
		s.AfterIndex = floor
	}
	if oldest := f.oldestBlock(); s.position.blockNumber < oldest {
		s.position = feedCursor{blockNumber: oldest}
	}
	if s.position.blockNumber >= f.nextBlock {
		s.mayHaveEvents = false
		return feedBlock{}, 0, lost
	}
	return *f.eventBlocks[s.position.blockNumber-f.oldestBlock()], s.position.offset, lost
}

// decodeEvents returns about readBytes of the subscription's events from an offset on, and the offset behind them.
func (s *Subscription) decodeEvents(block *feedBlock, offset int) (events []*leasepb.Event, end int) {
	block.withEvents(func(encoded []byte) {
		data := encoded[offset:]
		for size := 0; len(data) > 0 && size < s.readBytes; {
			rest, e := readEvent(data, s.namespace)
			if e != nil && e.Index > s.AfterIndex {
				s.AfterIndex = e.Index
				events = append(events, e)
				size += len(data) - len(rest)
			}
			data = rest
		}
		end = len(encoded) - len(data)
	})
	return events, end
}

// advanceTo notes that the subscription has read its block up to an offset.
func (s *Subscription) advanceTo(offset int) {
	f := s.feed
	f.mu.Lock()
	defer f.mu.Unlock()
	s.position.offset = offset
	number, oldest := s.position.blockNumber, f.oldestBlock()
	switch {
	case number < oldest: // dropped meanwhile; unreadBlock reports a loss
	case offset < f.eventBlocks[number-oldest].encodedBytes:
	case number+1 < f.nextBlock:
		s.position = feedCursor{blockNumber: number + 1}
	default:
		s.mayHaveEvents = s.AfterIndex < f.trimmedIndexOf(s.namespaceHash) // a move may have ended meanwhile
	}
}
