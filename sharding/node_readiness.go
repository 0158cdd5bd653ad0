package sharding

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"lockd/api"
	"lockd/consensus"
	"lockd/consensus/links"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/sharding/systemgroup"
)

// catchUpGoals are the applied indexes that the leaders of this node's groups had when the
// node started. A replica that was down cannot know by itself that it lacks entries: raft
// tells it only commit indexes that its log already contains. Without the goals, a rolling
// restart would continue too early and stop a majority.
type catchUpGoals struct {
	appliedGoals sync.Map    // by consensus.GroupID
	allAnswered  atomic.Bool // groups added later have no goal
}

// collectGoals asks the leaders until all of them have answered.
func (n *Node) collectGoals(ctx context.Context) {
	for t := range topologies(ctx, n.core.AdoptedTopology, routing.RetryPause) {
		if n.askForGoals(ctx, n.hostedGroups(t)) {
			n.catchUpGoals.allAnswered.Store(true)
			return
		}
	}
}

// askForGoals asks the leaders of all groups at the same time, and returns true if it knows the goals of all.
func (n *Node) askForGoals(ctx context.Context, groups []consensus.GroupID) bool {
	var queries errgroup.Group
	for _, id := range groups {
		if _, known := n.catchUpGoals.appliedGoals.Load(id); known {
			continue
		}
		queries.Go(func() error {
			m, err := n.queryGroup[*shardpb.Members](ctx, id, &shardpb.MembersQuery{})
			if err == nil {
				n.catchUpGoals.appliedGoals.Store(id, m.Applied)
			}
			return err
		})
	}
	return queries.Wait() == nil // a query also fails if its group was removed: then the topology will change
}

// hostedGroups returns the groups of which this node should have a replica, the system group first.
func (n *Node) hostedGroups(t *routing.Topology) []consensus.GroupID {
	ids := []consensus.GroupID{routing.SystemGroup}
	for _, g := range t.DataGroups {
		if _, here := systemgroup.InitialVoters(g, uint64(n.core.Self)); here {
			ids = append(ids, consensus.GroupID(g.Group))
		}
	}
	return ids
}

// DiskStallTime returns for how long the oldest unfinished disk operation has been running.
func (n *Node) DiskStallTime() time.Duration { return n.raftNode.DiskStallTime() }

// NotReadyGroups implements the Service of the REST API.
func (n *Node) NotReadyGroups() []api.GroupNotReady {
	var not []api.GroupNotReady
	add := func(id consensus.GroupID, reason string) {
		not = append(not, api.GroupNotReady{Group: uint64(id), Reason: reason})
	}
	if err := n.raftNode.DataLoss(); err != nil {
		add(routing.SystemGroup, err.Error())
	}
	t := n.core.AdoptedTopology.Current()
	if t == nil {
		add(routing.SystemGroup, n.noClusterError().Reason)
	} else if reason := n.founder.Refusal(); reason != "" {
		add(routing.SystemGroup, reason)
	} else if n.awaitsCertificate(t) {
		add(routing.SystemGroup, errNoServedCertificate.Error())
	} else if t.IsJoining(n.core.Self) {
		add(routing.SystemGroup, describeJoin(t, t.Node(n.core.Self)))
	}
	isDiskStalled := n.raftNode.IsDiskStalled()
	view := n.raftNode.Transport().Links()
	for _, g := range n.sortedGroups() {
		stored, known := n.catchUpGoals.appliedGoals.Load(g.ID())
		goal, _ := stored.(uint64)
		switch {
		case isDiskStalled:
			add(g.ID(), "the disk of this node has stalled")
		case t != nil && g.ID() != routing.SystemGroup && !routing.IsMember(n.core.Self, g.Status()):
			// Other nodes serve the group.
		case n.knownLeader(g.Status()) == 0:
			add(g.ID(), cmp.Or(n.leaderlessAdvice(g), "no leader is known"))
		case !n.core.reachesLeader(g.Status(), view):
			add(g.ID(), "this node and the leader are not connected in both directions")
		case !known && !n.catchUpGoals.allAnswered.Load() || g.AppliedIndex() < goal:
			add(g.ID(), "not caught up")
		case t != nil && isVoteMissing(t, g.Status(), n.core.Self, view):
			add(g.ID(), "the group has only one voter, and this node is about to get a vote")
		}
	}
	if t != nil {
		for _, id := range n.hostedGroups(t) {
			if n.raftNode.Group(id) == nil {
				add(id, "not started")
			}
		}
	}
	return not
}

// isVoteMissing reports whether a group has one voter although three of its members are up, and self is not that one.
//
// A group of three that loses a member while another is down keeps one voter, and the join of the successor ends
// without a vote. When the third returns, a repair follows within seconds. If all were ready before that, a script could
// take the only voter away. During other changes the new node is unready, or an operator is at work.
func isVoteMissing(t *routing.Topology, st consensus.ReplicaStatus, self consensus.NodeID, view links.View) bool {
	isOtherChange := func(c *shardpb.Change) bool { return c.Kind != shardpb.ChangeKind_CHANGE_REPAIR }
	if len(st.Voters) != 1 || !slices.Contains(st.Learners, self) || slices.ContainsFunc(t.PendingChanges, isOtherChange) {
		return false
	}
	able := slices.DeleteFunc(slices.Concat(st.Voters, st.Learners), func(id consensus.NodeID) bool {
		_, isLinked := view[uint64(id)]
		return !isLinked && id != self || !systemgroup.IsLeaderEligible(t.Node(id))
	})
	return slices.Contains(able, self) && ring.VoterCount(len(able)) > 1
}

// IsJoining reports whether this node has joined a cluster, and does not know that it has got its replicas and votes.
// A member that restarts learns that from its own log, without any peer.
func (n *Node) IsJoining() bool {
	t := n.core.AdoptedTopology.Current()
	return n.hasJoined && (t == nil || t.IsJoining(n.core.Self))
}

// describeJoin says what a node that is joining waits for.
func describeJoin(t *routing.Topology, node *shardpb.Node) string {
	join := t.PendingChange(shardpb.ChangeKind_CHANGE_ADD_NODE, node.Id)
	if join == nil {
		return fmt.Sprintf("this node is joining, and waits until the other nodes reach it at %s; "+
			"if its join was cancelled, it continues after the next change of the nodes", node.PeerListen)
	}
	text := fmt.Sprintf("this node is joining, by change %s", formatChangeID(join.Id))
	current := join
	if join.State == shardpb.ChangeState_CHANGE_QUEUED {
		current = t.PendingChanges[0]
	}
	view := changeView(current)
	if current != join {
		text += fmt.Sprintf(", which waits for change %s (%s)", view.ID, view.Title())
	}
	if p := view.Progress; p.Total > 0 {
		text += fmt.Sprintf(": %d of %d %s", p.Done, p.Total, p.Unit)
	}
	if view.Detail != "" {
		text += "; " + view.Detail
	}
	return text
}

const (
	// leaderlessPatience is for how long a group may be without a leader before this node says
	// what to do. Elections and restarts take less.
	leaderlessPatience = time.Minute
	// leaderlessReminder is the time after which the log repeats the advice.
	leaderlessReminder = time.Hour
	leaderlessPoll     = 5 * time.Second
)

// leaderlessAdvice returns what an operator can do for a group of which this node has known no
// leader for a long time, or "".
func (n *Node) leaderlessAdvice(g *consensus.Group) string {
	st, since := g.Status(), min(g.SinceLastContact(), g.Uptime())
	if n.knownLeader(st) != 0 || since < leaderlessPatience || !routing.IsMember(n.core.Self, st) {
		return ""
	}
	if reason, _ := n.describeWait(); reason != "" {
		return "" // there is nothing to restore from, and reportWait says why
	}
	up, t := n.connectedNodes(), n.core.Topology()
	var missing []string
	reached := 0
	for _, id := range st.Voters {
		if up[id] {
			reached++
		} else if t == nil || !t.IsRemoved(id) { // nobody can start a displaced voter, or name it in a command
			missing = append(missing, n.memberName(id))
		}
	}
	system := n.raftNode.Group(routing.SystemGroup)
	hasSystemLeader := system != nil && n.knownLeader(system.Status()) != 0
	return describeLostMajority(g.ID(), missing, reached > len(st.Voters)/2, hasSystemLeader)
}

// memberName returns the name of a node, also before this process has a topology.
func (n *Node) memberName(id consensus.NodeID) string {
	if t := n.core.Topology(); t != nil && t.NodeName(id) != "" {
		return t.NodeName(id)
	}
	for _, m := range n.core.system.InitialMembers {
		if m.ID == id {
			return m.Name
		}
	}
	return ""
}

// describeLostMajority names the missing voters. It names a command that loses data only if they
// are so many that the group cannot elect a leader without them.
func describeLostMajority(group consensus.GroupID, missing []string, hasMajority, hasSystemLeader bool) string {
	if len(missing) == 0 {
		return "no leader is known, although all voters are connected"
	}
	text := "no leader is known, and this node cannot reach " + strings.Join(missing, ", ")
	switch {
	case hasMajority:
		return text
	case group != routing.SystemGroup && hasSystemLeader:
		return fmt.Sprintf("%s: start them; only if they are lost for good, see lockd cluster groups reset %d --lost %s", text, group, strings.Join(missing, ","))
	}
	// A node that was removed together with all its peers hears that from nobody.
	return text + ": start them, unless other nodes have replaced them and this one; only if they are lost for good, " +
		"and no node of the cluster serves, see lockd restore --from-data-dir"
}

// noteLostMajorities corrects the next step of the silent nodes without which a group cannot elect a leader. The
// controller does not know the voters, and expects a repair that needs the group.
func noteLostMajorities(c *api.Cluster) {
	isUp := make(map[string]bool)
	for _, node := range c.Nodes {
		isUp[node.Name] = node.Up
	}
	for _, g := range slices.Backward(c.Groups) {
		down := slices.DeleteFunc(slices.Clone(g.Replicas), func(name string) bool { return isUp[name] })
		if g.Leader != "" || len(g.Replicas)-len(down) > len(g.Replicas)/2 {
			continue
		}
		down = slices.DeleteFunc(down, func(name string) bool {
			_, isMember := isUp[name]
			return !isMember // a displaced voter cannot return
		})
		for i := range c.Nodes {
			if node := &c.Nodes[i]; node.NextStep != "" && slices.Contains(down, node.Name) {
				node.NextStep = fmt.Sprintf("group %d has no majority without %s, and cannot be repaired until enough "+
					"of them return with their data", g.ID, strings.Join(down, ", "))
			}
		}
	}
}

// adviseLeaderless writes the advice for groups without a leader to the log, once and then seldom.
func (n *Node) adviseLeaderless(ctx context.Context) {
	lastAdvice := make(map[consensus.GroupID]time.Duration)
	for range n.Ticks().Every(ctx.Done(), leaderlessPoll) {
		for _, g := range n.sortedGroups() {
			advice := n.leaderlessAdvice(g)
			at, wasGiven := lastAdvice[g.ID()]
			switch {
			case advice == "":
				delete(lastAdvice, g.ID())
			case !wasGiven || n.core.Now() >= at+leaderlessReminder:
				lastAdvice[g.ID()] = n.core.Now()
				n.cfg.Logger.Error().Uint64("group", uint64(g.ID())).Msg(advice)
			}
		}
	}
}
