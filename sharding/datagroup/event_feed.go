package datagroup

import (
	"encoding/binary"
	"math"
	"slices"
	"sort"
	"sync"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// A feed drops events after feedKeepTime, and the oldest ones when it has more than
// feedMaxBytes, so that a busy group cannot fill the memory. It keeps the last
// feedKeepEvents, unless they exceed its part of the node's memory budget.
const (
	feedKeepTime   = 10 * time.Minute
	feedKeepEvents = 10_000
	feedMaxBytes   = 32 << 20
	feedBlockBytes = 64 << 10
)

// streamReadBytes bounds the events that a subscription decodes at a time. A decoded block is several times as large
// as the memory that a node plans for a connection.
const streamReadBytes = 4 << 10

// eventFeed has the recent events of a group's locks, in the order of the log. Every
// replica has a feed, so that any of their nodes can serve it.
//
// The group's goroutine appends events; any goroutine may read them. The encoded events
// are in blocks that only grow at their end, so that a reader decodes them without
// holding mu.
type eventFeed struct {
	mu          sync.Mutex
	eventBlocks []*feedBlock // oldest first
	nextBlock   uint64       // number of the next new block
	eventCount  int
	totalBytes  int
	budgetBytes int64  // see LimitBytes
	lastIndex   uint64 // index of the newest event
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

type feedBlock struct {
	lastIndex     uint64        // index of its last event
	lastEventAt   time.Duration // when its last event was recorded
	eventCount    int
	encodedEvents []byte
}

func newEventFeed() *eventFeed {
	return &eventFeed{budgetBytes: math.MaxInt64, subscriptions: make(map[string]map[*Subscription]struct{})}
}

// resetToIndex drops all events when a snapshot has replaced the state. It has no events
// up to index.
func (f *eventFeed) resetToIndex(index uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.eventBlocks, f.eventCount, f.totalBytes = nil, 0, 0
	f.nextBlock++
	f.trimmedIndex, f.lastIndex, f.missingEvents = index, index, nil
	for _, subs := range f.subscriptions {
		for s := range subs {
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
				f.notifySubscription(s)
			}
		}
	}
}

// trimmedIndexOf returns the index up to which the feed has no events of a hash.
func (f *eventFeed) trimmedIndexOf(hash uint64) uint64 {
	floor := f.trimmedIndex
	for _, a := range f.missingEvents {
		if a.index > floor && lease.InRanges(a.ranges, hash) {
			floor = a.index
		}
	}
	return floor
}

// recordEvent adds an event. Its index must be greater than all earlier ones.
func (f *eventFeed) recordEvent(now time.Duration, e *lease.Event) {
	f.mu.Lock()
	defer f.mu.Unlock()
	b := f.blockWithRoom(now, e)
	for s := range f.subscriptions[e.Namespace] {
		if !s.mayHaveEvents {
			s.position = feedCursor{blockNumber: f.nextBlock - 1, offset: len(b.encodedEvents)}
			f.notifySubscription(s)
		}
	}
	size := len(b.encodedEvents)
	b.encodedEvents = appendEvent(b.encodedEvents, e)
	b.lastIndex, b.lastEventAt = e.Index, now
	b.eventCount++
	f.eventCount++
	f.totalBytes += len(b.encodedEvents) - size
	f.lastIndex = e.Index
}

func (f *eventFeed) blockWithRoom(now time.Duration, e *lease.Event) *feedBlock {
	need := eventSize(e)
	if n := len(f.eventBlocks); n > 0 {
		if b := f.eventBlocks[n-1]; cap(b.encodedEvents)-len(b.encodedEvents) >= need {
			return b
		}
	}
	f.trimBlocks(now)
	b := &feedBlock{encodedEvents: make([]byte, 0, max(feedBlockBytes, need))}
	f.eventBlocks = append(f.eventBlocks, b)
	f.nextBlock++
	f.trimToBudget()
	return b
}

func (f *eventFeed) trimBlocks(now time.Duration) {
	for len(f.eventBlocks) > 0 {
		b := f.eventBlocks[0]
		if f.eventCount-b.eventCount < feedKeepEvents || (b.lastEventAt+feedKeepTime > now && f.totalBytes < feedMaxBytes) {
			return
		}
		f.dropOldestBlock()
	}
}

func (f *eventFeed) dropOldestBlock() {
	b := f.eventBlocks[0]
	f.eventCount -= b.eventCount
	f.totalBytes -= len(b.encodedEvents)
	f.trimmedIndex = b.lastIndex
	f.eventBlocks[0] = nil
	f.eventBlocks = f.eventBlocks[1:]
}

// Bytes returns the size of the events.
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

// feedCursor is a position in a feed: the number of a block, and an offset in it.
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
	readBytes     int // how much of a block NextEvents decodes
	AfterIndex    uint64
	EventsReady   chan struct{} // gets a value when NextEvents may have events

	// Guarded by eventFeed.mu.
	position      feedCursor
	mayHaveEvents bool // there may be events at or after position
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

// cursorAfter returns the start of the first block with an event above index. If there is
// none, it returns the end of the last block, to which the next event may be added.
func (f *eventFeed) cursorAfter(index uint64) feedCursor {
	i := sort.Search(len(f.eventBlocks), func(i int) bool { return f.eventBlocks[i].lastIndex > index })
	if i > 0 && i == len(f.eventBlocks) {
		return feedCursor{blockNumber: f.nextBlock - 1, offset: len(f.eventBlocks[i-1].encodedEvents)}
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
	for {
		data, more, gone := s.takeUnread()
		lost = lost || gone
		for len(data) > 0 {
			rest, e := readEvent(data, s.namespace)
			data = rest
			if e != nil && e.Index > s.AfterIndex {
				s.AfterIndex = e.Index
				events = append(events, e)
			}
		}
		if !more || lost || len(events) > 0 {
			return events, lost
		}
	}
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

// takeUnread returns about readBytes of the unread events of one block. more tells that there may be others.
func (s *Subscription) takeUnread() (data []byte, more, lost bool) {
	f := s.feed
	f.mu.Lock()
	defer f.mu.Unlock()
	if !s.mayHaveEvents {
		return nil, false, false
	}
	oldest := f.nextBlock - uint64(len(f.eventBlocks))
	if floor := f.trimmedIndexOf(s.namespaceHash); s.AfterIndex < floor {
		lost = true
		s.AfterIndex = floor
	}
	if s.position.blockNumber < oldest {
		s.position = feedCursor{blockNumber: oldest}
	}
	if s.position.blockNumber >= f.nextBlock {
		s.mayHaveEvents = false
		return nil, false, lost
	}
	b := f.eventBlocks[s.position.blockNumber-oldest]
	data = b.encodedEvents[s.position.offset:len(b.encodedEvents):len(b.encodedEvents)]
	if end := eventBoundary(data, s.readBytes); end < len(data) {
		s.position.offset += end
		return data[:end], true, lost
	}
	if s.position.blockNumber+1 < f.nextBlock {
		s.position = feedCursor{blockNumber: s.position.blockNumber + 1}
		return data, true, lost
	}
	s.position.offset = len(b.encodedEvents)
	s.mayHaveEvents = false
	return data, false, lost
}

// An encoded event begins with its length and namespace, so that a reader skips those of
// other namespaces without decoding them.

// eventBoundary returns the first end of an event at or after offset, or the length of b.
func eventBoundary(b []byte, offset int) (end int) {
	if len(b) <= offset {
		return len(b)
	}
	for end < offset {
		end += 4 + int(binary.LittleEndian.Uint32(b[end:]))
	}
	return end
}

// eventSize returns an upper bound of the encoded size.
func eventSize(e *lease.Event) int {
	size := len(e.Namespace) + len(e.Lock) + len(e.Lease) + len(e.Owner) + len(e.Reason) + 11*binary.MaxVarintLen64
	if slots := e.Slots(); len(slots) > 0 {
		size += (1 + len(slots)) * binary.MaxVarintLen32
	}
	for _, name := range e.Resources() {
		size += binary.MaxVarintLen32 + len(name)
	}
	return size
}

func appendEvent(b []byte, e *lease.Event) []byte {
	// The length, which is filled in at the end.
	start := len(b)
	b = append(b, 0, 0, 0, 0)
	b = appendText(b, e.Namespace)
	b = binary.AppendUvarint(b, e.Index)
	b = binary.AppendUvarint(b, uint64(e.Type))
	b = binary.AppendUvarint(b, uint64(e.Mode))
	b = binary.AppendUvarint(b, e.Token)
	b = binary.AppendUvarint(b, uint64(e.AtUnixMs))
	b = appendText(b, e.Lock)
	b = append(b, e.Lease[:]...)
	b = appendText(b, e.Owner)
	b = appendText(b, e.Reason)
	if slots := e.Slots(); len(slots) > 0 { // other events end here
		b = binary.AppendUvarint(b, uint64(len(slots)))
		for _, slot := range slots {
			b = binary.AppendUvarint(b, uint64(slot))
		}
		for _, name := range e.Resources() {
			b = appendText(b, name)
		}
	}
	binary.LittleEndian.PutUint32(b[start:], uint32(len(b)-start-4))
	return b
}

// readEvent decodes the first event of b, or returns nil if it is of another namespace.
// rest are the bytes behind it.
func readEvent(b []byte, namespace string) (rest []byte, e *leasepb.Event) {
	end := 4 + binary.LittleEndian.Uint32(b)
	r := eventReader(b[4:end])
	rest = b[end:]
	if string(r.text()) != namespace {
		return rest, nil
	}
	e = &leasepb.Event{Namespace: namespace, Index: r.uvarint()}
	e.Type, e.Mode = leasepb.EventType(r.uvarint()), leasepb.Mode(r.uvarint())
	e.Token, e.AtUnixMs = r.uvarint(), int64(r.uvarint())
	e.Lock = string(r.text())
	e.Lease = slices.Clone(r.next(len(lease.ID{})))
	e.Owner, e.Reason = string(r.text()), string(r.text())
	if len(r) > 0 {
		for range r.uvarint() {
			e.Slots = append(e.Slots, int32(r.uvarint()))
		}
	}
	for len(r) > 0 {
		e.Resources = append(e.Resources, string(r.text()))
	}
	return rest, e
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// eventReader decodes the output of appendEvent in the same process, without errors.
type eventReader []byte

func (r *eventReader) next(length int) []byte {
	b := (*r)[:length]
	*r = (*r)[length:]
	return b
}

func (r *eventReader) uvarint() uint64 {
	v, n := binary.Uvarint(*r)
	*r = (*r)[n:]
	return v
}

func (r *eventReader) text() []byte { return r.next(int(r.uvarint())) }
