package consensus

import (
	"slices"
	"testing"

	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
)

// S4: an entry may have been acknowledged although the survivor had not heard of its commit.
func TestSurvivingLogIsAppliedToItsEnd(t *testing.T) {
	store := memstore.New()
	if _, err := CreateInitialState(1, []NodeID{1, 2, 3}, (&listMachine{}).Snapshot(), store); err != nil {
		t.Fatal(err)
	}
	fourth, err := (&raftpb.ConfChange{Type: raftpb.ConfChangeAddNode, NodeID: uint64(NewReplicaID(4, 1))}).Marshal()
	if err != nil {
		t.Fatal(err)
	}
	entries := []raftpb.Entry{
		{Index: 2, Term: 2}, // a new leader's first entry
		{Index: 3, Term: 2, Data: []byte("a")},
		{Index: 4, Term: 2, Type: raftpb.EntryConfChange, Data: fourth},
		{Index: 5, Term: 3, Data: []byte("b")},
	}
	write := storage.GroupWrite{Group: 1, HardState: raftpb.HardState{Term: 3, Commit: 3}, Entries: entries}
	if err := store.Write([]storage.GroupWrite{write}, true); err != nil {
		t.Fatal(err)
	}
	if err := store.Write([]storage.GroupWrite{{Group: 2, HardState: raftpb.HardState{Term: 9}}}, true); err != nil {
		t.Fatal(err)
	}
	logs, err := SurvivingLogs(store)
	if err != nil || len(logs) != 1 || logs[0].Group() != 1 {
		t.Fatalf("%v, %v", logs, err)
	}
	var sm listMachine
	if err := logs[0].ApplyAll(&sm); err != nil || !slices.Equal(sm.list, []string{"a", "b"}) {
		t.Errorf("applied %v, %v", sm.list, err)
	}
	// The fourth voter may count already, or not yet.
	for _, c := range []struct {
		nodes []uint64
		want  bool
	}{{[]uint64{1}, false}, {[]uint64{1, 2}, false}, {[]uint64{1, 2, 3}, true}, {[]uint64{2, 3, 4}, true}, {[]uint64{3, 4}, false}} {
		if got := logs[0].HasMajority(c.nodes); got != c.want {
			t.Errorf("the nodes %v are a majority: %v", c.nodes, got)
		}
	}
}

// R26: a node whose disk lacks commits that were durable may have acknowledged entries that its log
// does not have.
func TestStoreThatLacksCommits(t *testing.T) {
	const node, boot = 2, 7
	sound := memstore.New()
	if _, err := openBootHistory(sound, boot); err != nil {
		t.Fatal(err)
	}
	refused := memstore.New()
	if err := storage.SaveRecord(refused, lostCommitsKey, lostCommits{1: {CommitNumber: 9, Boot: boot}}); err != nil {
		t.Fatal(err)
	}
	heard := func(commit uint64) map[uint64]storage.StoreCommitID {
		return map[uint64]storage.StoreCommitID{node: {CommitNumber: commit, Boot: boot}}
	}
	for name, c := range map[string]struct {
		store storage.ReadOnlyStore
		heard map[uint64]storage.StoreCommitID // by another node
		want  bool
	}{
		"nothing is missing":                     {storage.ReadOnlyStore{Reader: sound, LastCommit: 5, LastSyncedCommit: 5}, heard(5), false},
		"the last write was not acknowledged":    {storage.ReadOnlyStore{Reader: sound, LastCommit: 5, LastSyncedCommit: 4}, heard(4), false},
		"nobody has heard of the node":           {storage.ReadOnlyStore{Reader: sound, LastCommit: 5}, nil, false},
		"the end of the log is damaged":          {storage.ReadOnlyStore{Reader: sound, LastCommit: 5, LastSyncedCommit: 6}, nil, true},
		"the disk went back":                     {storage.ReadOnlyStore{Reader: sound, LastCommit: 5, LastSyncedCommit: 5}, heard(6), true},
		"the node was found to have an old disk": {storage.ReadOnlyStore{Reader: refused, LastCommit: 9, LastSyncedCommit: 9}, nil, true},
	} {
		other := &storage.ReadOnlyStore{Reader: memstore.New(), PeerCommits: c.heard}
		if got, err := LacksCommits(&c.store, node, []*storage.ReadOnlyStore{&c.store, other}); err != nil || got != c.want {
			t.Errorf("%s: %v, %v", name, got, err)
		}
	}
}

func TestNewestSurvivingLog(t *testing.T) {
	log := func(term, index uint64) *SurvivingLog {
		return &SurvivingLog{lastEntry: storage.EntryID{Term: term, Index: index}}
	}
	inOrder := []*SurvivingLog{log(2, 9), log(3, 4), log(3, 5)}
	for i, a := range inOrder {
		for j, b := range inOrder {
			if a.IsNewerThan(b) != (i > j) {
				t.Errorf("%+v is newer than %+v: %v", a.lastEntry, b.lastEntry, i <= j)
			}
		}
	}
}
