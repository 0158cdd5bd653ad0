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
func (delayed *delayedCommits) delayIfEmpty(now, delay time.Duration, m raftpb.Message) bool {
	if m.Type != raftpb.MsgApp {
		return false
	}
	for i := range delayed.messages {
		if delayed.messages[i].To == m.To {
			delayed.messages[i] = delayed.messages[len(delayed.messages)-1]
			delayed.messages = delayed.messages[:len(delayed.messages)-1]
			break
		}
	}
	if len(m.Entries) > 0 {
		return false
	}
	delayed.messages = append(delayed.messages, m)
	if delayed.sendDueAt == 0 {
		delayed.sendDueAt = now + delay
	}
	return true
}

// appendDue appends the kept messages to out if their delay is over.
func (delayed *delayedCommits) appendDue(now time.Duration, out []raftpb.Message) []raftpb.Message {
	if delayed.sendDueAt == 0 || now < delayed.sendDueAt {
		return out
	}
	out = append(out, delayed.messages...)
	*delayed = delayedCommits{messages: delayed.messages[:0]}
	return out
}
