package storage_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	. "lockd/consensus/storage"
)

// A store with an unsupported format must be refused without a change. The error names a
// version of lockd that can read the data, and must not suggest that the data are
// damaged.
func TestDataOfAnotherFormat(t *testing.T) {
	fs := vfs.NewMem()
	open := func(newest uint64) (*PebbleStore, error) {
		return OpenPebble(PebbleConfig{FS: fs, Dir: dataDir, NewestFormat: newest, OnFatal: func(err error) { t.Errorf("fatal: %v", err) }})
	}
	for _, c := range []struct {
		newest  uint64
		set     uint64 // format to set if the store opens
		refusal string
	}{
		{newest: 2},
		{newest: 2, set: 2},
		{newest: 1, refusal: "start lockd v9, or a newer one"},
		{newest: 3},
	} {
		s, err := open(c.newest)
		if c.refusal != "" {
			if err == nil || !strings.Contains(err.Error(), c.refusal) || errors.Is(err, ErrCorrupt) {
				t.Errorf("formats up to %d: %v", c.newest, err)
			}
			continue
		}
		if err != nil {
			t.Fatalf("formats up to %d: %v", c.newest, err)
		}
		if c.set != 0 {
			if err := SetDataFormat(s, DataFormat{FormatNumber: c.set, SetByVersion: "v9"}); err != nil {
				t.Fatal(err)
			}
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
