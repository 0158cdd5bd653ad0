package lease

import (
	"bytes"
	"cmp"
	"path/filepath"
	"testing"

	"google.golang.org/protobuf/proto"

	"lockd/internal/testing/recording"
	"lockd/lease/leasepb"
)

// TestRecordedLogs replays what the code of each release did. It compares the state after every entry, so it also
// notices a difference that later entries hide. test/upgrade records the files.
func TestRecordedLogs(t *testing.T) {
	paths, err := filepath.Glob("testdata/formats/*.json.gz")
	if err != nil || len(paths) == 0 {
		t.Fatalf("no recordings: %v", err)
	}
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			logs, err := recording.Read(path)
			if err != nil {
				t.Fatal(err)
			}
			for i, l := range logs {
				replayRecorded(t, i, l)
			}
		})
	}
}

func replayRecorded(t *testing.T, number int, l recording.Log) {
	s := New()
	if l.Snapshot != nil {
		var err error
		if s, err = DecodeSnapshot(bytes.NewReader(l.Snapshot)); err != nil {
			t.Fatalf("log %d: %v", number, err)
		}
	}
	for i, e := range l.Entries {
		cmd := new(leasepb.Command)
		if err := proto.Unmarshal(e.Command, cmd); err != nil {
			t.Fatal(err)
		}
		s.SetRecordBudget(cmp.Or(e.RecordBudget, l.RecordBudget))
		s.SetLaneBudget(e.LaneBudget)
		s.Apply(e.Index, e.Term, cmd)
		if recording.Hash(encode(t, s.Snapshot())) != e.StateHash {
			t.Fatalf("log %d, entry %d gives another state under format %d: %v", number, i, s.format, cmd)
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
