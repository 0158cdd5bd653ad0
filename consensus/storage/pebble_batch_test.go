package storage

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"
)

var errCannotMarshal = errors.New("cannot marshal")

type unmarshalableMessage struct{}

func (unmarshalableMessage) Size() int { return 8 }

func (unmarshalableMessage) MarshalToSizedBuffer([]byte) (int, error) { return 0, errCannotMarshal }

// A record that was not encoded must not be acknowledged: the log would have garbage in its place.
func TestEncodingErrorIsReturned(t *testing.T) {
	s, err := OpenPebble(PebbleConfig{
		FS: vfs.NewMem(), Dir: "data", NewestFormat: 1, Logger: zerolog.Nop(), OnFatal: func(err error) { t.Error(err) },
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.beginCommit(); err != nil {
		t.Error(err)
	}
	key := groupRecordKey{Group: 1, Kind: kindEntry, Index: 1}
	if err := s.putMessage(key, unmarshalableMessage{}); !errors.Is(err, errCannotMarshal) {
		t.Errorf("got %v, want %v", err, errCannotMarshal)
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}
