package sim

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/rs/zerolog"
	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus"
	"lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
	"lockd/sharding"
	"lockd/sharding/datagroup"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/sharding/systemgroup"
)

const (
	heartbeatInterval = 100 * time.Millisecond
	electionTimeout   = 500 * time.Millisecond
	// busyTurnDuration is how long a turn of a replica takes on an overloaded node.
	busyTurnDuration = 300 * time.Millisecond
)

// electionTimeout returns the election timeout of the run. An election takes five
// consecutive turns.
func (s *Sim) electionTimeout() time.Duration { return electionTimeout + 5*s.cfg.turnDuration }

// simulatedNode is one machine: its disk, its clock, and the process that now runs on it.
type simulatedNode struct {
	sim  *Sim
	id   consensus.NodeID // 0 until the node has joined
	name string
	// initialMembers are the nodes of a new cluster, this one included. It is nil if the
	// node joins a cluster.
	initialMembers []routing.Member
	isOutOfService bool // switched off or removed
	// zone is where the machine is, and namedZone what its process tells the cluster.
	zone, namedZone string
	rejoins         bool   // it may take its name from a member that is down
	joinNonce       []byte // of its requests to join

	disk  simulatedDisk
	clock nodeClock

	// The fields from here on belong to the process.
	bootID          uint64 // 0: no process runs
	load            processLoad
	replaySpeed     replaySpeed
	clusterCore     *sharding.Core          // nil until the process is part of a cluster
	peerRegistry    *consensus.PeerRegistry // nil when clusterCore is nil
	peerCommits     *consensus.PeerCommits
	hostedGroups    map[consensus.GroupID]*replicaShell
	openRemoteCalls int                      // requests of other nodes without an answer yet
	openRequests    []*routing.RequestRunner // of this node's clients
	shutdown        plannedShutdown
	adoption        topologyAdoption
	connectingTo    map[*simulatedNode]bool
}

// nodeClock is the clock of a machine.
type nodeClock struct {
	rate            float64 // compared with true time
	wallClockOffset time.Duration
	startedAt       time.Duration // of the process
}

// processLoad tells how a process is kept from its work.
type processLoad struct {
	isPaused        bool
	postponedEvents []*scheduledEvent // run when the process resumes
	isStarved       bool              // its turns begin late
	isBusy          bool              // its turns take long
	slowUntil       time.Duration     // when it last ended a pause or an overload
	standstills     *consensus.StandstillDetector
}

// replaySpeed is how fast a new process replays its logs: in turns with these bounds, each of
// which takes up to maxTurn.
type replaySpeed struct {
	bounds  consensus.ReplayBounds
	maxTurn time.Duration
}

// plannedShutdown is the end of a process that first hands over its leaderships.
type plannedShutdown struct {
	isHandingOver  bool
	handOverRounds int
	isRetiring     bool // the node was removed from the cluster
}

// topologyAdoption is the latest adoption of a topology.
type topologyAdoption struct {
	topology    *routing.Topology
	isScheduled bool
}

// newSimulatedNode adds a machine with an empty disk. Without founders the node joins the
// existing cluster.
func newSimulatedNode(s *Sim, name string, founders []routing.Member) *simulatedNode {
	n := &simulatedNode{
		sim: s, name: name, initialMembers: founders,
		clock: nodeClock{rate: 1 + (s.rng.Float64()-0.5)/100, wallClockOffset: s.randomDuration(-time.Hour, time.Hour)},
	}
	n.disk = simulatedDisk{node: n, store: memstore.New(), acknowledgedAs: make(map[consensus.GroupID]consensus.ReplicaID)}
	n.zone = s.machines.zoneOf(s.network.machineCount)
	if founders == nil || !s.machines.namesZonesLate {
		n.namedZone = n.zone
	}
	s.network.machineCount++
	s.nodes = append(s.nodes, n)
	return n
}

// localClock returns the time of the node's monotonic clock.
func (n *simulatedNode) localClock() time.Duration {
	return time.Second + time.Duration(float64(n.sim.now-n.clock.startedAt)*n.clock.rate)
}

// trueTimeUntil converts a time of the node's clock to a true duration from now.
func (n *simulatedNode) trueTimeUntil(at time.Duration) time.Duration {
	return max(0, time.Duration(float64(at-n.localClock())/n.clock.rate)+1)
}

func (n *simulatedNode) scheduleAfter(d time.Duration, do func()) { n.sim.scheduleEvent(n, d, do) }

func (n *simulatedNode) traceEvent(eventName string, a, b uint64, text func() string) {
	n.sim.traceEvent(n, eventName, a, b, text)
}

// startProcess starts a process with the data of the disk, unless one runs.
func (n *simulatedNode) startProcess() {
	if n.isOutOfService || n.bootID != 0 {
		return
	}
	n.bootID = n.sim.rng.Uint64() | 1
	n.clock.startedAt = n.sim.now
	n.load, n.shutdown, n.adoption = processLoad{slowUntil: n.load.slowUntil}, plannedShutdown{}, topologyAdoption{}
	n.clusterCore, n.peerRegistry, n.connectingTo = nil, nil, make(map[*simulatedNode]bool)
	n.hostedGroups, n.openRequests, n.openRemoteCalls = make(map[consensus.GroupID]*replicaShell), nil, 0
	n.replaySpeed = n.sim.replicaSettings.replaySpeed
	n.disk.writer = diskWriter{node: n}
	n.disk.store.InjectFaults(n.disk.injectedError)
	n.traceEvent("start", n.bootID, 0, nil)
	n.checkStart(n.enterCluster())
}

// enterCluster starts the system group's replica of a member. Any other node asks to join
// first.
func (n *simulatedNode) enterCluster() error {
	given := n.initialMembers
	if given == nil {
		given = []routing.Member{{Name: n.name, PeerAddr: n.name}}
	}
	cluster, members, err := sharding.LoadMembership(n.disk.store, given, n.initialMembers == nil)
	if err != nil {
		return err
	}
	if members == nil {
		return n.requestToJoin()
	}
	n.id = members[slices.IndexFunc(members, func(m routing.Member) bool { return m.Name == n.name })].ID
	if n.peerRegistry, err = consensus.OpenPeerRegistry(n.disk.store, n.name, n.id, n.bootID, cluster, sharding.PeersByNodeID(members), nil); err != nil {
		return err
	}
	n.peerCommits = consensus.NewPeerCommits(n.disk.store)
	adopted, err := sharding.LoadAdoptedIndex(n.disk.store)
	if err != nil {
		return err
	}
	if err := sharding.CommitAdoptedEntries(n.disk.store, adopted); err != nil {
		return err
	}
	n.clusterCore = sharding.NewCore(sharding.CoreConfig{
		Requests: routing.Config{
			Self: n.id, Boot: n.bootID, Now: n.localClock, AfterFunc: n.afterFunc, RandomSource: n.sim.randomSource,
			WallClock: n.wallClock,
		},
		DataGroups: datagroup.Config{
			Host:            n,
			ElectionTimeout: n.sim.electionTimeout(), EntryBudget: n.sim.recordBudget(), LaneBudget: n.sim.laneBudget(),
		},
		SystemGroup: systemgroup.Config{
			InitialMembers: members, GroupCount: n.sim.cfg.GroupCount, ReplicationFactor: n.sim.cfg.ReplicationFactor,
			ReplaceAfter: 10 * time.Second, BalanceAfter: 3 * time.Second, RemoveAfter: n.sim.machines.removeAfter,
		},
		AdoptedIndex: adopted,
	})
	n.clusterCore.LocalReplica, n.clusterCore.Peers = n.localReplica, n
	n.load.standstills = consensus.NewStandstillDetector(n.localClock(), electionTimeout)
	voters := n.clusterCore.FirstSystemVoters()
	if cluster != "" || !slices.Contains(voters, n.id) {
		voters = nil // the group's leader adds this node
	}
	if err := n.startReplica(routing.SystemGroup, consensus.NewReplicaID(n.id, 0), voters, n.clusterCore.NewSystemMachine()); err != nil {
		return err
	}
	n.tickReplicas()
	n.observeLinks()
	n.announceFormat()
	n.sim.network.connectWithAll(n)
	return nil
}

// isServing tells whether the process runs and is part of a cluster.
func (n *simulatedNode) isServing() bool { return n.bootID != 0 && n.clusterCore != nil }

// groupIDs returns the groups of which this node has a replica, in order.
func (n *simulatedNode) groupIDs() []consensus.GroupID {
	return slices.Sorted(maps.Keys(n.hostedGroups))
}

// postToReplica runs a task in the next turn of this node's replica of a group, if there is one.
func (n *simulatedNode) postToReplica(id consensus.GroupID, task func(*consensus.Replica)) {
	if g := n.hostedGroups[id]; g != nil {
		g.PostTask(func(time.Duration) { task(g.replica) })
	}
}

// localReplica returns this node's replica of a group, or nil.
func (n *simulatedNode) localReplica(id consensus.GroupID) routing.GroupClient {
	if g := n.hostedGroups[id]; g != nil {
		return g
	}
	return nil
}

func (n *simulatedNode) startReplica(id consensus.GroupID, replica consensus.ReplicaID, voters []consensus.NodeID, sm consensus.StateMachine) error {
	n.checkStartedReplica(id, replica)
	observed := n.disk.observeReplica(id, replica)
	w := &checkedMachine{StateMachine: sm, node: n, group: id}
	r, err := consensus.OpenReplica(consensus.ReplicaConfig{
		ID: replica, Boot: n.bootID, Group: id, InitialVoters: voters, StateMachine: w, Store: n.disk.store,
		Heartbeat: heartbeatInterval, ElectionTimeout: n.sim.electionTimeout(), SnapshotBytes: n.sim.replicaSettings.snapshotBytes, KeptEntries: n.sim.replicaSettings.keptEntries, ReplayBounds: n.replaySpeed.bounds,
		Now: n.localClock, Logger: zerolog.Nop(), OnRefusal: n.checkRefusal,
	})
	if err != nil {
		return err
	}
	w.noteRestored(r.AppliedIndex())
	g := &replicaShell{node: n, id: id, replica: r, checkedMachine: w, isReplaying: r.AppliedIndex() < r.CommitIndex()}
	g.status, g.observed = r.Status(), observed
	n.disk.observeLogs() // a new group has stored its first snapshot
	n.hostedGroups[id] = g
	g.scheduleTurn()
	return nil
}

// removeReplica stops a replica that the node should no longer have.
func (n *simulatedNode) removeReplica(id consensus.GroupID) error {
	if g := n.hostedGroups[id]; g != nil {
		n.traceEvent("remove", uint64(id), 0, nil)
		n.sim.eventCounts["replicas removed"]++
		delete(n.hostedGroups, id)
		g.stopReplica()
		n.disk.writer.dropWritesOf(g)
		if n.sim.reference.topology.Group(id) != nil {
			g.noteReplicaStep("delete", n.id)
		}
	}
	return nil
}

// scheduleAdoption schedules the adoption of a new topology, at times with a long delay.
// A real node does it in another goroutine.
func (n *simulatedNode) scheduleAdoption() {
	if n.adoption.isScheduled || n.clusterCore.LearnedTopology() == n.adoption.topology {
		return
	}
	n.adoption.isScheduled = true
	d := n.sim.randomDuration(0, 2*time.Millisecond)
	if n.sim.randomChance(0.1) {
		d = n.sim.randomDuration(0, 300*time.Millisecond)
	}
	n.scheduleAfter(d, n.adoptTopology)
}

// adoptTopology starts, removes and connects according to the newest topology that the
// node has applied.
func (n *simulatedNode) adoptTopology() {
	n.adoption = topologyAdoption{topology: n.clusterCore.LearnedTopology()}
	err := n.peerRegistry.SetClusterID(n.adoption.topology.ClusterID)
	if err == nil {
		err = n.clusterCore.AdoptTopology(n.adoption.topology, sharding.ReplicaHost{
			SetMembers: n.setMembers, OnRetired: n.retireProcess,
			StartReplica: n.startReplica, StopReplica: n.removeReplica, Store: n.disk.store,
		})
	}
	n.checkStart(err)
}

// checkStart ends the process if a step of its start has failed. Only an injected disk error
// may cause that.
func (n *simulatedNode) checkStart(err error) {
	if err == nil {
		return
	}
	if !errors.Is(err, errInputOutput) && !errors.Is(err, errDiskFull) {
		n.sim.reportViolation("node %s cannot start: %v", n.name, err)
	}
	n.failProcess(err)
}

// tickReplicas sends a heartbeat tick to every replica. Ticks that a paused process
// misses are not repeated.
func (n *simulatedNode) tickReplicas() {
	n.load.standstills.NoteRunning(n.localClock())
	for _, id := range n.groupIDs() {
		g := n.hostedGroups[id]
		g.inbox.Ticks = min(g.inbox.Ticks+1, 2)
		g.scheduleTurn()
	}
	n.scheduleAfter(n.trueTimeUntil(n.localClock()+heartbeatInterval), n.tickReplicas)
}

func (n *simulatedNode) transferLeader(id consensus.GroupID, to consensus.NodeID) {
	n.traceEvent("transfer", uint64(id), uint64(to), nil)
	_ = routing.TransferLeadership(n.hostedGroups[id], to) // a node that cannot lead is not asked
}

// handOverLeadership transfers all leaderships to other nodes, and repeats that until the
// process stops.
func (n *simulatedNode) handOverLeadership() {
	if !n.shutdown.isHandingOver {
		return
	}
	for _, id := range n.groupIDs() {
		if to := sharding.Successor(n.id, n.hostedGroups[id].status, n.sim.network.reachableNodes(n), n.shutdown.handOverRounds); to != 0 {
			n.transferLeader(id, to)
		}
	}
	n.shutdown.handOverRounds++
	n.scheduleAfter(n.trueTimeUntil(n.localClock()+n.sim.electionTimeout()), n.handOverLeadership)
}

// stopProcess ends the process in order: open client requests get an answer, and then the
// replicas stop.
func (n *simulatedNode) stopProcess() {
	n.sim.eventCounts["planned stops"]++
	for _, r := range n.openRequests {
		r.Notify(routing.RequestEvent{Stopping: true})
	}
	boot := n.bootID
	n.sim.scheduleAfter(wakeupDelay, func() {
		if n.bootID != boot {
			return
		}
		for _, id := range n.groupIDs() {
			n.hostedGroups[id].replica.Stop(n.localClock())
		}
		n.saveForRestart()
		n.crashProcess("stopped")
	})
}

// crashProcess ends the process. Unsynced writes may be lost.
func (n *simulatedNode) crashProcess(reason string) {
	if n.bootID == 0 {
		return
	}
	n.traceEvent("crash", n.bootID, 0, func() string { return reason })
	n.sim.eventCounts["crashes"]++
	n.bootID, n.load.isPaused, n.load.postponedEvents = 0, false, nil
	n.disk.loseUnsynced()
	n.sim.network.noteProcessEnded(n)
}

// failProcess ends the process after a fatal error. A new process starts soon with a
// repaired disk.
func (n *simulatedNode) failProcess(err error) {
	n.sim.eventCounts["fatal"]++
	n.crashProcess(err.Error())
	n.sim.scheduleAfter(n.sim.randomDuration(200*time.Millisecond, 3*time.Second), func() {
		if n.bootID == 0 {
			n.disk.clearFaults()
			n.startProcess()
		}
	})
}

// resumeProcess resumes the process. All postponed events run at once.
func (n *simulatedNode) resumeProcess() {
	n.traceEvent("resume", 0, 0, nil)
	n.load.isPaused, n.load.slowUntil = false, n.sim.now
	for _, e := range n.load.postponedEvents {
		n.scheduleAfter(0, e.action)
	}
	n.load.postponedEvents = nil
}

// replicaShell runs the turns of a replica and delivers its messages and writes.
type replicaShell struct {
	node            *simulatedNode
	id              consensus.GroupID
	replica         *consensus.Replica
	checkedMachine  *checkedMachine
	observed        *observedReplica // nil on a reverted disk
	inbox           consensus.ReplicaInbox
	idleState       consensus.IdleState
	turnIsScheduled bool
	isReplaying     bool          // the replica has not applied its committed log yet
	nextWakeup      time.Duration // on the node's clock; 0: not scheduled
	lastMemberCheck uint64        // applied index at the last CheckMembers
	status          consensus.ReplicaStatus
	settledVoters   int       // their number when the replica was last outside a change of members
	statusWatchers  []*func() // each is called once, at the next change of status
}

// scheduleTurn schedules a turn of the replica, unless one is scheduled already.
func (g *replicaShell) scheduleTurn() {
	if g.turnIsScheduled {
		return
	}
	g.turnIsScheduled = true
	d := g.node.sim.randomDuration(time.Microsecond, 40*time.Microsecond) + g.node.sim.cfg.turnDuration
	if g.isReplaying {
		d += g.node.sim.randomDuration(0, g.node.replaySpeed.maxTurn)
	}
	switch {
	case g.node.load.isStarved:
		d = g.node.sim.randomDuration(0, 300*time.Millisecond)
	case g.node.load.isBusy:
		d = busyTurnDuration
	}
	g.node.scheduleAfter(d, g.takeTurn)
}

// isRemoved tells whether this replica was removed from the node.
func (g *replicaShell) isRemoved() bool { return g.node.hostedGroups[g.id] != g }

// PostTask implements routing.GroupClient.
func (g *replicaShell) PostTask(event func(time.Duration)) {
	if g.isRemoved() {
		return
	}
	g.inbox.PostedTasks = append(g.inbox.PostedTasks, event)
	g.scheduleTurn()
}

func (g *replicaShell) takeTurn() {
	n := g.node
	g.turnIsScheduled = false
	if g.isRemoved() {
		return
	}
	in := g.inbox
	g.inbox = consensus.ReplicaInbox{}
	now := n.localClock()
	in.ResumedAt = n.load.standstills.DetectStandstill(now)
	in.DiskStallTime = n.disk.writer.stallTime()
	out := g.replica.ProcessInbox(now, &in)
	g.idleState = out.Idle
	n.traceEvent("turn", uint64(g.id), g.replica.AppliedIndex(), func() string {
		return fmt.Sprintf("%d messages, %d proposals, %d queries, %d ticks, wrote %d: %d messages, %d writes",
			len(in.Messages), len(in.Proposals), len(in.Queries), in.Ticks, in.LastDurableWrite, len(out.Messages), len(out.Writes))
	})
	if applied := g.replica.AppliedIndex(); applied != g.lastMemberCheck { // only what is applied changes the members
		checked, err := g.replica.CheckMembers()
		if err != nil {
			n.sim.reportViolation("%v", err)
		}
		if checked {
			g.lastMemberCheck = applied
		}
	}
	status := g.replica.Status()
	g.observeTurn(status, out.Messages)
	if status.Leader == n.id && (g.status.Leader != n.id || g.status.Term != status.Term) {
		n.sim.noteElected(n, g.id)
	}
	for _, m := range out.Messages {
		n.sim.network.sendRaftMessage(n, g.id, m)
	}
	n.disk.writer.submitWrites(g, out.Writes)
	if t := out.TakeSnapshot; t != nil {
		n.scheduleAfter(n.sim.randomDuration(time.Millisecond, 50*time.Millisecond), func() { g.takeSnapshot(t) })
	}
	if meta := out.InstallSnapshot; meta != nil {
		n.scheduleAfter(n.sim.randomDuration(time.Millisecond, 50*time.Millisecond), func() { g.installSnapshot(*meta) })
	}
	g.publishStatus(status)
	if g.isReplaying {
		n.sim.eventCounts["replica turns during a replay"]++
		g.isReplaying = g.replica.AppliedIndex() < g.replica.CommitIndex()
	}
	if out.HasMoreWork {
		g.scheduleTurn()
	}
	if out.NextWakeup != 0 && out.NextWakeup != g.nextWakeup {
		g.nextWakeup = out.NextWakeup
		n.scheduleAfter(n.trueTimeUntil(out.NextWakeup), func() {
			if g.nextWakeup == out.NextWakeup {
				g.nextWakeup = 0
				g.scheduleTurn()
			}
		})
	}
	if g.id == routing.SystemGroup {
		n.scheduleAdoption()
	}
}

// stopReplica stops a replica for good. Its waiting requests fail.
func (g *replicaShell) stopReplica() {
	in := g.inbox
	g.inbox = consensus.ReplicaInbox{}
	g.replica.Stop(g.node.localClock())
	in.FailRequests()
}

func (g *replicaShell) publishStatus(st consensus.ReplicaStatus) {
	if st.Equal(g.status) {
		return
	}
	g.node.traceEvent("status", uint64(g.id), st.Term, func() string { return fmt.Sprintf("%+v", st) })
	if st.IsLeading && !g.status.IsLeading {
		g.node.sim.reference.noteLeader(g.node, g.id, st.Term)
		// A displaced member still votes, and a node refuses it only when it has applied the displacement itself.
		isVoter := slices.Contains(g.node.sim.reference.votersOf(&shardpb.Group{Group: uint64(g.id)}), uint64(g.node.id))
		if !g.isOfRemovedGroup() && !isVoter {
			g.node.checkNotRemoved(g.node.sim.reference.topology, "begins to lead a group")
		}
	}
	was := g.status
	g.status = st
	g.noteMemberSteps(was, st)
	for _, f := range g.statusWatchers {
		g.node.scheduleAfter(0, func() { (*f)() })
	}
	g.statusWatchers = nil
}

func (g *replicaShell) takeSnapshot(t *consensus.SnapshotRequest) {
	if g.isRemoved() {
		return
	}
	meta := t.Meta
	if err := consensus.WriteSnapshot(g.node.disk.store, g.id, &meta, t.State); err != nil {
		g.node.failProcess(err)
		return
	}
	g.node.sim.eventCounts["snapshots taken"]++
	g.PostTask(func(now time.Duration) { g.replica.SnapshotWritten(now, meta) })
}

func (g *replicaShell) installSnapshot(meta storage.SnapshotMeta) {
	if g.isRemoved() {
		return
	}
	install, err := consensus.ReadSnapshot(g.node.disk.store, g.id, meta, g.checkedMachine)
	if err != nil {
		g.node.failProcess(err)
		return
	}
	g.PostTask(func(now time.Duration) {
		empty := g.replica.AppliedIndex() == 0
		g.replica.SnapshotRestored(now, meta, func() {
			if empty {
				g.noteReplicaStep("catch up", g.node.id)
			}
			install()
			g.checkedMachine.noteRestored(meta.Index)
			g.node.sim.eventCounts["snapshots installed"]++
		})
	})
}

// Propose implements routing.GroupClient.
func (g *replicaShell) Propose(p consensus.Proposal) {
	if g.isRemoved() {
		p.Done(nil, consensus.ErrStopped)
		return
	}
	if len(g.inbox.Proposals)+g.replica.QueuedProposalCount() >= g.node.sim.replicaSettings.maxRequests || g.node.sim.now < g.node.sim.faults.refusesProposalsUntil[g.id] {
		g.node.sim.eventCounts["overloads"]++
		p.Done(nil, consensus.ErrOverloaded)
		return
	}
	g.inbox.Proposals = append(g.inbox.Proposals, p)
	g.scheduleTurn()
}

// Query implements routing.GroupClient.
func (g *replicaShell) Query(q any, done func(any, error)) {
	g.enqueueQuery(consensus.Query{MachineQuery: linearizableQuery{q, g.node.sim.now}, Done: done})
}

func (g *replicaShell) enqueueQuery(q consensus.Query) {
	if g.isRemoved() {
		q.Done(nil, consensus.ErrStopped)
		return
	}
	q.ReceivedAt = g.node.localClock()
	g.inbox.Queries = append(g.inbox.Queries, q)
	g.scheduleTurn()
}

// TransferLeader implements routing.GroupClient.
func (g *replicaShell) TransferLeader(to consensus.NodeID) error {
	if !consensus.CanTakeOver(g.Progress(), to) {
		return consensus.ErrCannotTakeOver
	}
	g.PostTask(func(now time.Duration) { g.replica.TransferLeader(now, to) })
	return nil
}

// ChangeMember implements routing.GroupClient.
func (g *replicaShell) ChangeMember(c consensus.MemberChangeRequest) {
	if g.isRemoved() {
		c.Done(consensus.ErrStopped)
		return
	}
	g.inbox.MemberChanges = append(g.inbox.MemberChanges, c)
	g.scheduleTurn()
}

// Progress implements routing.GroupClient.
func (g *replicaShell) Progress() []consensus.PeerProgress {
	return g.replica.Progress(g.node.localClock())
}

// Status implements routing.GroupClient.
func (g *replicaShell) Status() consensus.ReplicaStatus { return g.status }

// OnStatusChange implements routing.GroupClient.
func (g *replicaShell) OnStatusChange(f func()) (cancel func()) {
	g.statusWatchers = append(g.statusWatchers, &f)
	return func() {
		g.statusWatchers = slices.DeleteFunc(g.statusWatchers, func(o *func()) bool { return o == &f })
	}
}

// AppliedIndex implements routing.GroupClient.
func (g *replicaShell) AppliedIndex() uint64 { return g.replica.AppliedIndex() }

// checkRefusal reports a raft message that a replica has refused, unless the run has forged some.
func (n *simulatedNode) checkRefusal(from string, reason error) {
	if n.sim.eventCounts["invalid raft messages"] == 0 {
		n.sim.reportViolation("node %d has refused a valid raft message from %s: %v", n.id, from, reason)
	}
}

func (g *replicaShell) receiveMessage(m raftpb.Message) {
	if needsTurn := g.inbox.AddMessage(g.node.localClock(), &m, g.idleState); needsTurn {
		g.scheduleTurn()
	} else {
		g.node.sim.eventCounts["messages that waited for a tick"]++
	}
}

// recordBudget bounds the records that one entry may touch. In two of three runs it is so
// small that entries have to be split.
func (s *Sim) recordBudget() int { return []int{0, 2, 12}[s.cfg.Seed%3] }

// laneBudget bounds the records of lanes. In one of four runs it has room for about ten, so that the table fills.
func (s *Sim) laneBudget() int64 { return []int64{0, 0, 0, 4 << 10}[s.cfg.Seed%4] }
