package systemgroup

import (
	"slices"
	"time"

	"lockd/consensus"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// DefaultBalanceAfter is the Config.BalanceAfter of a node. Each transfer costs a moment of service, so the
// controller first waits whether another node restarts.
const DefaultBalanceAfter = 8 * time.Second

const (
	// maxLeaderTransfers limits the transfers after one inspection, and leaderPause is the time until the next one.
	maxLeaderTransfers = 256
	leaderPause        = 2 * time.Second
	// A group is transferred at most maxTransfersPerGroup times in a transferWindow. Each transfer pauses its
	// writes, and a node that keeps losing its leaderships would otherwise get them back for ever.
	maxTransfersPerGroup = 3
	transferWindow       = 10 * time.Minute
)

// leaderBalancer is what the controller has done for the balance of leaders since the cluster became calm.
type leaderBalancer struct {
	calmSince    time.Duration
	hasInspected bool // since balancing is allowed
	gathers      bool // the transfers of this window gather the leaders
	transfers    map[consensus.GroupID]int
	windowEndsAt time.Duration
}

// mayBalance reports whether the cluster has been calm for long enough.
func (ctl *clusterController) mayBalance() bool {
	after := ctl.system.config.BalanceAfter
	return after != 0 && ctl.now >= ctl.balancer.calmSince+after
}

// balanceLeaders gathers the leaders on one node, or spreads them evenly.
func (w *worker) balanceLeaders(groups []ledGroup) {
	b := &w.balancer
	gathers := w.system.canGather() && w.system.State.LeaderSpread == nil
	// The transfers that have gathered the leaders must not use up those that spread them.
	if w.now >= b.windowEndsAt || gathers != b.gathers {
		b.transfers, b.windowEndsAt, b.gathers = make(map[consensus.GroupID]int), w.now+transferWindow, gathers
	}
	isEligible := w.eligibleLeaders()
	isAllowed := func(t leaderTransfer) bool {
		return isEligible[t.to] && !w.system.isPinned(t.group) && b.transfers[t.group] < maxTransfersPerGroup
	}
	var transfers []leaderTransfer
	if gathers {
		transfers = w.gatherLeaders(groups, isAllowed)
	} else {
		transfers = planTransfers(groups, isAllowed)
	}
	for _, t := range w.transferLeaders(transfers) {
		b.transfers[t.group]++
	}
}

// eligibleLeaders tells for each node whether it may get leaderships.
func (ctl *clusterController) eligibleLeaders() map[uint64]bool {
	isEligible := make(map[uint64]bool)
	for _, n := range ctl.system.State.Nodes {
		isEligible[n.Id] = IsLeaderEligible(n) && !ctl.system.requests.Links.LacksLinks(n.Id)
	}
	return isEligible
}

// transferLeaders begins transfers, and returns those that it has begun.
func (w *worker) transferLeaders(transfers []leaderTransfer) (begun []leaderTransfer) {
	var queries []groupQuery
	for _, t := range transfers {
		// The transfer of the system group ends this controller, and with it the other transfers.
		if t.group != routing.SystemGroup || len(transfers) == 1 {
			begun = append(begun, t)
			queries = append(queries, groupQuery{t.group, &shardpb.TransferLeaderQuery{Node: t.to}})
		}
	}
	if len(queries) > 0 {
		// The next inspection shows which transfers have happened.
		w.queryGroups(queries, func([]*shardpb.SystemApplied) { w.inspectAt = w.now + w.scaled(leaderPause) })
	}
	return begun
}

type leaderTransfer struct {
	group consensus.GroupID
	to    uint64
}

// planTransfers returns transfers, at most one for each group, that make the numbers of led groups more even. Each
// one narrows a difference of at least two, so a balanced cluster stays as it is. Earlier groups are preferred.
func planTransfers(groups []ledGroup, isAllowed func(leaderTransfer) bool) (transfers []leaderTransfer) {
	type candidate struct {
		leaderTransfer
		from uint64
	}
	var candidates []candidate
	led := make(map[uint64]int)
	for _, g := range groups {
		led[g.Leader]++
		for _, to := range g.Voters {
			t := leaderTransfer{consensus.GroupID(g.Group.Group), to}
			if to != g.Leader && slices.Contains(g.CaughtUp, to) && isAllowed(t) {
				candidates = append(candidates, candidate{t, g.Leader})
			}
		}
	}
	for len(transfers) < maxLeaderTransfers {
		best, most := candidate{}, 1
		for _, c := range candidates {
			if gain := led[c.from] - led[c.to]; gain > most {
				best, most = c, gain
			}
		}
		if best == (candidate{}) {
			break
		}
		led[best.from]--
		led[best.to]++
		transfers = append(transfers, best.leaderTransfer)
		candidates = slices.DeleteFunc(candidates, func(c candidate) bool { return c.group == best.group })
	}
	return transfers
}
