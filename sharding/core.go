package sharding

import (
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/consensus/storage"
	"lockd/lease"
	"lockd/sharding/datagroup"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/sharding/systemgroup"
)

// CoreConfig configures a Core.
type CoreConfig struct {
	Requests    routing.Config
	DataGroups  datagroup.Config
	SystemGroup systemgroup.Config
	// AdoptedIndex is the log index of the last topology that an earlier process has
	// adopted, or 0.
	AdoptedIndex uint64
}

// Core makes all decisions of a node about requests and the cluster. It has no goroutine, connection or clock: a Node
// runs it, and so does the simulator, which therefore tests the same decisions. It has three jobs:
//
//   - For this node's clients, it makes the requests that find the leaders of the groups (routing.Requests).
//   - For other nodes, it passes their requests to the replicas here (ServeRequest).
//   - It starts and stops these replicas as the topology demands (AdoptTopology).
//
// A topology arrives in two steps. It is learned when this node applies it from the system group's log, and adopted
// once the replicas that it places here are running. Requests are routed only by an adopted topology.
//
// Its methods may be called from any goroutine, except AdoptTopology. The state machines belong to the goroutines of
// their groups.
type Core struct {
	*routing.Requests
	adoption    adoption
	dataGroups  datagroup.Config
	system      systemgroup.Config
	renewalPace renewalPace
	shards      atomic.Pointer[map[consensus.GroupID]*datagroup.Shard] // the map is replaced, never changed
	deadlocks   atomic.Pointer[[]*shardpb.Deadlock]                    // nil unless this node leads the system group
	tokenUses   tokenUseTable
	declared    declaredAccess
	activity    atomic.Pointer[ActivityMonitor] // nil if the process has none
}

// adoption is the part of a Core that belongs to the caller of AdoptTopology.
type adoption struct {
	// learnedTopology is the newest in the system group's log. Requests.Topology follows when it is adopted.
	learnedTopology *routing.TopologyCache
	index           uint64                                    // CoreConfig.AdoptedIndex, or a newer one
	replicaIDs      map[consensus.GroupID]consensus.ReplicaID // of the running replicas of data groups
	knownMembers    []routing.Member                          // last members passed to ReplicaHost.SetMembers
	removedCount    int                                       // removed nodes passed to it
}

// NewCore returns the Core of a process that has just started.
func NewCore(c CoreConfig) *Core {
	core := &Core{
		Requests:   routing.NewRequests(c.Requests),
		dataGroups: c.DataGroups,
		system:     c.SystemGroup,
		adoption: adoption{
			learnedTopology: routing.NewTopologyCache(),
			index:           c.AdoptedIndex,
			replicaIDs:      make(map[consensus.GroupID]consensus.ReplicaID),
			knownMembers:    c.SystemGroup.InitialMembers,
		},
	}
	core.Dispatch, core.WithPlace = core.Run, core.withPlace
	core.shards.Store(&map[consensus.GroupID]*datagroup.Shard{})
	return core
}

// withPlace lets an acquire return to the place in the queue that its last wait has left (R43). It is for commands
// that are proposed on this node. Shard.ServeCommand does the same for those of other nodes.
func (c *Core) withPlace(group consensus.GroupID, command []byte) []byte {
	if sh := c.FindShard(group); sh != nil {
		return sh.WithPlace(command)
	}
	return command
}

// NewSystemMachine makes the state machine of the system group.
func (c *Core) NewSystemMachine() consensus.StateMachine {
	return systemgroup.New(c.Requests, c.system, c.adoption.learnedTopology, &c.deadlocks)
}

// FirstSystemVoters returns the first voters of the system group of a new cluster. Its other first
// nodes join when these have created it.
func (c *Core) FirstSystemVoters() []consensus.NodeID { return c.system.FirstVoters() }

// LearnedTopology returns the topology that AdoptTopology is to adopt: the newest in this
// node's copy of the system group's log, nil before the cluster is created.
func (c *Core) LearnedTopology() *routing.Topology { return c.adoption.learnedTopology.Current() }

// ReplicaHost starts and removes a node's replicas for AdoptTopology.
type ReplicaHost struct {
	// SetMembers replaces the nodes of the cluster, unless members is nil. removed has
	// the names of all removed nodes.
	SetMembers func(members []routing.Member, removed map[consensus.NodeID]string) error
	// OnRetired is called when this node is being removed from the cluster: its process must
	// hand over and exit. It may be called several times.
	OnRetired func()
	// StartReplica and StopReplica work as the methods of consensus.Node.
	StartReplica func(consensus.GroupID, consensus.ReplicaID, []consensus.NodeID, consensus.StateMachine) error
	StopReplica  func(consensus.GroupID) error
	// Store has the data of the replicas, and CoreConfig.AdoptedIndex for the next process.
	Store storage.Store
}

// AdoptTopology makes the node follow a topology: it stops replicas that are gone, starts missing
// ones, routes by the topology from then on, and deletes unused data. Only one goroutine may call it.
//
// A node that starts reads the system group's log again from its last snapshot, and sees
// earlier topologies on the way. They are ignored: a group that has been removed since
// would begin anew, and grant locks that are held, and a deleted replica would run again (R21).
func (c *Core) AdoptTopology(t *routing.Topology, host ReplicaHost) error {
	me := t.Node(c.Self)
	if t.IsRemoved(c.Self) {
		host.OnRetired() // it has returned just as another node took its name (R46)
	}
	if t.SystemLogIndex < c.adoption.index || me == nil {
		return nil // the node replays its log, or was not a member yet
	}
	// The index is stored first, so that no crash leads back to a topology before one that had an effect.
	if t.SystemLogIndex > c.adoption.index {
		if err := persistAdoptedIndex(host.Store, t.SystemLogIndex); err != nil {
			return err
		}
		c.adoption.index = t.SystemLogIndex
	}
	if err := c.updateMembers(t, host); err != nil {
		return err
	}
	if me.Retired {
		host.OnRetired()
	}
	if err := c.stopRemovedReplicas(t, host); err != nil {
		return err
	}
	if err := c.startMissingReplicas(t, host); err != nil {
		return err
	}
	c.AdoptedTopology.Publish(t)
	return c.deleteRemovedReplicas(t, host.Store)
}

// updateMembers passes the current and the removed nodes to the host, if either have changed.
func (c *Core) updateMembers(t *routing.Topology, host ReplicaHost) error {
	// Unchanged members are not set again: at its start, this node may have been given newer addresses than the log
	// has, and would lose them.
	members := membersOf(t.Nodes)
	if slices.Equal(members, c.adoption.knownMembers) {
		members = nil
	}
	if members == nil && len(t.RemovedNodes) <= c.adoption.removedCount {
		return nil
	}
	removed := make(map[consensus.NodeID]string)
	for _, r := range t.RemovedNodes {
		removed[consensus.NodeID(r.Id)] = r.Name
	}
	if err := host.SetMembers(members, removed); err != nil {
		return err
	}
	c.adoption.knownMembers, c.adoption.removedCount = membersOf(t.Nodes), len(t.RemovedNodes)
	return nil
}

// startMissingReplicas starts the replicas of data groups that a topology places on this node.
func (c *Core) startMissingReplicas(t *routing.Topology, host ReplicaHost) error {
	for _, g := range t.DataGroups {
		id := consensus.GroupID(g.Group)
		shards := *c.shards.Load()
		voters, isHosted := systemgroup.InitialVoters(g, uint64(c.Self))
		// A leader would raise the format of its group, even in a minority of the cluster. The nodes of that group
		// could then not return to their earlier release.
		isTooOld := !t.AcceptsCommands()
		if shards[id] != nil || !isHosted || isTooOld {
			continue
		}
		sh := datagroup.NewShard(id, g.Ranges, c.dataGroups, c.Requests)
		sh.FirstCounter, sh.ClusterID = g.FirstCounter, t.ClusterID
		c.adoption.replicaIDs[id] = c.placedReplica(g)
		if err := host.StartReplica(id, c.adoption.replicaIDs[id], routing.NodeIDs(voters), sh); err != nil {
			return err
		}
		updated := maps.Clone(shards) // other goroutines read the old map without a lock
		updated[id] = sh
		c.shards.Store(&updated)
	}
	return nil
}

// placedReplica returns the replica that this node should have of a group, or 0. g may be nil.
func (c *Core) placedReplica(g *shardpb.Group) consensus.ReplicaID {
	if !slices.Contains(g.GetReplicas(), uint64(c.Self)) {
		return 0
	}
	return consensus.ReplicaOn(c.Self, g.ReplicaIds)
}

// stopRemovedReplicas stops the replicas that a topology does not have. The topology may have a later
// replica of the same group here, if this node has skipped the topologies in between.
func (c *Core) stopRemovedReplicas(t *routing.Topology, host ReplicaHost) error {
	shards := maps.Clone(*c.shards.Load())
	for _, id := range slices.Sorted(maps.Keys(shards)) {
		if c.adoption.replicaIDs[id] == c.placedReplica(t.Group(id)) {
			continue
		}
		if err := host.StopReplica(id); err != nil {
			return err
		}
		delete(shards, id)
		delete(c.adoption.replicaIDs, id)
	}
	c.shards.Store(&shards)
	return nil
}

// deleteRemovedReplicas deletes the data of groups that were removed or moved to other nodes, also
// those that a crash has left. t may be out of date: a later replica on this node has another number.
func (c *Core) deleteRemovedReplicas(t *routing.Topology, store storage.Store) error {
	states, err := store.GroupStates()
	if err != nil {
		return err
	}
	for _, st := range states {
		g := t.Group(consensus.GroupID(st.Group))
		// The rest of an old log may place the replica here again with the same id. It then needs its data (R21).
		mayReturn := g != nil && t.ClusterFormat < systemgroup.NumberedReplicasFormat
		isNewerThanTopology := st.Group > t.LastGroupID
		if st.Group == uint64(routing.SystemGroup) || isNewerThanTopology || c.placedReplica(g) != 0 || mayReturn {
			continue
		}
		if err := store.DropGroup(st.Group); err != nil {
			return fmt.Errorf("delete the replica of group %d: %w", st.Group, err)
		}
	}
	return nil
}

// ServeRequest serves a command or query that the node from has sent. replica returns this node's replica of a group,
// or nil. reply is called once, before ServeRequest returns or later.
//
// If cancel is not nil, the caller calls it when the sender no longer waits for the response, or with linkLost when
// the link to the sender is lost.
func (c *Core) ServeRequest(
	from consensus.NodeID, replica func(consensus.GroupID) routing.GroupClient, payload []byte, reply func([]byte),
) (cancel func(linkLost bool)) {
	req, query, err := routing.DecodeRequest(payload)
	id, command := consensus.GroupID(req.GetGroup()), req.GetCommand()
	if err == nil && query == nil {
		if err = checkCommand(from, id, command); err != nil {
			err = fmt.Errorf("%w: %w", routing.ErrMalformed, err)
		}
	}
	g, sh := replica(id), c.FindShard(id)
	if sh == nil && id != routing.SystemGroup {
		g = nil // AdoptTopology is starting or stopping the replica
	}
	respond := func(response proto.Message, err error) { reply(routing.EncodeResponse(response, err)) }
	switch adoptedQuery, isAdoptedQuery := query.(*shardpb.AdoptedQuery); {
	case err != nil:
		respond(nil, err)
	case req.GetFullNotice() != nil:
		notice := req.GetFullNotice()
		c.NoteFullNode(from, routing.GroupLimits{
			RecordBytes: notice.GroupBytes, KeyBytes: notice.KeyBytes, IsKeyReserveFull: notice.KeyReserveIsFull,
		})
		respond(&shardpb.Adopted{}, nil)
	case isAdoptedQuery:
		respond(c.newAdopted(g, adoptedQuery), nil)
	case g == nil:
		respond(nil, consensus.ErrNoGroup)
	case sh != nil && query == nil:
		return sh.ServeCommand(g, command, req.Term, respond)
	default:
		call := &routing.ReplicaCall{Replica: g, Respond: respond}
		if query != nil {
			routing.QueryReplica(g, query, call.Applied)
		} else {
			g.Propose(consensus.Proposal{Data: command, RequiredTerm: req.Term, Done: call.Applied})
		}
		return func(linkLost bool) { call.Cancel(linkLost, nil) }
	}
	return nil
}

// FindShard returns the state machine of this node's replica of a data group, or nil.
func (c *Core) FindShard(id consensus.GroupID) *datagroup.Shard { return (*c.shards.Load())[id] }

// NewIntroduction makes the leader request that registers this node's addresses, version,
// format and zone, or returns nil if they are registered. Its outcome shows in
// the topology.
func (c *Core) NewIntroduction(me *shardpb.Node) *routing.LeaderRequest {
	t := c.Topology()
	if t == nil {
		return nil
	}
	known := t.Node(c.Self)
	if known == nil {
		return nil
	}
	hasAddresses := known.Listen == me.Listen && known.PeerListen == me.PeerListen
	hasVersion := known.Version == me.Version && known.Format == me.Format
	hasIdentity := known.Store == me.Store && string(known.Authority) == string(me.Authority)
	if hasAddresses && hasVersion && hasIdentity && known.Zone == me.Zone && !known.RemovalCancelled {
		return nil
	}
	register := shardpb.MustMarshal(&shardpb.SystemCommand{
		Op: &shardpb.SystemCommand_RegisterNode{RegisterNode: &shardpb.RegisterNode{Node: me}},
	})
	return c.NewLeaderRequest(routing.SystemGroup, &routing.QueryRequest{Command: register})
}

// checkCommand returns an error for a forwarded command that must not reach the log. A newer node can send one that
// this version cannot decode. In the log, it would stop every replica, and again after each restart.
func checkCommand(from consensus.NodeID, group consensus.GroupID, command []byte) error {
	if group == routing.SystemGroup {
		return systemgroup.CheckForwarded(from, command)
	}
	_, err := lease.DecodeCommand(command)
	return err
}
