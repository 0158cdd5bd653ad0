package systemgroup

import (
	"maps"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/sharding/ring"
)

const (
	// livenessInterval is how often the cluster controller looks which nodes answer.
	livenessInterval = time.Second
	// downAfter is the time without an answer after which a node is down. For the same time
	// after an election, the new leader does not know which nodes are.
	downAfter = 5 * time.Second
	// returnedAfter is how long a node must have answered before it gets replicas again.
	returnedAfter = 10 * time.Second
)

// liveness tells for how long nodes have answered the leader of the system group, or have not.
// Every node has a replica of that group. A new leader begins anew: it does not count the time
// in which nobody led.
type liveness struct {
	scaled func(time.Duration) time.Duration // adapts a duration to the election timeout

	observeAt                 time.Duration // when to look next; nothing is known before the first time
	isKnown                   bool
	silentSince, answersSince map[uint64]time.Duration
	hasAnswered               map[uint64]bool
	// changedAt has the index of the system group's log at which a node fell silent, or was up again.
	changedAt map[uint64]uint64
	// returnedAt has the time at which a node joined under this leader, or was last up again after a silence.
	returnedAt map[uint64]time.Duration
}

func newLiveness(now time.Duration, leader consensus.NodeID, scaled func(time.Duration) time.Duration) *liveness {
	return &liveness{
		observeAt: now + livenessInterval, silentSince: make(map[uint64]time.Duration), changedAt: make(map[uint64]uint64), hasAnswered: make(map[uint64]bool),
		answersSince: map[uint64]time.Duration{uint64(leader): now}, scaled: scaled,
		returnedAt: make(map[uint64]time.Duration),
	}
}

// withAbsentNodes adds the nodes that have a replica of the system group and are no members of it, as silent unless
// they are known to be up. A voter leaves the group before it becomes a learner. If a dead one counted as up
// meanwhile, its repair would end with nothing done, or even give it replicas.
func (l *liveness) withAbsentNodes(members []consensus.PeerProgress, placed []uint64) []consensus.PeerProgress {
	for _, node := range placed {
		_, answers := l.answersSince[node]
		_, isSilent := l.silentSince[node]
		if (isSilent || !answers) && !hasMember(members, node) {
			members = append(members, consensus.PeerProgress{Node: consensus.NodeID(node)})
		}
	}
	return members
}

func hasMember(members []consensus.PeerProgress, node uint64) bool {
	return slices.ContainsFunc(members, func(p consensus.PeerProgress) bool { return uint64(p.Node) == node })
}

// observe takes the progress of the other members of the system group, and the index of its log.
// A node that fell silent must answer for downAfter before it counts as up again, so that one in a
// crash loop is down.
func (l *liveness) observe(now time.Duration, index uint64, members []consensus.PeerProgress) {
	for _, p := range members {
		node := uint64(p.Node)
		since, answers := l.answersSince[node]
		_, isSilent := l.silentSince[node]
		switch {
		case !p.RecentlyActive:
			delete(l.answersSince, node)
			if !isSilent {
				if l.silentSince[node] = now; l.isKnown { // else it was silent under the last leader too
					l.changedAt[node] = index
				}
			}
		case !answers:
			l.answersSince[node] = now
			if !l.hasAnswered[node] { // it has just joined
				l.hasAnswered[node] = true
				l.endSilence(now, node)
				if l.isKnown { // it may be the first machine of a zone that returns, with an empty disk
					l.returnedAt[node] = now
				}
			}
		case isSilent && now-since >= l.scaled(downAfter):
			l.endSilence(now, node)
			l.changedAt[node] = index
		}
	}
	// A node that has left the group while it came back would be undecided for ever.
	maps.DeleteFunc(l.silentSince, func(node uint64, _ time.Duration) bool { return !hasMember(members, node) })
	l.observeAt, l.isKnown = now+livenessInterval, true
}

// endSilence counts a node as up. A new node is silent for a moment before its first response, which is no return.
func (l *liveness) endSilence(now time.Duration, node uint64) {
	if l.silence(now, node) >= l.scaled(downAfter) {
		l.returnedAt[node] = now
	}
	delete(l.silentSince, node)
}

// silence returns for how long a node has been silent, or 0.
func (l *liveness) silence(now time.Duration, node uint64) time.Duration {
	if since, is := l.silentSince[node]; is {
		return now - since
	}
	return 0
}

// isDecided tells whether every node is either up or down. A change does not end before that.
func (l *liveness) isDecided(now time.Duration) bool {
	for node := range l.silentSince {
		if _, answers := l.answersSince[node]; answers || l.silence(now, node) < l.scaled(downAfter) {
			return false
		}
	}
	return l.isKnown
}

// isUp reports whether a node is known to respond. To hostState, a node that nobody has looked at yet is up too.
func (l *liveness) isUp(node uint64) bool {
	_, answers := l.answersSince[node]
	_, isSilent := l.silentSince[node]
	return answers && !isSilent
}

// hasReturned tells whether a node has answered for long enough to get replicas again.
func (l *liveness) hasReturned(now time.Duration, node uint64) bool {
	since, is := l.answersSince[node]
	return is && now-since >= l.scaled(returnedAfter)
}

// hostState returns a func that tells what a placement may do with a node. A node is replaceable
// after a time of silence.
func (l *liveness) hostState(now, replaceAfter time.Duration) func(node uint64) ring.HostState {
	return func(node uint64) ring.HostState {
		_, answers := l.answersSince[node]
		switch silence := l.silence(now, node); {
		case silence >= replaceAfter && !answers:
			return ring.HostReplaceable
		case silence > 0:
			return ring.HostDown
		}
		return ring.HostUp
	}
}
