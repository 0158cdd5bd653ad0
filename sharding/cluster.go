package sharding

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"sync"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/metrics"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// DescribeCluster implements the Service of the REST API.
func (n *Node) DescribeCluster(ctx context.Context) (api.Cluster, error) {
	t, err := n.awaitTopology(ctx)
	if err != nil {
		return api.Cluster{}, err
	}
	c := api.Cluster{ID: t.ClusterID, Version: n.cfg.Hello.Version, Node: n.cfg.Name, Format: t.ClusterFormat, Epoch: t.RingEpoch, Insecure: n.cfg.IsInsecure}
	up, stalled := n.connectedNodes(), n.stalledNodes()
	for _, m := range t.Nodes {
		id := consensus.NodeID(m.Id)
		c.Nodes = append(c.Nodes, api.Node{
			Name: m.Name, Listen: m.Listen, PeerListen: m.PeerListen, Up: id == n.core.Self || up[id], Role: n.systemGroupRole(id), State: nodeState(t, m), Version: m.Version,
			DiskStalled: stalled[id], Zone: m.Zone,
		})
	}
	var silences sync.WaitGroup // beside the queries to other groups, which may also last until their timeout
	silences.Go(func() { n.addSilences(ctx, t, c.Nodes) })
	for _, g := range n.sortedGroups() {
		st := g.Status()
		v := api.Group{
			ID: uint64(g.ID()), Leader: t.NodeName(n.knownLeader(st)), Term: st.Term, Applied: g.AppliedIndex(),
			Replicas: nodeNames(t, st.Voters), Learners: nodeNames(t, st.Learners), Weight: uint64(t.Group(g.ID()).GetWeight()),
		}
		if sh := n.core.FindShard(g.ID()); sh != nil {
			v.Namespaces = sh.Metrics.LatestStats.Load().Namespaces
		}
		c.Groups = append(c.Groups, v)
	}
	c.Groups = append(c.Groups, n.remoteGroupViews(ctx, t)...)
	silences.Wait()
	slices.SortFunc(c.Groups, func(a, b api.Group) int { return cmp.Compare(a.ID, b.ID) })
	c.Moves, c.Closures = moveViews(t.ActiveMoves), n.core.closures(t)
	c.TTLBoundMillis = longestPossibleTTL(t).Milliseconds()
	if monitor := n.core.activity.Load(); monitor != nil {
		monitor.describeCapacity(&c, t)
	}
	return c, nil
}

// addSilences adds what the leader of the system group knows about the nodes that are down. views has one item for
// each node of t. If that leader does not respond, the fields stay empty, which means unknown.
func (n *Node) addSilences(ctx context.Context, t *routing.Topology, views []api.Node) {
	isDown := func(v api.Node) bool { return !v.Up || v.DiskStalled }
	if !slices.ContainsFunc(views, isDown) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, n.core.ScaleTimeout(remoteViewTimeout))
	defer cancel()
	query := &shardpb.ChangesQuery{WithSilences: true}
	known, err := queryGroup[*shardpb.Changes](ctx, n.Router, routing.SystemGroup, query)
	if err != nil {
		n.cfg.Logger.Debug().Err(err).Msg("cannot query the system group for silent nodes")
		return
	}
	for _, s := range known.Silences {
		i := slices.IndexFunc(t.Nodes, func(m *shardpb.Node) bool { return m.Id == s.Node })
		if i >= 0 && isDown(views[i]) { // the leader notices a return up to a second later
			since := n.core.WallClock().Add(-time.Duration(s.SilentMs) * time.Millisecond)
			views[i].SilentSince, views[i].NextStep = api.Time{Time: since}, s.NextStep
		}
	}
}

// stalledNodes returns the nodes that report a stalled disk, including this one.
func (n *Node) stalledNodes() map[consensus.NodeID]bool {
	stalled := map[consensus.NodeID]bool{n.core.Self: n.raftNode.IsDiskStalled()}
	for _, p := range n.raftNode.Transport().PeerStatuses() {
		stalled[consensus.NodeID(p.Node)] = p.IsDiskStalled
	}
	return stalled
}

// remoteViewTimeout is how long DescribeCluster waits for the leaders on other nodes.
const remoteViewTimeout = time.Second

// remoteGroupViews describes the groups of which this node has no replica. If a leader
// does not answer, its group is described as this node knows it.
func (n *Node) remoteGroupViews(ctx context.Context, t *routing.Topology) []api.Group {
	ctx, cancel := context.WithTimeout(ctx, n.core.ScaleTimeout(remoteViewTimeout))
	defer cancel()
	groups := slices.DeleteFunc(slices.Clone(t.DataGroups), func(g *shardpb.Group) bool { return n.raftNode.Group(consensus.GroupID(g.Group)) != nil })
	views := make([]api.Group, len(groups))
	var asked sync.WaitGroup
	for i, g := range groups {
		asked.Go(func() { views[i] = n.remoteGroupView(ctx, t, g) })
	}
	asked.Wait()
	return views
}

func (n *Node) remoteGroupView(ctx context.Context, t *routing.Topology, g *shardpb.Group) api.Group {
	id := consensus.GroupID(g.Group)
	v := api.Group{ID: g.Group, Weight: uint64(g.Weight), Replicas: nodeNames(t, routing.NodeIDs(g.Replicas))}
	if m, err := queryGroup[*shardpb.Members](ctx, n.Router, id, &shardpb.MembersQuery{}); err == nil {
		v.Leader, v.Applied, v.Namespaces = t.NodeName(consensus.NodeID(m.Leader)), m.Applied, int(m.Namespaces)
		v.Replicas, v.Learners = nodeNames(t, routing.NodeIDs(m.Voters)), nodeNames(t, routing.NodeIDs(m.Learners))
	}
	if g := n.core.FindGroup(id); g != nil && g.Status().Term > routing.GuessTerm {
		v.Term = g.Status().Term
	}
	return v
}

func nodeNames(t *routing.Topology, ids []consensus.NodeID) (names []string) {
	for _, id := range ids {
		names = append(names, t.NodeName(id))
	}
	return names
}

// systemGroupRole returns "voter" or "learner", the role of a node in the system group.
func (n *Node) systemGroupRole(id consensus.NodeID) string {
	if slices.Contains(n.raftNode.Group(routing.SystemGroup).Status().Voters, id) {
		return "voter"
	}
	return "learner"
}

// nodeState returns the state of a node for the REST API.
func nodeState(t *routing.Topology, n *shardpb.Node) api.NodeState {
	switch {
	case n.Leaving:
		return api.NodeLeaving
	case n.Draining:
		return api.NodeDraining
	case !slices.Contains(t.SystemGroup.GetReplicas(), n.Id) || pendingJoin(t, n) != nil:
		return api.NodeJoining
	}
	return api.NodeActive
}

// ClusterID returns the id of the cluster, or "" until the node knows it. The id is random, and a
// restored cluster has a new one.
func (n *Node) ClusterID() string {
	if t := n.core.AdoptedTopology.Current(); t != nil {
		return t.ClusterID
	}
	return ""
}

// RingEpoch returns the epoch of the ring by which this node routes, or 0 before it has a
// ring.
func (n *Node) RingEpoch() uint64 {
	if t := n.core.AdoptedTopology.Current(); t != nil {
		return t.RingEpoch
	}
	return 0
}

// GroupCount returns the number of groups of the cluster, the system group included, or 0 before the
// node knows them.
func (n *Node) GroupCount() int {
	if t := n.core.AdoptedTopology.Current(); t != nil {
		return len(t.DataGroups) + 1
	}
	return 0
}

// GroupSamples returns the metrics of this node's replicas.
func (n *Node) GroupSamples() []metrics.GroupSample {
	var samples []metrics.GroupSample
	for _, g := range n.sortedGroups() {
		st := g.Status()
		s := metrics.GroupSample{
			Group: uint64(g.ID()), HasLeader: n.knownLeader(st) != 0, IsLeading: st.IsLeading,
			Term: st.Term, AppliedIndex: g.AppliedIndex(), CommitIndex: g.CommitIndex(),
			LogBytes: g.Metrics().LogBytes.Load(), SnapshotBytes: g.Metrics().SnapshotBytes.Load(),
			Proposals: g.Metrics().Proposals.Load(), RefusedMessages: g.RefusedMessages(),
		}
		if sh := n.core.FindShard(g.ID()); sh != nil {
			s.State = sh.Metrics.SampleState(n.core.Now(), n.core.WallClock())
		}
		samples = append(samples, s)
	}
	return samples
}

// PeerSamples returns the metrics of the links to other nodes.
func (n *Node) PeerSamples() []metrics.PeerSample {
	t := n.core.AdoptedTopology.Current()
	var samples []metrics.PeerSample
	for _, p := range n.raftNode.Transport().PeerStatuses() {
		s := metrics.PeerSample{
			Node: strconv.FormatUint(p.Node, 10), Connected: p.Connected, SentMessages: p.SentMessages, DroppedMessages: p.DroppedMessages,
		}
		if t != nil {
			s.Node = cmp.Or(t.NodeName(consensus.NodeID(p.Node)), s.Node)
		}
		samples = append(samples, s)
	}
	return samples
}

func (n *Node) sortedGroups() []*consensus.Group {
	return slices.SortedFunc(slices.Values(n.raftNode.Groups()), func(a, b *consensus.Group) int { return cmp.Compare(a.ID(), b.ID()) })
}
