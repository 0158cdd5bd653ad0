package lease

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"os"
	"testing"

	"github.com/cespare/xxhash/v2"

	"lockd/lease/leasepb"
)

// FuzzDecodeCommand: every command that can be decoded can be applied. Apply does not
// panic, gives the same state on two replicas, and the state keeps its rules.
func FuzzDecodeCommand(f *testing.F) {
	f.Fuzz(func(t *testing.T, data []byte) {
		cmd, err := DecodeCommand(data)
		if err != nil {
			return
		}
		s, twin := furnished(t), furnished(t)
		o := s.Apply(100, cmd.Term, cmd)
		for _, a := range o.AttemptResults {
			a.Result()
		}
		twin.Apply(200, cmd.Term, cmd)
		shake(t, s)
		shake(t, twin)
		if !bytes.Equal(encode(t, s.Snapshot()), encode(t, twin.Snapshot())) {
			t.Error("one log, two states")
		}
	})
}

// FuzzDecodeSnapshot: DecodeSnapshot does not panic, and a state that it accepts keeps
// its rules. The input contains only records; seal adds a valid checksum, so that the
// fuzzer reaches the decoder.
func FuzzDecodeSnapshot(f *testing.F) {
	// Stored inputs stop decoding when a new format changes their records, so one seed follows the format.
	const trailerBytes = 1 + 8 + 8 // the end mark, the count and the checksum
	snapshot, err := os.ReadFile(fmt.Sprintf("testdata/formats/%d.snapshot", Format))
	if os.IsNotExist(err) { // a format is recorded at its release, or when its records change
		snapshot, err = os.ReadFile(fmt.Sprintf("testdata/formats/%d.snapshot", Format-1))
	}
	if err != nil {
		f.Fatal(err)
	}
	records := snapshot[len(snapshotMagic)+1 : len(snapshot)-trailerBytes]
	if _, err := DecodeSnapshot(bytes.NewReader(seal(records))); err != nil {
		f.Fatalf("%v; record the current format with -run OldFormats -update", err)
	}
	f.Add(records)
	f.Fuzz(func(t *testing.T, data []byte) {
		if _, err := DecodeSnapshot(bytes.NewReader(data)); err == nil {
			t.Error("records alone are no snapshot")
		}
		s, err := DecodeSnapshot(bytes.NewReader(seal(data)))
		if err != nil {
			return
		}
		first := encode(t, s.Snapshot())
		again, err := DecodeSnapshot(bytes.NewReader(first))
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(encode(t, again.Snapshot()), first) {
			t.Error("the decoded state has two encodings")
		}
		shake(t, s)
	})
}

// seal returns a snapshot with the given records.
func seal(records []byte) []byte {
	b := append([]byte(snapshotMagic), Format)
	var count uint64
	for rest := records; len(rest) > 0; count++ {
		n, size := binary.Uvarint(rest)
		if size <= 0 || n == 0 || n > uint64(len(rest)-size) {
			break
		}
		b = append(b, rest[:size+int(n)]...)
		rest = rest[size+int(n):]
	}
	b = append(b, 0)
	b = binary.BigEndian.AppendUint64(b, count)
	return binary.BigEndian.AppendUint64(b, xxhash.Sum64(b))
}

// shake ends all moves, waits, lock-delays, idempotency keys, lanes and leases of a state one
// by one.
func shake(t *testing.T, s *State) {
	must(t, s)
	for m := range s.OpenMoves {
		name := &leasepb.Move{Number: m.Number}
		for _, r := range m.Ranges {
			name.Ranges = append(name.Ranges, &leasepb.HashRange{First: r.First, Last: r.Last})
		}
		cmd := &leasepb.Command{Op: &leasepb.Command_Discard{Discard: &leasepb.Discard{Move: name}}}
		switch {
		case m.IsFrozen:
			cmd.Op = &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: name}}
		case m.CanActivate:
			g := s.stagedRange(m.Number)
			cmd.Op = &leasepb.Command_Activate{Activate: &leasepb.Activate{Move: name, ChunkCount: g.chunkCount, Checksum: g.checksum}}
		}
		if r := s.Apply(900, 1, cmd).Result; r.Code != leasepb.Code_OK {
			t.Fatalf("%v: %v", cmd, r)
		}
		must(t, s)
	}
	var timers []TimerChange
	s.Timers(func(c TimerChange) bool {
		timers = append(timers, c)
		return true
	})
	for i := len(timers) - 1; i >= 0; i-- {
		cmd := theEnd(timers[i].ID)
		if r := s.Apply(1000, 1, cmd).Result; r.Code != leasepb.Code_OK {
			t.Fatalf("%v: %v", cmd, r)
		}
		must(t, s)
	}
}

// theEnd returns the command that the leader of term 1 proposes when a timer fires.
func theEnd(id TimerID) *leasepb.Command {
	cmd := &leasepb.Command{Term: 1}
	ref := lockName{id.Namespace, id.Lock}.lockRefMessage()
	switch id.Kind {
	case TimerWait:
		cmd.Op = &leasepb.Command_Cancel{Cancel: &leasepb.Cancel{
			Lease: id.Lease[:], Lock: ref, Attempt: AttemptID{Boot: id.Boot, Number: id.Number}.attemptMessage(math.MaxUint64),
		}}
	case TimerLockDelay:
		cmd.Op = &leasepb.Command_EndLockDelay{EndLockDelay: &leasepb.EndLockDelay{Locks: []*leasepb.LockDelayRef{{Lock: ref, Index: id.Number}}}}
	case TimerIdempotencyKey:
		cmd.Op = &leasepb.Command_ForgetKeys{ForgetKeys: &leasepb.ForgetKeys{Keys: []*leasepb.RememberedKeyRef{{Hash: id.Key[:], Index: id.Number}}}}
	case TimerLane:
		forget := &leasepb.ForgetLanes{Lanes: []*leasepb.LaneRef{{Lane: id.Key[:], Index: id.Number}}}
		cmd.Op = &leasepb.Command_ForgetLanes{ForgetLanes: forget}
	case TimerLease:
		cmd.Op = &leasepb.Command_Expire{Expire: &leasepb.Expire{Leases: [][]byte{id.Lease[:]}}}
	}
	return cmd
}

func must(t *testing.T, s *State) {
	if err := s.Check(); err != nil {
		t.Fatal(err)
	}
}
