package lease

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/encoding/protowire"
)

// Snapshot is the state at one moment. Another goroutine may use it while Apply runs.
type Snapshot struct {
	replicatedState
}

// Snapshot returns the current state, in O(1).
func (s *State) Snapshot() *Snapshot {
	state := s.replicatedState
	state.leases = s.leases.Copy()
	state.locks = s.locks.Copy()
	state.queuedRequests = s.queuedRequests.Copy()
	state.transactions = s.transactions.Copy()
	state.endedLeases = s.endedLeases.Copy()
	state.keyRecords = s.keyRecords.Copy()
	state.lanes = s.lanes.Copy()
	state.history = s.history.Snapshot()
	state.lockIndexes.removed = slices.Clone(s.lockIndexes.removed)
	state.tickets.bySlot = slices.Clone(s.tickets.bySlot)
	s.generation++
	return &Snapshot{replicatedState: state}
}

// ErrCorrupt reports that a snapshot is damaged, or was not written by Encode.
var ErrCorrupt = errors.New("corrupt snapshot")

// A snapshot is written as
//
//	magic | format | record... | 0 | number of records | checksum
//
// The format is the newest that an applied command needed: a later version writes its
// additions only into snapshots of its own format. A record has its length as a uvarint,
// one byte for its kind, and its fields. The last two numbers have 8 bytes each; the
// checksum is the xxhash64 of all bytes before it. Equal states give equal bytes. Derived
// data is left out: the entries by lease, the queues, and all counts.
const (
	snapshotMagic = "lockd-sm"
	// maxRecordBytes bounds a record. The largest ones contain the fields of one command,
	// the numbers of all attempts of a request, and the namespaces that a lease may list,
	// with those that its transactions add.
	maxRecordBytes = MaxCommandBytes + 64<<10 + (maxNamespacesAfterMoves+maxRemoteNamespaces)*(MaxNamespaceBytes+2*binary.MaxVarintLen64)
)

// writtenBytes is the size from which on the encoded records are written.
const writtenBytes = 64 << 10

// Encode writes the snapshot to w. Equal states give equal bytes.
func (s *Snapshot) Encode(w io.Writer) error {
	c := &snapshotCodec{writer: w, hash: xxhash.New(), format: s.format}
	c.encoded = append([]byte(snapshotMagic), byte(s.format))
	s.codeRecords(c)
	c.encoded = binary.BigEndian.AppendUint64(append(c.encoded, 0), c.recordCount)
	c.writeEncoded()
	c.encoded = binary.BigEndian.AppendUint64(c.encoded, c.hash.Sum64())
	c.writeEncoded()
	return c.err
}

// DecodeSnapshot reads a snapshot, and checks that the state keeps the rules of the
// package. It may read beyond the end of the snapshot.
func DecodeSnapshot(r io.Reader) (*State, error) {
	s := New()
	c := &snapshotCodec{input: bufio.NewReaderSize(r, 64<<10), isReading: true, hash: xxhash.New(), sharedTexts: make(map[string]string)}
	if c.readHeader(); c.err == nil {
		s.format = c.format
		c.readRecord()
		s.codeRecords(c)
		c.readTrailer()
	}
	c.deriveState(s)
	if c.err == nil {
		c.fail(s.checkRecords())
	}
	if c.err != nil {
		return nil, fmt.Errorf("decode snapshot: record %d: %w", c.recordCount, c.err)
	}
	return s, nil
}

// deriveState computes the data that snapshots leave out.
func (c *snapshotCodec) deriveState(s *State) {
	if c.err == nil {
		c.fail(s.deriveInRecords())
	}
	if c.err == nil { // the indexes rely on what deriveInRecords has checked
		s.deriveIndexes()
		c.fail(s.deriveLeaseCounts())
	}
}

// snapshotCodec writes or reads a snapshot. Both directions use the same description of each
// record (snapshot_records.go), so that they cannot differ. The description must not change
// a record that is written, because Apply may use it at the same time.
type snapshotCodec struct {
	isReading bool
	format    uint64 // of the snapshot
	kind      byte   // of the current record, or 0 at the end
	// fields are those of the current record: all that are written so far, or the rest that
	// is still to be read.
	fields      []byte
	recordCount uint64
	hash        *xxhash.Digest
	writer      io.Writer
	encoded     []byte // not yet written
	input       *bufio.Reader
	readBuffer  []byte
	sharedTexts map[string]string // that were read, to save memory
	err         error             // the first one; all further fields are zero
}

// hasRecord reports whether another record of a kind follows. isNext reports whether there is
// one to write.
func (c *snapshotCodec) hasRecord(kind byte, isNext bool) bool {
	if c.err != nil || c.isReading {
		return c.err == nil && c.kind == kind
	}
	if isNext {
		c.kind, c.fields = kind, append(c.fields[:0], kind)
	}
	return isNext
}

// endRecord ends the fields of a record.
func (c *snapshotCodec) endRecord() {
	if !c.isReading {
		c.encoded = append(binary.AppendUvarint(c.encoded, uint64(len(c.fields))), c.fields...)
		if c.recordCount++; len(c.encoded) >= writtenBytes {
			c.writeEncoded()
		}
		return
	}
	if len(c.fields) > 0 {
		c.failCorrupt("the record is %d bytes too long", len(c.fields))
	}
	c.readRecord()
}

func (c *snapshotCodec) writeEncoded() {
	if c.err == nil {
		_, _ = c.hash.Write(c.encoded) // never fails
		_, c.err = c.writer.Write(c.encoded)
	}
	c.encoded = c.encoded[:0]
}

// readHeader reads the magic and the format.
func (c *snapshotCodec) readHeader() {
	head := c.readHashed(len(snapshotMagic) + 1)
	switch {
	case c.err != nil:
	case string(head[:len(snapshotMagic)]) != snapshotMagic:
		c.failCorrupt("not a snapshot")
	default:
		c.format = uint64(head[len(snapshotMagic)])
		c.err = CheckReadable(c.format)
	}
}

// readRecord begins with the next record, or sets kind to 0 at the end.
func (c *snapshotCodec) readRecord() {
	if c.err != nil {
		return
	}
	start, err := c.input.Peek(binary.MaxVarintLen64) // the trailer is longer
	length, size := binary.Uvarint(start)
	switch {
	case size <= 0:
		c.failCorrupt("length of a record: %w", asUnexpectedEOF(err))
	case length > maxRecordBytes:
		c.failCorrupt("a record of %d bytes, which is too large", length)
	}
	c.readHashed(max(size, 0))
	if c.kind = 0; length == 0 {
		return
	}
	if record := c.readHashed(int(length)); c.err == nil {
		c.kind, c.fields = record[0], record[1:]
		c.recordCount++
	}
}

// readTrailer checks the number of records and the checksum.
func (c *snapshotCodec) readTrailer() {
	if c.kind != 0 {
		c.failCorrupt("a record of kind %d, which is unknown or out of order", c.kind)
	}
	if count := c.readHashed(8); c.err == nil && binary.BigEndian.Uint64(count) != c.recordCount {
		c.failCorrupt("%d records, not %d", c.recordCount, binary.BigEndian.Uint64(count))
	}
	sum := c.hash.Sum64()
	if written := c.readHashed(8); c.err == nil && binary.BigEndian.Uint64(written) != sum {
		c.failCorrupt("wrong checksum")
	}
}

// readHashed returns the next bytes, which are valid until the next call, and adds them to the
// checksum.
func (c *snapshotCodec) readHashed(length int) []byte {
	if c.err != nil {
		return nil
	}
	c.readBuffer = slices.Grow(c.readBuffer[:0], length)[:length]
	if _, err := io.ReadFull(c.input, c.readBuffer); err != nil {
		c.failCorrupt("%w", asUnexpectedEOF(err))
		return nil
	}
	_, _ = c.hash.Write(c.readBuffer) // never fails
	return c.readBuffer
}

// fail ends the reading with an error, unless there is one, or err is nil.
func (c *snapshotCodec) fail(err error) {
	if c.err == nil && err != nil {
		c.fields = nil
		c.err = fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
}

func (c *snapshotCodec) failCorrupt(format string, args ...any) {
	c.fail(fmt.Errorf(format, args...))
}

func asUnexpectedEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// codeNumber writes or reads a number that is not negative, and codeSigned any number.
func (c *snapshotCodec) codeNumber[T ~int32 | ~int64 | ~uint8 | ~uint64](n *T) {
	if !c.isReading {
		c.fields = binary.AppendUvarint(c.fields, uint64(*n))
		return
	}
	value, size := binary.Uvarint(c.fields)
	if size <= 0 || uint64(T(value)) != value {
		c.failCorrupt("a number is cut off or too large")
		return
	}
	*n, c.fields = T(value), c.fields[size:]
}

func codeSigned(c *snapshotCodec, n *int64) {
	unsigned := protowire.EncodeZigZag(*n)
	if c.codeNumber(&unsigned); c.isReading {
		*n = protowire.DecodeZigZag(unsigned)
	}
}

// codeBytes writes or reads bytes whose number is fixed.
func (c *snapshotCodec) codeBytes(b []byte) {
	if !c.isReading {
		c.fields = append(c.fields, b...)
		return
	}
	copy(b, c.readBytes(uint64(len(b))))
}

func (c *snapshotCodec) readBytes(length uint64) []byte {
	if length > uint64(len(c.fields)) {
		c.failCorrupt("the record ends too early")
		return nil
	}
	b := c.fields[:length]
	c.fields = c.fields[length:]
	return b
}

func (c *snapshotCodec) codeText(t *string) {
	length := uint64(len(*t))
	if c.codeNumber(&length); c.isReading {
		*t = string(c.readBytes(length))
	} else {
		c.fields = append(c.fields, *t...)
	}
}

// codeSharedText is codeText for a text that many records have, such as the name of a
// namespace.
func (c *snapshotCodec) codeSharedText(t *string) {
	if !c.isReading {
		c.codeText(t)
		return
	}
	var length uint64
	c.codeNumber(&length)
	raw, isKnown := c.readBytes(length), false
	if *t, isKnown = c.sharedTexts[string(raw)]; !isKnown {
		*t = string(raw)
		c.sharedTexts[*t] = *t
	}
}

// codeFlags writes or reads up to eight flags as one byte.
func (c *snapshotCodec) codeFlags(flags ...*bool) {
	if len(flags) > 8 {
		panic("lease: more than eight flags; add a second byte in a new format")
	}
	var b [1]byte
	for i, f := range flags {
		if *f {
			b[0] |= 1 << i
		}
	}
	if c.codeBytes(b[:]); c.isReading {
		for i, f := range flags {
			*f = b[0]&(1<<i) != 0
		}
	}
}

// allocated returns the value that a pointer field refers to. A reader makes a new one.
func (c *snapshotCodec) allocated[T any](field **T) *T {
	if c.isReading {
		*field = new(T)
	}
	return *field
}

// codeList writes or reads the length of a list, and its items.
func (c *snapshotCodec) codeList[T any](list *[]T, codeItem func(*T, *snapshotCodec)) {
	length := uint64(len(*list))
	c.codeNumber(&length)
	if c.isReading && length > 0 {
		*list = make([]T, 0, min(length, 64)) // the length may be damaged
	}
	for i := uint64(0); i < length && c.err == nil; i++ {
		if c.isReading {
			*list = append(*list, *new(T))
		}
		codeItem(&(*list)[i], c)
	}
}
