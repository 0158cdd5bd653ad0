package storage

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A tombstone that v0.2.0 has written is read, and stays until its group is dropped.
func TestTombstoneOfFormat4(t *testing.T) {
	fs, last := vfs.NewMem(), EntryID{Index: 6, Term: 2}
	for _, wantsTombstone := range []bool{false, true, false} {
		s, err := OpenPebble(PebbleConfig{FS: fs, Dir: "data", NewestFormat: 5, OnFatal: func(err error) { t.Error(err) }})
		if err != nil {
			t.Fatal(err)
		}
		states, err := s.GroupStates()
		if err != nil || wantsTombstone != (len(states) == 1 && states[0].TombstoneEntry == last) {
			t.Errorf("%+v, %v", states, err)
		}
		if wantsTombstone {
			err = s.DropGroup(7)
		} else {
			if err := s.beginCommit(); err != nil {
				t.Fatal(err)
			}
			if err := s.putRecord(7, kindTombstone, encodeEntryID(last)); err != nil {
				t.Fatal(err)
			}
			err = s.commitBatch(true)
		}
		if err := errors.Join(err, s.Close()); err != nil {
			t.Fatal(err)
		}
	}
}
