package datagroup

import (
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/minio/minlz"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// Every replica keeps its group's recent events for watchers, within a budget of memory (event_feed.go). The more room
// an event takes, the sooner a watcher that has fallen behind loses some. So events are packed into blocks of bytes,
// and a full block is compressed. The encoding is never sent, but it is stored at a stop: see eventCacheVersion.

// feedBlockBytes is the size of a block before it is compressed, unless one event is larger.
const feedBlockBytes = 64 << 10

// feedBlock has consecutive events of a feed.
type feedBlock struct {
	lastIndex    uint64        // index of its last event
	lastEventAt  time.Duration // when its last event was recorded
	eventCount   int
	encodedBytes int // size of the events without compression
	data         []byte
	isCompressed bool
}

// blockBuffers are lent for one call. If each subscription kept its block decompressed, slow clients would take more
// memory than a node plans for their connections.
var blockBuffers = sync.Pool{New: func() any { return new([]byte) }}

// compress replaces the data of a full block. Readers may still use the old data.
func (b *feedBlock) compress() {
	buffer := blockBuffers.Get().(*[]byte)
	defer blockBuffers.Put(buffer)
	var err error
	if *buffer, err = minlz.Encode((*buffer)[:cap(*buffer)], b.data, minlz.LevelFastest); err != nil {
		// It refuses only blocks of over 8 MiB, and the limits on names and pools keep an event far below that.
		panic(fmt.Errorf("datagroup: compressing the events up to index %d: %w", b.lastIndex, err))
	}
	b.data, b.isCompressed = slices.Clone(*buffer), true
}

// withEvents calls read with the encoded events, which are valid only during the call.
func (b *feedBlock) withEvents(read func(encoded []byte)) {
	if !b.isCompressed {
		read(b.data)
		return
	}
	buffer := blockBuffers.Get().(*[]byte)
	defer blockBuffers.Put(buffer)
	var err error
	if *buffer, err = minlz.Decode(*buffer, b.data); err != nil {
		panic(fmt.Errorf("datagroup: the events up to index %d are damaged in memory: %w", b.lastIndex, err))
	}
	read(*buffer)
}

// An encoded event begins with its length and namespace, so that a reader skips those of other namespaces without
// decoding them. The order of the other fields serves the compression: those that a release shares with its acquire
// are next to each other, and become a single reference. The index is stored as its distance from the token, which is
// 0 for most acquires.

// eventSize returns an upper bound of the encoded size.
func eventSize(e *lease.Event) int {
	size := len(e.Namespace) + len(e.Lock) + len(e.Lease) + len(e.Owner) + len(e.Reason) + 12*binary.MaxVarintLen64
	if slots := e.Slots(); len(slots) > 0 {
		size += (1 + len(slots)) * binary.MaxVarintLen32
	}
	for _, name := range e.Resources() {
		size += binary.MaxVarintLen32 + len(name)
	}
	return size
}

// appendEvent appends the encoding of an event to b. readEvent decodes it.
func appendEvent(b []byte, e *lease.Event) []byte {
	// The length, which is filled in at the end.
	start := len(b)
	b = append(b, 0, 0, 0, 0)
	b = appendText(b, e.Namespace)
	b = appendText(b, e.Lock)
	b = append(b, e.Lease[:]...)
	b = binary.AppendUvarint(b, e.Token)
	b = appendText(b, e.Owner)
	b = binary.AppendUvarint(b, uint64(e.Mode))
	b = binary.AppendUvarint(b, e.Index-e.Token)
	b = binary.AppendUvarint(b, uint64(e.Type))
	b = binary.AppendUvarint(b, uint64(e.AtUnixMs))
	b = appendText(b, e.Reason)
	var status uint64 // one more than the exit status, or 0 for none
	if e.HasExitStatus {
		status = uint64(e.ExitStatus) + 1
	}
	b = binary.AppendUvarint(b, status)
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
	e = &leasepb.Event{Namespace: namespace, Lock: string(r.text())}
	e.Lease = slices.Clone(r.next(len(lease.ID{})))
	e.Token = r.uvarint()
	e.Owner = string(r.text())
	e.Mode = leasepb.Mode(r.uvarint())
	e.Index = e.Token + r.uvarint()
	e.Type = leasepb.EventType(r.uvarint())
	e.AtUnixMs = int64(r.uvarint())
	e.Reason = string(r.text())
	if status := r.uvarint(); status > 0 {
		e.ExitStatus = new(uint32(status - 1))
	}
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

// eventReader decodes the output of appendEvent, without errors.
type eventReader []byte

func (r *eventReader) next(length int) []byte {
	reader := (*r)[:length]
	*r = (*r)[length:]
	return reader
}

func (r *eventReader) uvarint() uint64 {
	v, n := binary.Uvarint(*r)
	*r = (*r)[n:]
	return v
}

func (r *eventReader) text() []byte { return r.next(int(r.uvarint())) }
