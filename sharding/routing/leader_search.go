package routing

import (
	"errors"
	"time"

	"lockd/api"
	"lockd/consensus"
)

// The replica that a node takes for a group's leader may have died or lost its leadership, and during an election there
// is none. Failing immediately would show each election to clients, and retrying without a pause would flood the group
// (R38). So a request follows the refusals that name a newer leader, pauses before it tries the same replica again, and
// gives up after a limited time.

const (
	// LeaderTimeout is the time for which a request looks for a leader before it fails.
	LeaderTimeout = 1500 * time.Millisecond
	// RetryPause is the shortest pause before the same replica is asked again, or before a further
	// guess after maxGuesses wrong ones.
	RetryPause = 20 * time.Millisecond
	maxGuesses = 3
	// A longer search pauses for a fraction of its age, up to maxRetryPause (R38). So backing off prolongs an election
	// or a move by that fraction at most.
	agePerRetryPause = 8
	maxRetryPause    = 250 * time.Millisecond
)

// Target is the replica that receives a request, and the term in which it is believed to lead.
type Target struct {
	Group consensus.GroupID
	Node  consensus.NodeID
	Term  uint64
	Local bool // it is this node's replica
}

// leaderSearch finds the leader of a group for one request, as often as the request fails. It is
// a plain value: the time and this node's status of the group are arguments.
type leaderSearch struct {
	requests *Requests
	group    consensus.GroupID
	// followsHash is set if the request is for the group that has the hash, also after a move.
	followsHash bool
	hash        uint64
	// patience is until when to look for a leader, if that is later than LeaderTimeout allows.
	patience time.Duration
	// deadline is when the request is abandoned in any case.
	deadline time.Duration
	// isFinalStep is set once the request has been abandoned, and only cleans up. From then on, it continues if its
	// client leaves or its node stops.
	isFinalStep bool

	isSearching  bool          // a send has failed since the last response of a leader
	since        time.Duration // when the current search began
	retryAt      time.Duration // when the failed target may be tried again; 0: not set
	failed       Target        // of the last failure
	wrongGuesses int           // since the last pause
	hint         Target        // a newer leader, named by a refusal
	isStopped    bool          // this node's replica is stopped
}

// nextTarget returns the leader as this node knows it. If it knows none, or the leader has just
// refused, nextTarget returns the time at which to look again, or an error when the time for the
// search is over.
func (s *leaderSearch) nextTarget(now time.Duration, st consensus.ReplicaStatus) (Target, time.Duration, error) {
	if s.retryAt != 0 && now >= s.retryAt {
		s.failed, s.retryAt, s.wrongGuesses = Target{}, 0, 0 // the replica may accept the request now
	}
	if t := s.knownLeader(st); t.Node != 0 && t != s.failed && (t.Term != GuessTerm || s.wrongGuesses < maxGuesses) {
		s.retryAt = 0
		return t, 0, nil
	}
	if s.isStopped {
		return Target{}, 0, ErrStopping
	}
	limit := s.limit(now)
	if s.retryAt == 0 {
		untilLastTry := limit - RetryPause - now
		s.retryAt = now + max(RetryPause, min((now-s.since)/agePerRetryPause, maxRetryPause, untilLastTry))
	}
	if now >= limit {
		return Target{}, 0, &api.UnavailableError{RetryAfter: time.Second, Reason: "no leader answers"}
	}
	return Target{}, min(s.retryAt, limit), nil
}

func (s *leaderSearch) knownLeader(st consensus.ReplicaStatus) Target {
	t := Target{Group: s.group, Node: st.Leader, Term: st.Term}
	switch {
	case st.IsLeading:
		t.Node, t.Local = s.requests.Self, true
	case st.Leader == s.requests.Self:
		t.Node = 0 // it will lead soon, or transfers its leadership
	}
	if s.hint.Term > t.Term {
		t = s.hint
	}
	return t
}

func (s *leaderSearch) limit(now time.Duration) time.Duration {
	s.begin(now)
	// Even a request with a long wait fails soon at a node that is cut off, so that its client can try another one.
	timeout := min(s.requests.ScaleTimeout(LeaderTimeout), ResponseTimeout)
	return min(max(s.since+timeout, s.patience), s.deadline)
}

func (s *leaderSearch) begin(now time.Duration) {
	if !s.isSearching {
		s.isSearching, s.since = true, now
	}
}

// noteFailure records that a target did not serve the request.
func (s *leaderSearch) noteFailure(now time.Duration, t Target, err error) {
	s.begin(now)
	s.failed = t
	if t.Term == GuessTerm {
		s.wrongGuesses++
	}
	if t == s.hint {
		s.hint = Target{} // the hint is outdated
	}
	s.isStopped = t.Local && errors.Is(err, consensus.ErrStopped)
	refusal, ok := errors.AsType[*consensus.NotLeaderError](err)
	if ok && refusal.Leader != 0 && refusal.Leader != s.requests.Self {
		if target := (Target{Group: s.group, Node: refusal.Leader, Term: refusal.Term}); target.Term > s.hint.Term &&
			target != t {
			s.hint = target
			s.requests.remoteLeaders.noteLeader(target)
			return
		}
	}
	if !t.Local {
		s.requests.remoteLeaders.forgetLeader(t)
	}
}

// noteResponse records that a leader has responded. The next search gets its full time.
func (s *leaderSearch) noteResponse() {
	s.isSearching, s.failed, s.wrongGuesses = false, Target{}, 0
}

// restart forgets all failures, and continues with a group.
func (s *leaderSearch) restart(group consensus.GroupID) {
	*s = leaderSearch{
		requests: s.requests, group: group, followsHash: s.followsHash, hash: s.hash,
		patience: s.patience, deadline: s.deadline, isFinalStep: s.isFinalStep,
	}
}

// moveTo continues with the group that has another hash.
func (s *leaderSearch) moveTo(hash uint64) {
	s.followsHash, s.hash, s.patience = true, hash, 0
	s.restart(s.requests.Topology().Ring.GroupForHash(hash))
}

// beginFinalStep gives an abandoned request more time, in which it looks for the leader that has a hash.
func (s *leaderSearch) beginFinalStep(hash uint64, deadline time.Duration) {
	s.hash, s.patience, s.deadline, s.isFinalStep = hash, deadline, deadline, true
	s.restart(s.group)
}

// reroute continues with another group if the hash has moved there.
func (s *leaderSearch) reroute() (hasMoved bool) {
	if !s.followsHash {
		return false
	}
	group := s.requests.Topology().Ring.GroupForHash(s.hash)
	if group == s.group {
		return false
	}
	s.restart(group)
	return true
}
