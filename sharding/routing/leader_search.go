package routing

import (
	"errors"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/lease"
)

const (
	// LeaderTimeout is the time for which a request looks for a leader before it fails.
	LeaderTimeout = 1500 * time.Millisecond
	// RetryPause is the pause before the same replica is asked again, or before a further
	// guess after maxGuesses wrong ones.
	RetryPause = 20 * time.Millisecond
	maxGuesses = 3
)

// Target is the replica that receives a request, and the term in which it is believed to lead.
type Target struct {
	Group consensus.GroupID
	Node  consensus.NodeID
	Term  uint64
	Local bool // it is this node's replica
}

// search finds the leader of a group for one request, as often as the request fails. It is
// a plain value: the time and this node's status of the group are arguments.
type search struct {
	requests *Requests
	group    consensus.GroupID
	// follows: the request is for the group that has the hash, also after a move.
	follows bool
	hash    uint64
	// patience is until when to look for a leader, if that is later than LeaderTimeout allows.
	// latest is the time at which the search ends in any case.
	patience, latest time.Duration

	searching bool          // a failure occurred since the last answer
	since     time.Duration // when the present search began
	pause     time.Duration // when the refused target may be asked again; 0: not set
	refused   Target        // that failed last
	guessed   int           // wrong guesses since the last pause
	hint      Target        // a newer leader, named by a refusal
	stopped   bool          // this node's replica is stopped
	endErr    error         // if set, the job does not want to ask again
}

// next returns the leader as this node knows it. If it knows none, or the leader has just
// refused, next returns the time at which to look again, or an error when the time for the
// search is over.
func (s *search) next(now time.Duration, st consensus.ReplicaStatus) (t Target, again time.Duration, err error) {
	if s.endErr != nil {
		return Target{}, 0, s.endErr
	}
	if s.pause != 0 && now >= s.pause {
		s.refused, s.pause, s.guessed = Target{}, 0, 0 // the replica may accept the request now
	}
	if t := s.known(st); t.Node != 0 && t != s.refused && (t.Term != GuessTerm || s.guessed < maxGuesses) {
		s.pause = 0
		return t, 0, nil
	}
	if s.stopped {
		return Target{}, 0, ErrStopping
	}
	if s.pause == 0 {
		s.pause = now + RetryPause
	}
	limit := s.limit(now)
	if now >= limit {
		return Target{}, 0, &api.UnavailableError{RetryAfter: time.Second, Reason: "no leader answers"}
	}
	return Target{}, min(s.pause, limit), nil
}

func (s *search) known(st consensus.ReplicaStatus) Target {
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

func (s *search) limit(now time.Duration) time.Duration {
	s.begin(now)
	// Even a request with a long wait fails soon at a node that is cut off, so that its client can try another one.
	timeout := min(s.requests.ScaleTimeout(LeaderTimeout), AnswerTimeout)
	return min(max(s.since+timeout, s.patience), s.latest)
}

func (s *search) begin(now time.Duration) {
	if !s.searching {
		s.searching, s.since = true, now
	}
}

// failed records that a target did not answer the request.
func (s *search) failed(now time.Duration, t Target, err error) {
	s.begin(now)
	if s.refused = t; t.Term == GuessTerm {
		s.guessed++
	}
	if t == s.hint {
		s.hint = Target{} // the hint is outdated
	}
	if errors.Is(err, lease.ErrWrongGroup) {
		s.patience = s.latest // the namespace moves, which takes longer than an election
	}
	s.stopped = t.Local && errors.Is(err, consensus.ErrStopped)
	if notLeader, ok := errors.AsType[*consensus.NotLeaderError](err); ok && notLeader.Leader != 0 && notLeader.Leader != s.requests.Self {
		if h := (Target{Group: s.group, Node: notLeader.Leader, Term: notLeader.Term}); h.Term > s.hint.Term && h != t {
			s.hint = h
			s.requests.remoteLeaders.noteLeader(h)
			return
		}
	}
	if !t.Local {
		s.requests.remoteLeaders.forgetLeader(t)
	}
}

// moveTo continues with the group that has another hash.
func (s *search) moveTo(hash uint64) {
	*s = search{group: s.group, requests: s.requests, follows: true, hash: hash, latest: s.latest}
	s.reroute()
}

// reroute continues with another group if the hash has moved there.
func (s *search) reroute() bool {
	if !s.follows {
		return false
	}
	group := s.requests.Topology().Ring.GroupForHash(s.hash)
	if group == s.group {
		return false
	}
	*s = search{group: group, requests: s.requests, follows: true, hash: s.hash, latest: s.latest, patience: s.patience}
	return true
}

// answered records that a leader has answered. The next search gets its full time.
func (s *search) answered() {
	s.searching, s.refused, s.guessed = false, Target{}, 0
}
