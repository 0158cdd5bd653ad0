package systemgroup

import (
	"slices"
	"time"

	"lockd/consensus"
	"lockd/sharding/shardpb"
)

// The controller passes the nodes' loads to its spreadPolicy, and logs the decisions. The balance of leaders follows
// them when the cluster is calm. But an overloaded cluster may never become calm, and a change can take hours. So a
// strained node that leads all data groups is relieved immediately.

// maxReliefPause bounds the pause between two attempts to relieve a node. It doubles from leaderPause, because the
// others may keep losing their leaderships to that node.
const maxReliefPause = time.Minute

// loadWatch is the controller's state for spreading under load.
type loadWatch struct {
	policy   spreadPolicy
	reliefAt time.Duration // the earliest time for the next attempt
	reliefs  int           // attempts since no node was strained
}

func newSpreadCommand(spread *shardpb.LeaderSpread) *shardpb.SystemCommand {
	op := &shardpb.SystemCommand_SetLeaderSpread{SetLeaderSpread: &shardpb.SetLeaderSpread{Spread: spread}}
	return &shardpb.SystemCommand{Format: gatheringFormat, Op: op}
}

func (s *StateMachine) setLeaderSpread(c *shardpb.SetLeaderSpread) *shardpb.SystemApplied {
	if s.followsOldRule(oldNoGathering) {
		return refusedResult("", "leaders do not gather in format %d", s.State.Format)
	}
	s.State.LeaderSpread = c.GetSpread()
	return &shardpb.SystemApplied{}
}

// nodeLoads returns the loads of all members.
func (ctl *clusterController) nodeLoads() (nodes []nodeLoad) {
	for _, n := range ctl.system.State.Nodes {
		samples := ctl.system.requests.Loads.History(ctl.now, consensus.NodeID(n.Id))
		nodes = append(nodes, nodeLoad{Node: n, isUp: ctl.liveness.isUp(n.Id), samples: samples})
	}
	return nodes
}

// watchLoads is called with each look at the nodes' liveness. The controller is usually where the leaders have
// gathered, so it samples its own node instead of waiting for the next report.
func (w *worker) watchLoads() {
	watch, requests := &w.loadWatch, w.system.requests
	current := w.system.State.LeaderSpread
	hasNothingToSpread := len(w.system.State.Groups) < 2 && current == nil
	if hasNothingToSpread || !w.system.canGather() {
		watch.policy.quietSince = w.now
		return
	}
	requests.Loads.Note(w.now, requests.Self, requests.OwnLoad())
	nodes := w.nodeLoads()
	wanted := watch.policy.decide(w.now, current, nodes)
	switch {
	case !w.isReady():
	case wanted != current:
		w.proposeSpread(wanted)
	case current != nil:
		w.relieve(nodes)
	}
}

// proposeSpread records that the leaders spread, or with nil that they may gather again.
func (w *worker) proposeSpread(spread *shardpb.LeaderSpread) {
	w.pending++
	w.propose(newSpreadCommand(spread), func(_ any, err error) {
		w.pending--
		switch log := &w.system.config.Logger; {
		case err != nil || w.stopped: // the next look at the loads, or the next controller, decides again
		case spread == nil:
			log.Info().Msg("the Raft leaders may gather on one node again: the load has been low for ten minutes")
		default:
			log.Info().Str("reason", spread.Reason).Msg("spreading the Raft leaders over the nodes")
			w.relieve(w.nodeLoads())
		}
	})
}

// relieve spreads the leaders if a strained node leads all data groups, whether or not the cluster is calm.
func (w *worker) relieve(nodes []nodeLoad) {
	watch := &w.loadWatch
	strained := slices.DeleteFunc(nodes, func(n nodeLoad) bool { return n.strain() == nil })
	if len(strained) == 0 {
		watch.reliefs = 0
	}
	groups := uint32(len(w.system.State.Groups))
	leadsAll := func(n nodeLoad) bool { return n.last().LedGroups == groups }
	if groups < 2 || !slices.ContainsFunc(strained, leadsAll) || w.now < watch.reliefAt {
		return
	}
	watch.reliefAt = w.now + w.scaled(backoff(leaderPause, maxReliefPause, watch.reliefs))
	watch.reliefs++
	w.queryLeaders(func(led []ledGroup) {
		isEligible := w.eligibleLeaders()
		w.transferLeaders(planTransfers(led, func(t leaderTransfer) bool {
			return isEligible[t.to] && w.liveness.isUp(t.to) && !w.system.isPinned(t.group)
		}))
	})
}
