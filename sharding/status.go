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
	"lockd/consensus/transport"
	"lockd/internal/clocks"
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
	n.awaitLinkReports(ctx)
	c := api.Cluster{ID: t.ClusterID, Version: n.cfg.Hello.Version, Node: n.cfg.Name, Format: t.ClusterFormat, Epoch: t.RingEpoch, Insecure: n.cfg.IsInsecure}
	c.Nodes = n.nodeViews(t)
	var silences sync.WaitGroup // beside the queries to other groups, which may also last until their timeout
	silences.Go(func() { n.addSilences(ctx, t, c.Nodes) })
	c.Groups = n.groupViews(ctx, t)
	silences.Wait()
	noteLostMajorities(&c)
	c.Tolerance = new(c.ToleratedFailures())
	c.Moves, c.Closures = moveViews(t.ActiveMoves), n.core.closures(t)
	if n.cfg.Permission != nil {
		if p := n.cfg.Permission(); p.Check(time.Now()) == nil {
			c.CreateUntil = api.Time{Time: p.Until}
		}
	}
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
	known, err := n.queryGroup[*shardpb.Changes](ctx, routing.SystemGroup, query)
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

// diskReports returns, by node, whether its disk has stalled or its data are lost. It includes this node.
func (n *Node) diskReports() map[uint64]transport.PeerStatus {
	reports := map[uint64]transport.PeerStatus{
		uint64(n.core.Self): {IsDiskStalled: n.raftNode.IsDiskStalled(), HasLostData: n.raftNode.HasLostData()},
	}
	for _, p := range n.raftNode.Transport().PeerStatuses() {
		reports[p.Node] = p
	}
	return reports
}

// nodeViews describes the nodes of t, in their order, from what this node knows without a query.
func (n *Node) nodeViews(t *routing.Topology) (views []api.Node) {
	up, disks, offsets := n.connectedNodes(), n.diskReports(), n.clockOffsets(t)
	lackingLinks := n.nodesLackingLinks()
	for _, m := range t.Nodes {
		id := consensus.NodeID(m.Id)
		v := api.Node{
			Name: m.Name, Listen: m.Listen, PeerListen: m.PeerListen, Version: m.Version, Zone: m.Zone,
			Up: up[id], Role: n.systemGroupRole(id), State: nodeState(t, m),
			DiskStalled: disks[m.Id].IsDiskStalled, DataLost: disks[m.Id].HasLostData,
			LinkBroken: slices.Contains(lackingLinks, m.Id),
		}
		if clocks.IsWrong(offsets[m.Id]) {
			v.ClockOffsetMillis = offsets[m.Id].Milliseconds()
		}
		views = append(views, v)
	}
	return views
}

// remoteViewTimeout is how long DescribeCluster waits for the leaders.
const remoteViewTimeout = time.Second

// groupViews describes all groups, in the order of their ids. If a leader does not respond, its group is described as
// this node knows it.
func (n *Node) groupViews(ctx context.Context, t *routing.Topology) []api.Group {
	ctx, cancel := context.WithTimeout(ctx, n.core.ScaleTimeout(remoteViewTimeout))
	defer cancel()
	ids := []consensus.GroupID{routing.SystemGroup}
	for _, g := range t.DataGroups {
		ids = append(ids, consensus.GroupID(g.Group))
	}
	slices.Sort(ids)
	views := make([]api.Group, len(ids))
	var queries sync.WaitGroup
	for i, id := range ids {
		queries.Go(func() { views[i] = n.groupView(ctx, t, id) })
	}
	queries.Wait()
	return views
}

func (n *Node) groupView(ctx context.Context, t *routing.Topology, id consensus.GroupID) api.Group {
	m := n.queryPace(ctx, id)
	v := api.Group{
		ID: uint64(id), Weight: uint64(t.Group(id).GetWeight()),
		Replicas: nodeNames(t, routing.NodeIDs(t.Group(id).GetReplicas())),
		Leader:   t.NodeName(consensus.NodeID(m.GetLeader())), Applied: m.GetApplied(),
		Namespaces: int(m.GetNamespaces()),
		Behind:     nodeNames(t, routing.NodeIDs(m.GetBehind())), ProgressUnknown: m == nil || m.IsPacePending,
	}
	if g := n.raftNode.Group(id); g != nil {
		st := g.Status()
		v.Leader, v.Term, v.Applied = t.NodeName(n.knownLeader(st)), st.Term, g.AppliedIndex()
		v.Replicas, v.Learners = nodeNames(t, st.Voters), nodeNames(t, st.Learners)
		if sh := n.core.FindShard(id); sh != nil {
			v.Namespaces = sh.Metrics.LatestStats.Load().Namespaces
		}
	} else if g := n.core.FindGroup(id); g != nil && g.Status().Term > routing.GuessTerm {
		v.Term = g.Status().Term
	}
	if m != nil { // a replica that is behind may not know the current members
		v.Replicas, v.Learners = nodeNames(t, routing.NodeIDs(m.Voters)), nodeNames(t, routing.NodeIDs(m.Learners))
	}
	return v
}

// queryPace returns the members of a group as its leader knows them, or nil if that does not respond. It waits for a
// new leader to learn which voters keep up, or every transfer would make the tolerance flicker.
func (n *Node) queryPace(ctx context.Context, id consensus.GroupID) (last *shardpb.Members) {
	for {
		m, err := n.queryGroup[*shardpb.Members](ctx, id, &shardpb.MembersQuery{})
		if err != nil {
			return last
		}
		if last = m; !m.IsPacePending || !pause(ctx, nil, n.cfg.Heartbeat) {
			return m
		}
	}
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
	case !slices.Contains(t.SystemGroup.GetReplicas(), n.Id) || t.IsJoining(consensus.NodeID(n.Id)):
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

// HasLostData reports whether files of this node's data directory were deleted or replaced while it ran.
func (n *Node) HasLostData() bool { return n.raftNode.HasLostData() }
