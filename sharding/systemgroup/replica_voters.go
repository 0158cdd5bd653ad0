package systemgroup

import (
	"cmp"
	"slices"

	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// This file decides who votes in a group. The placement knows only where the replicas should be.

// The fitness of a node to lead a group, the best first.
const (
	canLead = iota
	mayNotLead
	lagsBehind
)

// chooseVoters returns the nodes that should vote. ring.ChooseVoters keeps the first of the voters that are drained,
// dead or about to be removed. So those that can lead the group must come first.
func (j *replicaJob) chooseVoters(m *shardpb.Members) []uint64 {
	fitness := func(h ring.Host) int {
		keepsReplicas := h.State == ring.HostUp || h.State == ring.HostDown
		switch {
		case keepsReplicas:
			return canLead
		case !slices.Contains(m.CaughtUp, h.Node):
			return lagsBehind
		case !IsLeaderEligible(j.system.findNode(h.Node)):
			return mayNotLead
		}
		return canLead
	}
	hosts := slices.Clone(j.want)
	slices.SortStableFunc(hosts, func(a, b ring.Host) int { return cmp.Compare(fitness(a), fitness(b)) })
	return j.votersAmong(hosts, j.group, m.Voters)
}

// giveUpDeadLearners stops wanting one dead learner of a data group for each member that keeps its vote against the
// plan. With both, the group would have a replica too many, and the controller would repeat the repair without end.
func (j *replicaJob) giveUpDeadLearners(m *shardpb.Members, voters []uint64) {
	kept := count(voters, func(n uint64) bool { return !j.isWanted(n) && j.system.findNode(n) != nil })
	isDeadLearner := func(h ring.Host) bool {
		return h.State == ring.HostReplaceable && !slices.Contains(m.Voters, h.Node)
	}
	for !j.isSystemGroup() && len(j.want)+kept > int(j.system.State.Replication) {
		i := slices.IndexFunc(j.want, isDeadLearner)
		if i < 0 {
			return
		}
		j.want = slices.Delete(j.want, i, i+1)
	}
}

// votersAmong returns the nodes that should vote in a group that has some voters now, and should be on hosts.
//
// A voter outside hosts stays while the host that is to replace it cannot vote, because it is down or has not been
// placed yet. The number of voters is odd, so a group of three would otherwise keep every grant on one disk.
func (ctl *clusterController) votersAmong(hosts []ring.Host, group uint64, voters []uint64) []uint64 {
	replication, most := int(ctl.system.State.Replication), len(voters)
	choose := func(among []ring.Host) []uint64 { return ring.ChooseSystemVoters(voters, among, replication) }
	if group != uint64(routing.SystemGroup) {
		choose = func(among []ring.Host) []uint64 { return ring.ChooseVoters(voters, among) }
		most = min(most, ring.VoterCount(replication))
	}
	chosen := choose(hosts)
	if len(chosen) >= most {
		return chosen
	}
	more := choose(slices.Concat(hosts, ctl.departingVoters(hosts, voters)))
	if len(more) > len(chosen) && len(more) <= most {
		return more
	}
	return chosen
}

// departingVoters returns the voters outside hosts, except those whose name is being removed from the cluster.
func (ctl *clusterController) departingVoters(hosts []ring.Host, voters []uint64) (departing []ring.Host) {
	for _, id := range voters {
		heir := ctl.system.heirOf(id)
		isHost := slices.ContainsFunc(hosts, func(h ring.Host) bool { return h.Node == id })
		if isHost || heir == nil || heir.Leaving || pendingRemoval(ctl.system.State, heir) != nil {
			continue
		}
		h := ring.Host{Node: id, State: ring.HostReplaceable, Zone: heir.Zone}
		if heir.Id == id && ctl.liveness.isUp(id) {
			h.State = ring.HostDraining
		}
		departing = append(departing, h)
	}
	return departing
}
