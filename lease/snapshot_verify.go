package lease

import (
	"bufio"
	"fmt"
	"io"

	"github.com/cespare/xxhash/v2"
)

// A restore is given a backup, which may be damaged, or take far more memory when decoded than its size suggests. So
// its snapshots are first read through without building a state.

// VerifySnapshot checks that r has one snapshot and nothing else: its format, the size and number of its records, and
// its checksum. Unlike DecodeSnapshot, it keeps only one record in memory, and does not look into it.
//
// openMoves counts the frozen and staged ranges. Once decoded, each can take thousands of times its size in r.
func VerifySnapshot(r io.Reader) (openMoves int, err error) {
	c := &snapshotCodec{input: bufio.NewReaderSize(r, 64<<10), isReading: true, hash: xxhash.New()}
	c.readHeader()
	for c.readRecord(); c.err == nil && c.kind != 0; c.readRecord() {
		if c.kind == recordFrozenRange || c.kind == recordStagedRange {
			openMoves++
		}
	}
	if c.err == nil {
		c.readTrailer()
	}
	if c.err == nil {
		if _, err := c.input.ReadByte(); err == nil {
			c.failCorrupt("data after the end")
		} else if err != io.EOF {
			c.fail(err)
		}
	}
	if c.err != nil {
		return 0, fmt.Errorf("verify snapshot: record %d: %w", c.recordCount, c.err)
	}
	return openMoves, nil
}
