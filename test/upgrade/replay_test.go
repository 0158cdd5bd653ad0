//go:build upgrade

package upgrade

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/recording"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

var (
	recordedName  = flag.String("upgrade.record", "", "store what the releases did as FORMAT.`NAME`.json.gz")
	capturedTests = flag.String("upgrade.tests", "^Test", "the tests whose commands the releases get")
)

const (
	recorderDir = "internal/testing/recording"
	player      = "lockd/" + recorderDir + "/player"
)

// testReleasesAgree gives the commands of today's tests to the code of each release, and replays the resulting logs
// with today's code. So the test of a fix also shows whether the fix lacks an old rule.
func testReleasesAgree(t *testing.T, tests instrumentedTests) {
	path := filepath.Join(t.TempDir(), "captured")
	runCommand(t, tests.command(t, "CAPTURE_FILE="+path,
		"-test.run", *capturedTests+"|FuzzWriteCapture", "-test.skip", tests.uncaptured))
	captured := readLogs(t, path)
	if *recordedName != "" {
		t.Run("current", func(t *testing.T) { recordCurrent(t, tests.groupKind, path) })
	}
	for _, v := range slices.Backward(versions) {
		// The previous release alone shows a missing rule for today's changes. TestRecordedLogs covers the older rules.
		isWanted := v == previous || *runsAll || *recordedName != ""
		if isWanted && v.format >= tests.firstPlayed {
			t.Run(v.name, func(t *testing.T) {
				t.Parallel()
				testReleaseAgrees(t, tests.groupKind, v, captured)
			})
		}
	}
}

// recordCurrent stores what today's code does with the captured commands. It freezes the format for a release, whose
// commit does not exist yet.
func recordCurrent(t *testing.T, k groupKind, captured string) {
	played := filepath.Join(t.TempDir(), "played")
	runCommand(t, exec.Command("go", "run", player, fmt.Sprint("-format=", lease.Format), k.name, captured, played))
	store(t, k, lease.Format, readLogs(t, played))
}

func testReleaseAgrees(t *testing.T, k groupKind, v version, logs []recording.Log) {
	if v.format < lease.Format {
		logs = k.possibleIn(t, v, logs)
	}
	dir := t.TempDir()
	input, released, replayed := dir+"/input", dir+"/released", dir+"/replayed"
	writeLogs(t, input, logs)
	outcomes := fmt.Sprint("-outcomes=", v == previous)
	source := proc.CommitSource(t, v.commit)
	earlyEnds := runCommand(t, exec.Command("go", "run", "-C", source, "-overlay", playerOverlay(t, source, v), player,
		fmt.Sprint("-format=", v.format), outcomes, k.name, input, released))
	want := readLogs(t, released)
	t.Logf("%d of %d entries in %d logs", countEntries(want), countEntries(logs), len(want))
	if countEntries(want) < countEntries(logs)/3 {
		t.Fatalf("the release has applied too few entries:\n%s", earlyEnds)
	}
	if *recordedName != "" {
		store(t, k, v.format, readLogs(t, released))
	}
	earlyEnds = runCommand(t, exec.Command("go", "run", player, outcomes, k.name, released, replayed))
	for i, got := range readLogs(t, replayed) {
		if n, difference := firstDifference(got, want[i]); difference != "" {
			t.Errorf("log %d, entry %d %s: %v", i, n, difference, k.decode(t, want[i].Entries[n]))
		}
	}
	if t.Failed() {
		t.Log(earlyEnds)
	}
}

func firstDifference(got, want recording.Log) (entry int, difference string) {
	for i, e := range want.Entries {
		switch {
		case i == len(got.Entries):
			return i, "cannot be applied"
		case got.Entries[i].StateHash != e.StateHash:
			return i, "gives another state"
		case got.Entries[i].OutcomeHash != e.OutcomeHash:
			return i, "has another outcome"
		}
	}
	return 0, ""
}

// playerOverlay adds the player to the source of a release.
func playerOverlay(t *testing.T, source string, v version) string {
	files := readSources(t, inRepository(t, recorderDir))
	for name, text := range readSources(t, inRepository(t, recorderDir+"/player")) {
		if v == v010 {
			text = strings.ReplaceAll(text, "lease.DecodeSnapshot", "lease.Decode")
		}
		files["player/"+name] = text
	}
	if v.format < systemGroup.firstPlayed {
		delete(files, "player/system.go")
	}
	return writeOverlay(t, filepath.Join(source, recorderDir), files)
}

// possibleIn drops what a version of an earlier format cannot have logged, although it can parse it.
func (k groupKind) possibleIn(t *testing.T, v version, logs []recording.Log) (kept []recording.Log) {
	for _, l := range logs {
		if l.Snapshot != nil {
			continue
		}
		var entries []recording.Entry
		var format uint64
		for _, e := range l.Entries {
			switch cmd := k.decode(t, e).(type) {
			case *leasepb.Command:
				format = max(format, cmd.Format)
				carriesSnapshot := cmd.GetImport() != nil || cmd.GetCopyRecords() != nil
				if carriesSnapshot && format != uint64(v.format) {
					continue // the snapshot has another format
				}
				if d := cmd.GetDropRemoteLease(); v.format <= format2.format && d.GetLockDelayMs() > 0 && !d.Expired {
					continue // only an expiry had a lock-delay
				}
				if v.format < v070.format && lease.IsLongTTL(requestedTTL(cmd)) {
					continue // its nodes refused a TTL above a day
				}
			case *shardpb.SystemCommand:
				// In v0.2.0, only a restore set this bound, and it made a cluster of one node.
				if b := cmd.GetBootstrap(); v == v020 && len(b.GetNodes()) > 1 {
					b.LongestTtlMs = 0
					e.Command = shardpb.MustMarshal(cmd)
				}
			}
			entries = append(entries, e)
		}
		kept = append(kept, recording.Log{Entries: entries})
	}
	return kept
}

// requestedTTL returns the TTL in milliseconds that a command gives to a lease, or 0.
func requestedTTL(cmd *leasepb.Command) int64 {
	return cmp.Or(
		cmd.GetCreateLease().GetNew().GetTtlMs(),
		cmd.GetAcquire().GetOneShot().GetTtlMs(),
		cmd.GetBatch().GetNewLease().GetTtlMs(),
		cmd.GetChangeLease().GetTtlMs(),
	)
}

func (k groupKind) decode(t *testing.T, e recording.Entry) proto.Message {
	var cmd proto.Message = new(leasepb.Command)
	if k == systemGroup {
		cmd = new(shardpb.SystemCommand)
	}
	if err := proto.Unmarshal(e.Command, cmd); err != nil {
		t.Fatal(err)
	}
	return cmd
}

// store writes a golden file. It omits the outcomes, because a later version may correct a result.
func store(t *testing.T, k groupKind, format int64, logs []recording.Log) {
	name := fmt.Sprintf("%s/testdata/formats/%d.%s.json.gz", k.dir, format, *recordedName)
	path := inRepository(t, name)
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("%s is never replaced: choose another name for -upgrade.record", name)
	}
	for _, l := range logs {
		for i := range l.Entries {
			l.Entries[i].OutcomeHash = ""
		}
	}
	writeLogs(t, path, slices.DeleteFunc(logs, func(l recording.Log) bool { return len(l.Entries) == 0 }))
}

func countEntries(logs []recording.Log) (count int) {
	for _, l := range logs {
		count += len(l.Entries)
	}
	return count
}

func readLogs(t *testing.T, path string) []recording.Log {
	t.Helper()
	logs, err := recording.Read(path)
	if err != nil {
		t.Fatal(err)
	}
	return logs
}

func writeLogs(t *testing.T, path string, logs []recording.Log) {
	t.Helper()
	if err := recording.Write(path, logs); err != nil {
		t.Fatal(err)
	}
}
