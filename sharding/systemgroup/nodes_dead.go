package systemgroup

import (
	"fmt"
	"slices"
	"time"

	"lockd/sharding/ring"
	"lockd/sharding/shardpb"
)

// A node that has been silent for RemoveAfter leaves the cluster, but only if that costs nothing: a removal is for
// good, and a node that is merely cut off must find its place when it returns. This file decides that, and tells
// operators what will happen to each silent node.

// removeDeadNode queues the removal of one node, if any is due. hosted has the replicas of each node.
func (w *worker) removeDeadNode(hosted map[uint64]hostedReplicas) {
	n := find(w.system.State.Nodes, func(n *shardpb.Node) bool { return w.isRemovalDue(n, hosted[n.Id]) })
	if n == nil {
		return
	}
	silence := w.liveness.silence(w.now, n.Id).Round(time.Second)
	w.system.config.Logger.Warn().Str("member", n.Name).Stringer("silent_for", silence).
		Msg("removing a member that has been silent for --remove-after")
	w.proposeRepair(shardpb.ChangeKind_CHANGE_REMOVE_NODE, n.Name)
}

// isRemovalDue reports whether the controller should remove a node.
func (ctl *clusterController) isRemovalDue(n *shardpb.Node, replicas hostedReplicas) bool {
	after := ctl.system.config.RemoveAfter
	if after == 0 || ctl.liveness.hostState(ctl.now, after)(n.Id) != ring.HostReplaceable {
		return false
	}
	return replicas.present == 0 && ctl.system.pendingChange(n.Id) == nil && ctl.reasonToKeep(n) == ""
}

// reasonToKeep returns why a silent node without replicas of data groups stays a member, or "".
func (ctl *clusterController) reasonToKeep(n *shardpb.Node) string {
	s := ctl.system.State
	up := slices.DeleteFunc(dataHosts(s, ctl.changeHostState()), func(h ring.Host) bool {
		return h.State != ring.HostUp
	})
	needed := max(int(s.Replication), defaultReplicas)
	inZone := slices.DeleteFunc(slices.Clone(up), func(h ring.Host) bool { return h.Zone != n.Zone })
	// The machines of a zone that was away do not return at the same moment. The first must not get the others removed.
	isSteady := func(h ring.Host) bool {
		at, hasReturned := ctl.liveness.returnedAt[h.Node]
		return !hasReturned || ctl.now-at >= ctl.system.config.RemoveAfter
	}
	switch {
	case n.RemovalCancelled:
		return "its removal was cancelled"
	case len(up) < needed:
		return fmt.Sprintf("fewer than %d active nodes are up", needed)
	case n.Zone != "" && len(inZone) == 0:
		return "no other node of its zone is up"
	case n.Zone != "" && !slices.ContainsFunc(inZone, isSteady):
		return "its zone has been back for less than --remove-after"
	}
	return ""
}

// describeSilences lists the nodes that did not respond when the controller last looked.
func (ctl *clusterController) describeSilences(now time.Duration) (silences []*shardpb.Silence) {
	ctl.now = now
	s, state := ctl.system.State, ctl.liveness.hostState(now, time.Nanosecond)
	present := currentPlacement(s)
	hosted := countReplicas(present, ring.Place(present, dataHosts(s, state), int(s.Replication)))
	for _, n := range s.Nodes {
		if state(n.Id) != ring.HostReplaceable {
			continue
		}
		replicas := hosted[n.Id]
		isReplaceable := replicas.wanted < replicas.present || ctl.losesSystemVote(n, state)
		silences = append(silences, &shardpb.Silence{
			Node: n.Id, SilentMs: ctl.liveness.silence(now, n.Id).Milliseconds(),
			NextStep: ctl.describeNextStep(n, replicas.present > 0, isReplaceable),
		})
	}
	return silences
}

// describeNextStep says what will happen to a silent node. isReplaceable is set if another node can take one of its
// replicas or votes.
func (ctl *clusterController) describeNextStep(n *shardpb.Node, hasData, isReplaceable bool) string {
	config := &ctl.system.config
	willBeReplaced := isReplaceable && config.ReplaceAfter != 0 && !ctl.isRepairDeclined(n.Id)
	switch removal := pendingRemoval(ctl.system.State, n); {
	case removal != nil:
		return fmt.Sprintf("change c%d removes it", removal.Id)
	case isReplaceable && ctl.system.runningReplicaChange() != nil:
		return fmt.Sprintf("change c%d moves its replicas to other nodes", ctl.system.runningReplicaChange().Id)
	case willBeReplaced:
		return "its replicas move to other nodes " + ctl.describeDelay(n, config.ReplaceAfter)
	case hasData && !isReplaceable:
		return "it keeps its replicas, because no other node can take them: start it, or add a node"
	case hasData && config.ReplaceAfter == 0:
		return "it keeps its replicas, because --replace-after is 0"
	case hasData:
		return "it keeps its replicas, because its repair was cancelled"
	case config.RemoveAfter == 0:
		return "it has no data left, and stays a member until it returns or you remove it"
	}
	if reason := ctl.reasonToKeep(n); reason != "" {
		return "it has no data left, and stays a member because " + reason
	}
	return "it leaves the cluster " + ctl.describeDelay(n, config.RemoveAfter)
}

// describeDelay says when a node will have been silent for some time.
func (ctl *clusterController) describeDelay(n *shardpb.Node, silence time.Duration) string {
	if left := (silence - ctl.liveness.silence(ctl.now, n.Id)).Round(time.Second); left > 0 {
		return "in " + left.String()
	}
	return "as soon as no other change or returning node holds that up"
}
