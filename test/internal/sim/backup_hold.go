package sim

import (
	"time"

	"lockd/consensus"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/test/internal/history"
)

// holdCommits makes each data group hold its commits back, as a backup does, while multi-locks begin. It takes no
// snapshots.
func (s *Sim) holdCommits() {
	if s.reference.topology == nil {
		return
	}
	backup := 1 + s.rng.Uint64N(1<<62)
	s.startBriefMultilocks(4, 30*time.Millisecond)
	for _, g := range s.reference.topology.DataGroups {
		s.startExtraUser(15*time.Millisecond, func(c *simulatedClient) {
			c.checkHoldOfCommits(consensus.GroupID(g.Group), backup)
		})
	}
}

// checkHoldOfCommits reports a commit in the time in which a backup would take the snapshots. The backup could then
// contain half of a multi-lock.
func (c *simulatedClient) checkHoldOfCommits(group consensus.GroupID, backup uint64) {
	s, r, began := c.sim, c.sim.reference.groupRecord(group), c.sim.now
	send := func(step shardpb.BackupStep) *shardpb.BackupChunk {
		return c.sendBackupQuery(group, &shardpb.BackupQuery{Backup: backup, Attempt: 1, Step: step})
	}
	defer send(shardpb.BackupStep_BACKUP_END)
	for response := (&shardpb.BackupChunk{}); !response.NoCommitPending; {
		if response = send(shardpb.BackupStep_BACKUP_HOLD_COMMITS); response == nil {
			return
		}
	}
	length, before := s.randomDuration(0, 200*time.Millisecond), r.commitCount
	r.heldUntil = s.now + length
	c.Sleep(length)
	commits := r.commitCount - before
	// The step succeeds only while the hold lasts. But a late copy of the first query can begin one at a new leader.
	if send(shardpb.BackupStep_BACKUP_RESUME_COMMITS) == nil || r.lastLeaderAt >= began {
		return
	}
	s.eventCounts["holds of commits checked"]++
	if commits > 0 {
		s.reportViolation("group %d commits %d transactions while it holds commits back for a backup", group, commits)
	}
}

// sendBackupQuery returns nil if the query has failed.
func (c *simulatedClient) sendBackupQuery(group consensus.GroupID, q *shardpb.BackupQuery) *shardpb.BackupChunk {
	var chunk *shardpb.BackupChunk
	o := c.sendRequest(c.randomNodeIndex(), 0, 0, func(n *simulatedNode, answer func(requestOutcome)) func() {
		if n.clusterCore.Topology().Group(group) == nil {
			answer(requestOutcome{kind: history.OutcomeNotDone})
			return func() {}
		}
		query := &routing.QueryRequest{Query: q}
		return n.runRequest(n.clusterCore.NewLeaderRequest(group, query), func(err error) {
			if err == nil {
				chunk, err = routing.TypedResponse[*shardpb.BackupChunk](group, query)
			}
			if err != nil {
				answer(requestOutcome{kind: history.OutcomeUnknown, err: err})
				return
			}
			answer(requestOutcome{kind: history.OutcomeDone})
		})
	})
	if o.kind != history.OutcomeDone {
		return nil
	}
	return chunk
}
