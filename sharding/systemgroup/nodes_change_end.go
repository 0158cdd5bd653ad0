package systemgroup

import (
	"fmt"
	"math"
	"slices"

	"lockd/consensus"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// This file ends a change of the nodes when all its replicas are in their places.

// concludeNodeChange ends a change unless the cluster is in doubt about a node.
func (w *worker) concludeNodeChange(c *shardpb.Change) {
	if isPendingJoin(c) && !c.Cancelled {
		if n := w.findMemberInDoubt(c); n != nil {
			w.reportWaiting(c, fmt.Sprintf("waits until %s responds or counts as down", n.Name))
			w.retryLater()
			return
		}
	}
	if w.liveness.isDecided(w.now) {
		w.finishNodeChange(c)
	}
}

// findMemberInDoubt returns a member that may have stopped and does not count as down yet, or nil.
//
// A join that is done makes the new node ready, upon which a script stops the next old machine. If the previous one still
// had its votes then, groups would lose their majority. It takes the controller a while to notice a silence, so a
// member counts as alive only if it has acknowledged the entry of the join, and nothing speaks against it since.
func (ctl *clusterController) findMemberInDoubt(join *shardpb.Change) *shardpb.Node {
	requests, states, members := ctl.system.requests, ctl.changeHostState(), ctl.systemProgress()
	return find(ctl.system.State.Nodes, func(n *shardpb.Node) bool {
		if state := states(n.Id); state != ring.HostUp {
			return state == ring.HostDown
		}
		i := slices.IndexFunc(members, func(p consensus.PeerProgress) bool { return uint64(p.Node) == n.Id })
		if i < 0 || n.Id == join.Node {
			return false // this node, or the new one, which is ready only when it has caught up
		}
		return members[i].MatchIndex < join.Id || !members[i].RecentlyActive || requests.Links.HasLostLink(n.Id)
	})
}

// systemProgress returns the progress of the other members of the system group, or nil if the node is stopping.
func (ctl *clusterController) systemProgress() []consensus.PeerProgress {
	if g := ctl.system.requests.LocalReplica(routing.SystemGroup); g != nil {
		return g.Progress()
	}
	return nil
}

// reportWaiting stores what a running change waits for, unless the change says so already.
func (w *worker) reportWaiting(c *shardpb.Change, detail string) {
	if detail != c.Detail {
		w.proposeChangeState(&shardpb.SetChangeState{Change: c.Id, State: c.State, Detail: detail})
	}
}

// describeTolerance says how many more nodes may fail, from the voters that the groups have reported.
func (ctl *clusterController) describeTolerance() string {
	states, tolerated := ctl.changeHostState(), math.MaxInt
	for _, j := range ctl.replicaPlan.allJobs() {
		if j.members == nil {
			return fmt.Sprintf("group %d does not respond, and may have lost its majority", j.group)
		}
		up := count(j.members.Voters, func(n uint64) bool {
			return ctl.system.findNode(n) != nil && states(n) == ring.HostUp && !slices.Contains(j.members.Behind, n)
		})
		tolerated = min(tolerated, up-len(j.members.Voters)/2-1)
	}
	return ring.DescribeToleratedFailures(tolerated) + " now"
}

// describeDrain says what a drained node still has, or returns "". With three nodes, every drain keeps the replicas, so
// the text must not read like a failure.
func (ctl *clusterController) describeDrain(n *shardpb.Node) string {
	kept := ctl.system.countDataReplicas(n.Id)
	if kept == 0 {
		return ""
	}
	detail := fmt.Sprintf("it keeps its replicas in %d of the data groups, because no other node can take them", kept)
	if led := count(ctl.replicaPlan.jobs, func(j *replicaJob) bool { return j.members.GetLeader() == n.Id }); led > 0 {
		detail += fmt.Sprintf(", and it still leads %d of those groups", led)
	}
	return detail
}

// finishNodeChange ends a change when all replicas are in their places. For a removal it
// first retires the node.
func (w *worker) finishNodeChange(c *shardpb.Change) {
	switch n := w.system.findNode(c.Node); {
	case c.Kind == shardpb.ChangeKind_CHANGE_DRAIN_NODE && !c.Cancelled && n != nil:
		w.endChange(c, w.describeDrain(n))
	case isPendingJoin(c) && !c.Cancelled && n != nil && w.changeHostState()(n.Id) != ring.HostUp:
		// The plan has given it nothing. The change makes way for others, and queueRepair repeats it.
		detail := fmt.Sprintf("%s does not respond at %s, and gets its replicas and votes when it does", n.Name, n.PeerListen)
		w.proposeChangeState(&shardpb.SetChangeState{Change: c.Id, State: shardpb.ChangeState_CHANGE_FAILED, Detail: detail})
	case c.Kind != shardpb.ChangeKind_CHANGE_REMOVE_NODE || c.Cancelled:
		w.endChange(c, "")
	case n == nil:
		w.endChange(c, w.describeTolerance())
	case !n.Retired:
		w.retireDeadline = w.now + w.scaled(retireTimeout)
		if w.changeHostState()(n.Id) == ring.HostReplaceable {
			w.retireDeadline = w.now // it cannot learn anything, and groups may have one voter until its successor joins
		}
		w.proposeRetirement(n.Id, false)
	case slices.Contains(w.system.State.System.Replicas, n.Id):
		w.retryLater() // it leaves the system group at retireDeadline
	default:
		w.proposeRetirement(n.Id, true)
	}
}

func (w *worker) proposeRetirement(node uint64, gone bool) {
	retire := &shardpb.RetireNode{Node: node, Forget: gone}
	w.proposeCommand(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_RetireNode{RetireNode: retire}})
}
