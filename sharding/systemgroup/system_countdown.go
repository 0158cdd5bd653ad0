package systemgroup

import (
	"cmp"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// The leader of the system group measures grant pauses, the grace of old lease keys and the pins of leaders on its
// monotonic clock. A new leader starts from what the log has, so that none is too short (R-time). Before a planned
// change of leader, and before a node stops, the leader logs what is left of them (R25).

// countdownFormat is the first format with CheckpointCountdowns.
const countdownFormat = 6

// countdown identifies a running grant pause or the grace of a lease key. Another length begins it anew.
type countdown struct {
	ofLeaseKey bool // else of a grant pause
	number     uint64
	lengthMs   int64
}

type countdowns map[countdown]time.Duration // when they end

func graceCountdown(k *shardpb.LeaseKey) countdown { return countdown{true, k.Number, k.GraceMs} }

func pauseCountdown(p *shardpb.GrantPause) countdown { return countdown{false, p.Number, p.LeftMs} }

// collectExpired returns proposals to forget the lease keys whose grace is over, and to shorten the
// pauses of which a step is over. wake is when to look again.
func (s *StateMachine) collectExpired(now time.Duration) (proposals []consensus.Proposal, wake time.Duration) {
	measure := func(c countdown, lengthMs int64, cmd *shardpb.SystemCommand) {
		end, isRunning := s.countdowns[c]
		if !isRunning {
			end = now + time.Duration(lengthMs)*time.Millisecond
		}
		if now >= end {
			proposals = append(proposals, s.leaderProposal(cmd, func() {}))
			end = now + systemRetryPause
		}
		s.countdowns[c], wake = end, consensus.EarlierTime(wake, end)
	}
	for _, k := range s.State.OldLeaseKeys {
		if !hasNoGrace(k) {
			forget := &shardpb.SystemCommand_ForgetLeaseKey{ForgetLeaseKey: &shardpb.ForgetLeaseKey{Number: k.Number}}
			measure(graceCountdown(k), cmp.Or(k.LeftMs, k.GraceMs), &shardpb.SystemCommand{Op: forget})
		}
	}
	for _, p := range s.State.GrantPauses {
		if !p.Waits {
			step := pauseStepMillis(p)
			shorten := &shardpb.ShortenGrantPause{Number: p.Number, LeftMs: p.LeftMs - step}
			measure(pauseCountdown(p), step, newPauseCommand(shorten))
		}
	}
	return proposals, wake
}

// leaderProposal returns a proposal of the current term. done is called whatever its outcome.
func (s *StateMachine) leaderProposal(cmd *shardpb.SystemCommand, done func()) consensus.Proposal {
	return consensus.Proposal{Data: shardpb.MustMarshal(cmd), RequiredTerm: s.term, Done: func(any, error) { done() }}
}

// A handOver is a CheckpointQuery that waits for its entries.
type handOver struct {
	promise     *routing.Promise
	deadline    time.Duration
	isProposed  bool
	openEntries int
}

// checkpointAll responds to a CheckpointQuery when the checkpoints are applied, or after routing.MaxCheckpointDelay.
func (s *StateMachine) checkpointAll(now time.Duration) any {
	if len(s.checkpointCommands(now)) == 0 {
		return &shardpb.SystemApplied{}
	}
	h := &handOver{promise: &routing.Promise{}, deadline: now + s.requests.ScaleTimeout(routing.MaxCheckpointDelay)}
	s.handOvers = append(s.handOvers, h)
	return h.promise
}

// collectCheckpoints returns the proposals of new hand-overs, and completes those that wait no longer.
func (s *StateMachine) collectCheckpoints(now time.Duration) (proposals []consensus.Proposal, wake time.Duration) {
	var waiting []*handOver
	for _, h := range s.handOvers {
		if !h.isProposed {
			h.isProposed = true
			for _, cmd := range s.checkpointCommands(now) {
				h.openEntries++
				proposals = append(proposals, s.leaderProposal(cmd, func() { h.openEntries-- }))
			}
		}
		if h.openEntries == 0 || now >= h.deadline {
			h.promise.Settle(&shardpb.SystemApplied{}, nil)
			continue
		}
		waiting, wake = append(waiting, h), consensus.EarlierTime(wake, h.deadline)
	}
	s.handOvers = waiting
	return proposals, wake
}

// checkpointCommands returns the commands that log the remaining time of everything that this leader measures.
func (s *StateMachine) checkpointCommands(now time.Duration) (commands []*shardpb.SystemCommand) {
	millisUntil := func(end time.Duration) int64 { return max(1, (end - now + time.Millisecond - 1).Milliseconds()) }
	for _, p := range s.State.GrantPauses {
		if stepEnd, isRunning := s.countdowns[pauseCountdown(p)]; isRunning {
			left := p.LeftMs - pauseStepMillis(p) + millisUntil(stepEnd)
			commands = append(commands, newPauseCommand(&shardpb.ShortenGrantPause{Number: p.Number, LeftMs: left}))
		}
	}
	c := &shardpb.CheckpointCountdowns{}
	for _, k := range s.State.OldLeaseKeys {
		if end, isRunning := s.countdowns[graceCountdown(k)]; isRunning {
			left := &shardpb.LeaseKey{Number: k.Number, GraceMs: k.GraceMs, LeftMs: millisUntil(end)}
			c.LeaseKeys = append(c.LeaseKeys, left)
		}
	}
	for _, p := range s.State.LeaderPins {
		if end, isRunning := s.controller.pinEndsAt[p.Number]; isRunning {
			c.Pins = append(c.Pins, &shardpb.LeaderPin{Number: p.Number, LeftMs: millisUntil(end)})
		}
	}
	if len(c.LeaseKeys)+len(c.Pins) == 0 {
		return commands
	}
	op := &shardpb.SystemCommand_CheckpointCountdowns{CheckpointCountdowns: c}
	return append(commands, &shardpb.SystemCommand{Format: countdownFormat, Op: op})
}

// checkpointCountdowns stores remaining times. It skips a key whose grace has changed since the leader measured it.
func (s *StateMachine) checkpointCountdowns(c *shardpb.CheckpointCountdowns) *shardpb.SystemApplied {
	for _, left := range c.GetLeaseKeys() {
		k := find(s.State.OldLeaseKeys, func(k *shardpb.LeaseKey) bool { return k.Number == left.Number })
		if k != nil && k.GraceMs == left.GraceMs {
			edited(&s.State.OldLeaseKeys, k).LeftMs = min(left.LeftMs, k.GraceMs)
		}
	}
	for _, left := range c.GetPins() {
		if p := find(s.State.LeaderPins, func(p *shardpb.LeaderPin) bool { return p.Number == left.Number }); p != nil {
			edited(&s.State.LeaderPins, p).LeftMs = min(left.LeftMs, leaderPinDuration.Milliseconds())
		}
	}
	return &shardpb.SystemApplied{}
}

func hasTimeLeft(c *shardpb.CheckpointCountdowns) bool {
	return !slices.ContainsFunc(c.GetLeaseKeys(), func(k *shardpb.LeaseKey) bool { return k.GetLeftMs() <= 0 }) &&
		!slices.ContainsFunc(c.GetPins(), func(p *shardpb.LeaderPin) bool { return p.GetLeftMs() <= 0 })
}
