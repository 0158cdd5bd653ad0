package systemgroup

import (
	"slices"
	"time"

	"lockd/consensus"
	"lockd/sharding/shardpb"
)

// A cluster that has lost a majority may have lost its last grants too. So it grants no lock
// until the leases that are missing have ended (R26).
// All nodes know a pause from the first topology that they adopt, so the node that receives an
// acquire refuses it.

// grantPauseStep is the part of a pause after which the system group's leader notes what is
// left. A change of the leader prolongs a pause by one step at most.
const grantPauseStep = time.Minute

// firstGrantPause is the number of the pause with which a restored cluster begins.
const firstGrantPause = 1

// countdown identifies a time that the leader of the system group measures on its monotonic clock. A
// new leader measures it in full, so that none is too short (R-time). Another length begins it anew.
type countdown struct {
	ofLeaseKey bool // else of a grant pause
	number     uint64
	leftMs     int64
}

type countdowns map[countdown]time.Duration // when they end

// collectExpired returns proposals to forget the lease keys whose grace is over, and to shorten the
// pauses of which a step is over. wake is when to look again.
func (s *StateMachine) collectExpired(now time.Duration) (proposals []consensus.Proposal, wake time.Duration) {
	measure := func(c countdown, lengthMs int64, cmd *shardpb.SystemCommand) {
		end, isRunning := s.countdowns[c]
		if !isRunning {
			end = now + time.Duration(lengthMs)*time.Millisecond
		}
		if now >= end {
			proposals = append(proposals, consensus.Proposal{Data: shardpb.MustMarshal(cmd), RequiredTerm: s.term, Done: func(any, error) {}})
			end = now + systemRetryPause
		}
		s.countdowns[c], wake = end, consensus.EarlierTime(wake, end)
	}
	for _, k := range s.State.OldLeaseKeys {
		if hasNoGrace(k) {
			continue
		}
		measure(countdown{true, k.Number, k.GraceMs}, k.GraceMs, &shardpb.SystemCommand{Op: &shardpb.SystemCommand_ForgetLeaseKey{ForgetLeaseKey: &shardpb.ForgetLeaseKey{Number: k.Number}}})
	}
	for _, p := range s.State.GrantPauses {
		if step := min(p.LeftMs, grantPauseStep.Milliseconds()); !p.Waits {
			measure(countdown{false, p.Number, p.LeftMs}, step, newPauseCommand(&shardpb.ShortenGrantPause{Number: p.Number, LeftMs: p.LeftMs - step}))
		}
	}
	return proposals, wake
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
	p.LeftMs, p.Waits = min(p.LeftMs, c.LeftMs), p.Waits && !c.Begins
	return &shardpb.SystemApplied{}
}
