package consensus

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
)

// entriesOf returns a write of the entries from first to last.
func entriesOf(first, last uint64) storage.GroupWrite {
	var part storage.GroupWrite
	for i := first; i <= last; i++ {
		part.Entries = append(part.Entries, raftpb.Entry{Index: i})
	}
	return part
}

func TestDiskFollowsWhatIsDurable(t *testing.T) {
	d := durabilityTracker{durableIndex: 5}
	want := func(durable uint64, after string) {
		t.Helper()
		if d.durableIndex != durable {
			t.Fatalf("after %s, %d is durable, want %d", after, d.durableIndex, durable)
		}
	}
	d.submitWrite(0, entriesOf(6, 7), false, nil)
	want(5, "a write that is open")
	d.submitWrite(0, entriesOf(8, 9), false, nil)
	d.completeWrites(1, nil)
	want(7, "the return of the first")
	d.submitWrite(0, entriesOf(7, 7), false, nil)
	want(6, "the submission of one that replaces entry 7")
	d.completeWrites(2, nil)
	want(6, "the return of one whose entries are being replaced")
	d.submitWrite(0, storage.GroupWrite{}, true, nil)
	d.completeWrites(4, nil)
	want(7, "the return of all")
	d.submitWrite(0, entriesOf(8, 8), false, nil)
	d.submitWrite(0, storage.GroupWrite{}, true, nil)
	d.completeWrites(5, nil)
	want(8, "the return of one behind which a vote is open")
}

func TestDiskSyncsWhatMustBeSynced(t *testing.T) {
	for _, c := range []struct {
		name string
		part storage.GroupWrite
		vote bool
		sync bool
	}{
		{"a commit index alone", storage.GroupWrite{}, false, false},
		{"a vote", storage.GroupWrite{}, true, true},
		{"entries", entriesOf(1, 1), false, true},
		{"a snapshot", storage.GroupWrite{Snapshot: &storage.SnapshotMeta{}}, false, true},
	} {
		if w := new(durabilityTracker).submitWrite(0, c.part, c.vote, nil); w.Sync != c.sync || w.WriteNumber != 1 {
			t.Errorf("%s: %+v", c.name, w)
		}
	}
}

// R2: a message leaves when all writes that were submitted before it have returned, in
// the order of the messages.
func TestR2DiskHoldsMessages(t *testing.T) {
	d := durabilityTracker{}
	message := func(n uint64) raftpb.Message { return raftpb.Message{Index: n} }
	if d.holdMessage(message(1)) || d.hasPendingVote() {
		t.Error("waits for nothing")
	}
	var returned []int
	submit := func(n int, vote bool) {
		d.submitWrite(time.Duration(n)*time.Second, storage.GroupWrite{}, vote, func() { returned = append(returned, n) })
	}
	hold := func(n uint64) {
		t.Helper()
		if !d.holdMessage(message(n)) {
			t.Fatalf("message %d does not wait", n)
		}
	}
	free := func(seq uint64, want ...uint64) {
		t.Helper()
		var got []uint64
		d.completeWrites(seq, func(m raftpb.Message) { got = append(got, m.Index) })
		if !slices.Equal(got, want) {
			t.Fatalf("the return of write %d frees %d, want %d", seq, got, want)
		}
	}
	submit(1, false)
	hold(1)
	hold(2)
	submit(2, true)
	hold(3)
	submit(3, false)
	hold(4)
	submit(4, false)
	free(1, 1, 2)
	if !d.hasPendingVote() {
		t.Error("the vote is not open")
	}
	free(3, 3, 4)
	if d.hasPendingVote() {
		t.Error("the vote is open still")
	}
	hold(5)
	free(4, 5)
	if !slices.Equal(returned, []int{1, 2, 3, 4}) || len(d.pendingWrites) != 0 {
		t.Errorf("returned %v", returned)
	}
}

// A heartbeat replaces only the earlier one to the same peer that waits for the same write.
func TestHeartbeatReplacesOnlyItsLike(t *testing.T) {
	d := durabilityTracker{}
	for i, m := range []raftpb.Message{
		{Type: raftpb.MsgHeartbeat, To: 2}, // waits for an earlier write
		{Type: raftpb.MsgHeartbeat, To: 2},
		{Type: raftpb.MsgHeartbeat, To: 3},
		{Type: raftpb.MsgApp, To: 2},
		{Type: raftpb.MsgHeartbeat, To: 2},
	} {
		if i < 2 {
			d.submitWrite(0, storage.GroupWrite{}, true, nil)
		}
		m.Index = uint64(i)
		d.holdMessage(m)
	}
	var sent []uint64
	d.completeWrites(2, func(m raftpb.Message) { sent = append(sent, m.Index) })
	if want := []uint64{0, 2, 3, 4}; !slices.Equal(sent, want) {
		t.Errorf("sent the messages %d, want %d", sent, want)
	}
}
