package routing

import (
	"slices"
	"sync"

	"lockd/consensus"
)

// RemoteGroup implements GroupView for a group whose replica on this node is missing, or may never learn of the leader
// (see FindGroup). It only knows the group's last known leader, or guesses one from the replicas. A wrong guess costs
// one more request, because the refusal names the leader.
type RemoteGroup struct {
	requests *Requests
	id       consensus.GroupID
}

// remoteLeaders are the last known leaders of remote groups.
type remoteLeaders struct {
	mu           sync.Mutex
	knownLeaders map[consensus.GroupID]Target
	wrongGuesses map[consensus.GroupID]int
}

// noteLeader stores a leader, unless one of a later term is known.
func (l *remoteLeaders) noteLeader(t Target) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if t.Term >= l.knownLeaders[t.Group].Term {
		l.knownLeaders[t.Group] = t
	}
}

// forgetLeader deletes a leader that did not answer or is not a replica any more.
func (l *remoteLeaders) forgetLeader(t Target) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.knownLeaders[t.Group].Node == t.Node {
		delete(l.knownLeaders, t.Group)
	}
	l.wrongGuesses[t.Group]++
}

// GuessTerm is the term of a guessed leader. It is lower than that of any real leader, so
// the receiver of a command refuses the command and names the leader.
const GuessTerm = 1

// Status implements GroupView. It names the last known leader. Without one, it guesses a replica on another node, and
// the next one after each failure.
func (r RemoteGroup) Status() consensus.ReplicaStatus {
	l := &r.requests.remoteLeaders
	l.mu.Lock()
	defer l.mu.Unlock()
	if t, ok := l.knownLeaders[r.id]; ok {
		return consensus.ReplicaStatus{Leader: t.Node, Term: t.Term}
	}
	on := slices.DeleteFunc(slices.Clone(r.requests.Topology().Group(r.id).GetReplicas()), func(n uint64) bool { return n == uint64(r.requests.Self) })
	if len(on) == 0 {
		return consensus.ReplicaStatus{}
	}
	return consensus.ReplicaStatus{Leader: consensus.NodeID(on[l.wrongGuesses[r.id]%len(on)]), Term: GuessTerm}
}

// OnStatusChange implements GroupView. It does not know of changes, so the caller looks again
// after a pause.
func (r RemoteGroup) OnStatusChange(func()) (cancel func()) { return func() {} }
