package lease

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"testing"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
)

// A recording is what one State did under the version that introduced a format, in that version's simulator or in
// its random tests. Every call of Apply was logged, with the state after it.
type recording struct {
	Snapshot     []byte // the state before the first entry
	RecordBudget int    // 0 is the default
	Entries      []struct {
		Index, Term uint64
		Command     []byte
		StateHash   string // the first four bytes of the SHA-256 of the snapshot after the entry, in hex
	}
}

func readRecordings(t *testing.T, path string) (recordings []recording) {
	t.Helper()
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	text, err := gzip.NewReader(bytes.NewReader(raw))
	if err != nil {
		t.Fatal(err)
	}
	if err := json.NewDecoder(text).Decode(&recordings); err != nil || len(recordings) == 0 {
		t.Fatalf("%s has %d recordings: %v", path, len(recordings), err)
	}
	return recordings
}

// replay returns an error at the first entry after which the state differs from the recorded one.
func (r recording) replay(t *testing.T) error {
	s, err := DecodeSnapshot(bytes.NewReader(r.Snapshot))
	if err != nil {
		return err
	}
	s.SetRecordBudget(r.RecordBudget)
	for i, e := range r.Entries {
		cmd := new(leasepb.Command)
		if err := proto.Unmarshal(e.Command, cmd); err != nil {
			return err
		}
		s.Apply(e.Index, e.Term, cmd)
		if hash := sha256.Sum256(encode(t, s.Snapshot())); hex.EncodeToString(hash[:4]) != e.StateHash {
			return fmt.Errorf("entry %d gives another state under format %d: %v", i, s.format, cmd)
		}
	}
	return nil
}

// TestRecordedLogs compares the state after every entry, so it also notices a difference that later entries hide.
func TestRecordedLogs(t *testing.T) {
	const lastRecordedFormat = 5
	for format := firstFormat; format <= lastRecordedFormat; format++ {
		for i, r := range readRecordings(t, fmt.Sprintf("testdata/formats/%d.recordings.json.gz", format)) {
			if err := r.replay(t); err != nil {
				t.Errorf("format %d, recording %d: %v", format, i, err)
			}
		}
	}
}

// Format 1 does not store the indexes of locks. After the upgrade, no index is lower than before.
func TestIndexesOfFormat1DoNotGoBack(t *testing.T) {
	s := New()
	old := ownAll()
	old.Format = 0
	s.Apply(1, 1, old)
	for _, lock := range []string{"held", "free"} {
		s.Apply(1, 1, createCommand(numberedLease(0)))
		s.Apply(1, 1, acquireCommand(numberedLease(0), lock, 0))
	}
	s.Apply(1, 1, releaseCommand(numberedLease(0), "free"))
	views := make(shown)
	names := []lockName{{"jobs", "held"}, {"jobs", "free"}}
	views.follow(t, s, names, nil, Outcome{})
	if got := views[names[0]].Index; got != s.Counter() {
		t.Errorf("index %d, want the group's counter %d", got, s.Counter())
	}
	raise := &leasepb.Command{Format: Format, Op: &leasepb.Command_ClaimInitialRanges{
		ClaimInitialRanges: &leasepb.ClaimInitialRanges{},
	}}
	views.follow(t, s, names, raise, s.Apply(1, 1, raise))
	release := releaseCommand(numberedLease(0), "held")
	views.follow(t, s, names, release, s.Apply(1, 1, release))
}
