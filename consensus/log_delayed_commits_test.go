package consensus

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/raft/v3/raftpb"
)

func TestDelayedCommitsWaitForTheNextAppend(t *testing.T) {
	commitMessage := func(to, commit uint64) raftpb.Message {
		return raftpb.Message{Type: raftpb.MsgApp, To: to, Commit: commit}
	}
	append1 := commitMessage(1, 9)
	append1.Entries = []raftpb.Entry{{Index: 10}}
	const delay = 10 * time.Millisecond
	var n delayedCommits
	keep := func(at time.Duration, m raftpb.Message, want bool) {
		t.Helper()
		if got := n.delayIfEmpty(at, delay, m); got != want {
			t.Fatalf("%s to %d is kept: %v, want %v", m.Type, m.To, got, want)
		}
	}
	due := func(at time.Duration, want ...uint64) {
		t.Helper()
		var commits []uint64
		for _, m := range n.appendDue(at, nil) {
			commits = append(commits, m.Commit)
		}
		slices.Sort(commits)
		if !slices.Equal(commits, want) {
			t.Fatalf("at %v commits %d leave, want %d", at, commits, want)
		}
	}
	keep(time.Second, raftpb.Message{Type: raftpb.MsgHeartbeat, To: 1}, false)
	due(time.Hour)

	keep(time.Second, commitMessage(1, 5), true)
	keep(time.Second+1, commitMessage(2, 6), true)
	keep(time.Second+2, commitMessage(3, 6), true)
	keep(time.Second+3, commitMessage(1, 7), true) // replaces the message with commit 5
	due(time.Second + delay - 1)
	due(time.Second+delay, 6, 6, 7)
	due(time.Second + 2*delay)

	keep(2*time.Second, commitMessage(1, 8), true)
	keep(2*time.Second, commitMessage(2, 8), true)
	keep(2*time.Second, append1, false) // replaces the message to node 1
	due(2*time.Second+delay, 8)
	if n.sendDueAt != 0 {
		t.Errorf("a turn is scheduled at %v without a reason", n.sendDueAt)
	}
}

// A follower learns of a commit soon, even if no entry and no heartbeat follows.
// Covers a departure from raft's contract (R2): messages are delayed, refused or dropped.
func TestDelayedCommitsReachFollowers(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.propose(1, "a")
	n.deliver()
	wake := n.nodes[1].r.leadership.delayedCommits.sendDueAt
	if wake == 0 {
		t.Fatal("the commit left at once: the test did not reach its intended case")
	}
	n.nodes[1].r.beginTurn(n.now)
	if got := n.nodes[1].r.finishTurn(n.now).NextWakeup; got != wake {
		t.Errorf("the next turn is scheduled at %v, not %v", got, wake)
	}
	n.now = wake
	n.turn(1, nil)
	n.deliver()
	for _, id := range n.order {
		if got := n.nodes[id].sm.list; !slices.Equal(got, []string{"a"}) {
			t.Errorf("node %d has applied %q", id, got)
		}
	}
}

func TestEarlierTime(t *testing.T) {
	for _, c := range []struct{ a, b, want time.Duration }{
		{0, 0, 0}, {1, 0, 1}, {0, 1, 1}, {1, 2, 1}, {2, 1, 1}, {1, 1, 1},
	} {
		if got := EarlierTime(c.a, c.b); got != c.want {
			t.Errorf("sooner(%d, %d) = %d, want %d", c.a, c.b, got, c.want)
		}
	}
}
