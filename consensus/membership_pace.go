package consensus

import "time"

// Pace says whether a member keeps up with the log of its leader.
type Pace uint8

const (
	// PaceUnknown lasts for at most an election timeout after a leadership or a membership has begun.
	PaceUnknown Pace = iota
	PaceKeepsUp
	PaceBehind
)

// A member is behind if it needs longer than both of these to store an entry.
const (
	maxLagTime     = 5 * time.Second
	maxLagTimeouts = 10 // election timeouts
)

// paceTracker determines the Pace of the members of a group, at its leader.
//
// A lag in entries says little: a healthy member lacks thousands in a burst, and one whose network drops large packets
// may lack a single entry for ever. So each member has a goal, the end of the log at some earlier tick, and gets a new
// one when it has reached that. It is behind from when it misses a goal until it reaches one in time. Ticks are counted
// instead of time, so that a leader that was paused does not blame its followers.
type paceTracker struct {
	firstGoalTicks, goalTicks int // allowed for the first goal of a member, and for each later one

	term    uint64
	members map[uint64]*memberPace // by raft id
}

type memberPace struct {
	pace  Pace
	goal  uint64 // an index of the log
	ticks int    // since the goal was set
}

func newPaceTracker(heartbeat, election time.Duration) *paceTracker {
	return &paceTracker{
		firstGoalTicks: int(election / heartbeat),
		goalTicks:      int(max(maxLagTime, maxLagTimeouts*election) / heartbeat),
		members:        make(map[uint64]*memberPace),
	}
}

// tick sets the Pace in the progress of all members. term is that of the leadership, or 0.
func (t *paceTracker) tick(term uint64, progress []PeerProgress) {
	if term != t.term {
		t.term = term
		clear(t.members)
	}
	for i := range progress {
		progress[i].Pace = t.tickMember(&progress[i])
	}
	if len(t.members) > len(progress) {
		current := make(map[uint64]*memberPace, len(progress))
		for _, p := range progress {
			current[p.raftID] = t.members[p.raftID]
		}
		t.members = current
	}
}

func (t *paceTracker) tickMember(p *PeerProgress) Pace {
	lastIndex := p.MatchIndex + p.EntriesBehind
	m := t.members[p.raftID]
	if m == nil {
		m = &memberPace{goal: lastIndex}
		t.members[p.raftID] = m
	}
	m.ticks++
	isLate := m.ticks > t.goalTicks
	if isLate || m.pace == PaceUnknown && m.ticks > t.firstGoalTicks {
		m.pace = PaceBehind
	}
	// In an idle group, a member that the leader cannot reach still has the whole log.
	if p.RecentlyActive && p.MatchIndex >= m.goal {
		if !isLate {
			m.pace = PaceKeepsUp
		}
		m.goal, m.ticks = lastIndex, 0
	}
	return m.pace
}
