package systemgroup

import (
	"slices"
	"time"

	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// A cluster that has lost a majority may have lost its last grants too. So it grants no lock
// until the leases that are missing have ended (R26).
// All nodes know a pause from the first topology that they adopt, so the node that receives an
// acquire refuses it.

// grantPauseStep is the part of a pause after which the system group's leader notes what is
// left. The failure of a leader prolongs a pause by one step at most.
const grantPauseStep = time.Minute

// firstGrantPause is the number of the pause with which a restored cluster begins.
const firstGrantPause = 1

func pauseStepMillis(p *shardpb.GrantPause) int64 {
	return min(p.LeftMs, grantPauseStep.Milliseconds())
}

// PauseLeft estimates the rest of a pause that a node learned of some time ago. At most one step passes without a new
// entry, so a pause whose system group has no leader stands still.
func PauseLeft(p *shardpb.GrantPause, sinceLearned time.Duration) time.Duration {
	left := time.Duration(p.LeftMs) * time.Millisecond
	if p.Waits {
		return left
	}
	return left - min(sinceLearned, time.Duration(pauseStepMillis(p))*time.Millisecond)
}

// learnedGrantPauses returns the pauses for a new topology. Entries that leave them alone keep their time, or each
// would move the announced end.
func (s *StateMachine) learnedGrantPauses() routing.GrantPauses {
	if t := s.learned.Current(); t != nil && slices.Equal(t.GrantPauses.Open, s.State.GrantPauses) {
		return t.GrantPauses
	}
	return routing.GrantPauses{Open: slices.Clone(s.State.GrantPauses), LearnedAt: s.requests.Now()}
}

func newPauseCommand(c *shardpb.ShortenGrantPause) *shardpb.SystemCommand {
	return &shardpb.SystemCommand{Op: &shardpb.SystemCommand_ShortenGrantPause{ShortenGrantPause: c}}
}

// shortenGrantPause may be applied twice.
func (s *StateMachine) shortenGrantPause(c *shardpb.ShortenGrantPause) *shardpb.SystemApplied {
	i := slices.IndexFunc(s.State.GrantPauses, func(p *shardpb.GrantPause) bool { return p.Number == c.GetNumber() })
	if i < 0 {
		return refusedResult("", "the pause %d is over", c.GetNumber())
	}
	if c.LeftMs <= 0 {
		s.State.GrantPauses = slices.Delete(slices.Clone(s.State.GrantPauses), i, i+1)
		return &shardpb.SystemApplied{}
	}
	p := edited(&s.State.GrantPauses, s.State.GrantPauses[i])
	if c.Begins && p.FollowsTtlBound { // the pause may have grown since the leader read c.LeftMs
		p.Waits = false
		return &shardpb.SystemApplied{}
	}
	p.LeftMs, p.Waits = min(p.LeftMs, c.LeftMs), p.Waits && !c.Begins
	return &shardpb.SystemApplied{}
}
