package systemgroup

import (
	"lockd/consensus"
	"lockd/sharding/shardpb"
)

// The tokens, grants and idempotency keys are immutable lists, which a small entry copies and decodes as a whole.
// Snapshots that are due by the size of the log alone would let thousands of such entries pile up, and a restart would
// take time in the square of the number of tokens. So the state machine counts the records that its entries touch, and
// requests a snapshot when a replay would cost a fixed multiple of loading one.
const (
	maxReplayPasses = 32 // over all records
	// minReplayWork, in records, takes some milliseconds. It spares small clusters the additional snapshots.
	minReplayWork = 50_000
)

func (s *StateMachine) accessRecordCount() int {
	return len(s.State.Access.GetTokens()) + len(s.State.Access.GetGrants())
}

// countReplayWork adds the cost of a command, which is the same whether it is accepted or refused.
func (s *StateMachine) countReplayWork(cmd *shardpb.SystemCommand) {
	s.replayWork += len(s.State.IdempotencyRecords)
	if cmd.GetChangeAccess() != nil {
		s.replayWork += s.accessRecordCount()
	}
}

var _ consensus.ReplayEstimator = (*StateMachine)(nil)

// IsReplayCostly implements consensus.ReplayEstimator.
func (s *StateMachine) IsReplayCostly() bool {
	records := s.accessRecordCount() + len(s.State.IdempotencyRecords)
	return s.replayWork > max(minReplayWork, maxReplayPasses*records)
}
