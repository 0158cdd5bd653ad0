package consensus

import (
	"time"

	"go.etcd.io/etcd/raft/v3/raftpb"
)

// delayedCommits holds back appends that carry only a commit index. raft sends one to
// every follower for each commit, and each is answered: half of all messages under light
// load. The next append usually follows soon and carries the same index; otherwise the
// newest of them leaves after a short delay. The delay does not affect clients, because
// the leader answers them.
type delayedCommits struct {
	messages  []raftpb.Message // at most one for each follower
	sendDueAt time.Duration    // when the messages leave; 0: there are none
}

// delayIfEmpty keeps m and returns true if m is an append without entries. Any append
// replaces the one that is kept for the same follower.
func (n *delayedCommits) delayIfEmpty(now, delay time.Duration, m raftpb.Message) bool {
	if m.Type != raftpb.MsgApp {
		return false
	}
	for i := range n.messages {
		if n.messages[i].To == m.To {
			n.messages[i] = n.messages[len(n.messages)-1]
			n.messages = n.messages[:len(n.messages)-1]
			break
		}
	}
	if len(m.Entries) > 0 {
		return false
	}
	n.messages = append(n.messages, m)
	if n.sendDueAt == 0 {
		n.sendDueAt = now + delay
	}
	return true
}

// appendDue appends the kept messages to out if their delay is over.
func (n *delayedCommits) appendDue(now time.Duration, out []raftpb.Message) []raftpb.Message {
	if n.sendDueAt == 0 || now < n.sendDueAt {
		return out
	}
	out = append(out, n.messages...)
	*n = delayedCommits{messages: n.messages[:0]}
	return out
}
