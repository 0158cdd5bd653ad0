package datagroup

import "lockd/consensus"

var _ consensus.SizeEstimator = (*Shard)(nil)

// EstimateSize implements consensus.SizeEstimator. The totals lack the records of an open move, which a snapshot has.
func (s *Shard) EstimateSize() (size int64, ok bool) {
	stats := s.State.Stats()
	return stats.Bytes + stats.KeyBytes + stats.LaneBytes + stats.HistoryBytes, stats.OpenMoves == 0
}
