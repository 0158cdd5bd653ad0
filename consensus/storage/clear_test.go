package storage_test

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	. "lockd/consensus/storage"
)

func TestClearLeavesAnEmptyStore(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s := openPebble(t, fs)
	meta := snapshot(t, s, 7, 5, 1, "state")
	write(t, s, GroupWrite{Group: 7, Snapshot: meta, InstallSnapshot: true, HardState: hard(1, 1, 5)})
	must(t, s.SetNodeRecord("identity", []byte("n1")))
	must(t, s.SetPeerCommits(map[uint64]StoreCommitID{2: {CommitNumber: 9, Boot: 1}}))
	must(t, s.Close())
	s = openPebble(t, fs)
	must(t, s.Clear())

	afterPowerLoss := openPebble(t, fs.CrashClone(vfs.CrashCloneCfg{}))
	for _, s := range []*PebbleStore{s, afterPowerLoss} {
		groups, err := s.GroupStates()
		must(t, err)
		record, err := s.NodeRecord("identity")
		must(t, err)
		if len(groups) > 0 || record != nil || len(s.PeerCommits()) > 0 {
			t.Errorf("left: %v, %q and %v", groups, record, s.PeerCommits())
		}
		write(t, s, GroupWrite{Group: 7, Entries: entries(1, 1), HardState: hard(1, 0, 0)})
	}
}
