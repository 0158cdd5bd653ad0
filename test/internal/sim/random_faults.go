package sim

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/consensus/storage/memstore"
	"lockd/lease"
	"lockd/sharding/shardpb"
	"lockd/test/internal/faults"
)

// injectFaults begins a random fault every few seconds until the faults end. Several can
// be active at a time.
func (s *Sim) injectFaults() {
	s.beginFault(randomFaults[s.rng.IntN(len(randomFaults))])
	s.scheduleFault(s.randomDuration(200*time.Millisecond, 4*time.Second), s.injectFaults)
}

func (s *Sim) beginFault(f randomFault) {
	s.eventCounts["fault "+f.name]++
	s.traceEvent(nil, "fault", 0, 0, func() string { return f.name })
	f.begin(s)
}

// randomFault is a fault that ends by itself, or in endAllFaults.
type randomFault struct {
	name  string
	begin func(*Sim)
}

// commonFaults returns the faults of package faults, each for the leader of a random group.
func commonFaults() (common []randomFault) {
	for _, f := range faults.Catalogue {
		common = append(common, randomFault{f.Name, func(s *Sim) {
			leader := s.randomLeader()
			other := slices.Index(s.nodes, leader) + 1 + s.rng.IntN(max(1, len(s.nodes)-1))
			faults.Inject(s, f, leader, s.nodes[other%len(s.nodes)])
		}})
	}
	return common
}

// randomFaults are the usual faults.
var randomFaults = slices.Concat(commonFaults(), machineFaults, []randomFault{
	{"crash loop", func(s *Sim) { s.crashRepeatedly(s.randomNode(), 2+s.rng.IntN(4)) }},
	{"pause of a node", func(s *Sim) { s.pauseForRandomTime(s.randomNode()) }},
	{"pause of a leader", func(s *Sim) { s.pauseForRandomTime(s.randomLeader()) }},
	{"pause of all", func(s *Sim) {
		d := s.randomDuration(time.Second, 8*time.Second)
		for _, n := range s.nodes {
			s.pauseForDuration(n, d+s.randomDuration(0, 50*time.Millisecond))
		}
	}},
	{"partition", func(s *Sim) {
		// Each node is on one of two sides, and all links between the sides are cut.
		side := make(map[*simulatedNode]bool)
		for _, n := range s.nodes {
			side[n] = s.randomChance(0.5)
		}
		s.CutLinks(func(a, b *simulatedNode) bool { return side[a] != side[b] })
	}},
	{"partial partition", func(s *Sim) {
		x, y := s.randomNode(), s.randomNode()
		s.CutLinks(func(a, b *simulatedNode) bool { return a == x && b == y || a == y && b == x })
	}},
	{"paused leader resumes behind a partition", func(s *Sim) {
		// The old leader resumes without a connection, while the others have elected a
		// new one.
		l := s.randomLeader()
		d := s.randomDuration(time.Second, 3*time.Second)
		s.pauseForDuration(l, d)
		s.scheduleFault(d-100*time.Millisecond, func() { s.cutOff(l) })
	}},
	{"slow links", func(s *Sim) {
		s.changeSomeLinks(func(w *networkLink) { w.extraDelay = s.randomDuration(50*time.Millisecond, 250*time.Millisecond) }, func(w *networkLink) { w.extraDelay = 0 })
	}},
	{"lossy links", func(s *Sim) {
		p := s.rng.Float64() / 2
		s.changeSomeLinks(func(w *networkLink) { w.lossRate = p }, func(w *networkLink) { w.lossRate = 0 })
	}},
	{"messages duplicated", func(s *Sim) {
		s.changeSomeLinks(func(w *networkLink) { w.duplicateRate = 0.2 }, func(w *networkLink) { w.duplicateRate = 0 })
	}},
	{"messages delayed by seconds", func(s *Sim) {
		s.changeSomeLinks(func(w *networkLink) { w.veryLateRate = 0.05 }, func(w *networkLink) { w.veryLateRate = 0 })
	}},
	{"slow disk", func(s *Sim) { s.slowDownDisk(s.randomLeader(), 100*time.Millisecond) }},
	{"very slow disk", func(s *Sim) {
		s.slowDownDisk(s.randomNode(), []time.Duration{time.Second, 5 * time.Second}[s.rng.IntN(2)])
	}},
	{"hung disk", func(s *Sim) {
		n := s.randomLeader()
		n.disk.isHung = true
		s.endFaultLater(8*time.Second, n.disk.resumeHungWrite)
	}},
	{"stalled disk", func(s *Sim) { // often for long enough that the node counts as down
		n := s.randomNode()
		n.disk.isHung = true
		s.endFaultLater(30*time.Second, n.disk.resumeHungWrite)
	}},
	{"very slow disks of all nodes", func(s *Sim) {
		for _, n := range s.nodes {
			s.slowDownDisk(n, time.Second)
		}
	}},
	{"fsync error", func(s *Sim) { s.failNextDiskOperation(s.randomNode(), errInputOutput, memstore.BeforeSync) }},
	{"disk full", func(s *Sim) { s.failNextDiskOperation(s.randomNode(), errDiskFull, memstore.BeforeWrite) }},
	{"disk rollback", func(s *Sim) {
		n := s.randomNode()
		if !n.isServing() || n.disk.copiedCommit > 0 || !s.canLoseVoter() {
			return // a copy in which the node is an only voter would lead before others can refuse it
		}
		copied := n.disk.store.CopyDurable()
		s.endFaultLater(8*time.Second, func() { n.revertDisk(copied) })
	}},
	{"starved node", func(s *Sim) {
		n := s.randomLeader()
		n.load.isStarved = true
		s.endFaultLater(5*time.Second, func() { n.load.isStarved, n.load.slowUntil = false, s.now })
	}},
	{"busy node", func(s *Sim) {
		n := s.randomLeader()
		n.load.isBusy = true
		s.endFaultLater(20*time.Second, func() { n.load.isBusy, n.load.slowUntil = false, s.now })
	}},
	{"clock step", func(s *Sim) { s.randomNode().clock.wallClockOffset += s.randomDuration(-time.Hour, time.Hour) }},
	{"leadership transfer", func(s *Sim) {
		for range 1 + s.rng.IntN(4) {
			s.scheduleAfter(s.randomDuration(0, 3*time.Second), func() {
				if l := s.randomLeader(); l.isServing() && !l.load.isPaused && s.healedAt == 0 {
					l.transferLeader(l.groupIDs()[s.rng.IntN(len(l.groupIDs()))], s.randomNode().id)
				}
			})
		}
	}},
	{"disturbed elections", (*Sim).disturbElections},
	{"step of a transaction", func(s *Sim) { s.planStepFault(stepFaults, transactionSteps, nil) }},
	{"step of an early round", func(s *Sim) {
		s.planStepFault(stepFaults, []string{earlyPrepareStep, earlyCommitStep}, nil)
		s.startBriefMultilocks(3, time.Second)
	}},
	{"commits held for a backup", (*Sim).holdCommits},
	{"step of a move", func(s *Sim) {
		s.planStepFault(stepFaults, moveSteps, moveFaultTargets)
		s.changeGroupsOnce()
	}},
	{"step of a move that fails", func(s *Sim) { // moves seldom fail by chance
		s.planStepFault(stepFaults, []string{"cancel move", "thaw"}, moveFaultTargets)
		s.changeGroupsOnce()
	}},
	{"step of a replica", func(s *Sim) {
		s.planStepFault(nodeStepFaults, replicaSteps, replicaFaultTargets)
		s.changeNodesOnce()
	}},
	{"a group that accepts no entries", func(s *Sim) {
		s.faults.refusesProposalsUntil[consensus.GroupID(1+s.rng.IntN(5))] = s.now + s.randomDuration(time.Second, 3*time.Second)
	}},
	{"requests between groups duplicated", func(s *Sim) {
		s.faults.proposesDuplicates = true
		s.endFaultLater(8*time.Second, func() { s.faults.proposesDuplicates = false })
	}},
	{"members change during a replay", (*Sim).changeMembersDuringReplay},
	{"invalid raft messages", func(s *Sim) {
		s.faults.sendsInvalidMessages = true
		s.endFaultLater(8*time.Second, func() { s.faults.sendsInvalidMessages = false })
	}},
	{"planned stop", func(s *Sim) {
		n := s.randomNode()
		if !n.isServing() || n.load.isPaused {
			return
		}
		n.shutdown.isHandingOver = true
		n.handOverLeadership()
		boot := n.bootID
		s.scheduleAfter(s.randomDuration(100*time.Millisecond, time.Second), func() {
			if n.bootID == boot && !n.load.isPaused && s.healedAt == 0 {
				n.stopProcess()
				s.scheduleFault(s.randomDuration(50*time.Millisecond, 5*time.Second), n.startProcess)
			} else if n.bootID == boot {
				n.shutdown.isHandingOver = false // the process was paused, or the faults have ended
			}
		})
	}},
})

func (s *Sim) randomNode() *simulatedNode { return s.nodes[s.rng.IntN(len(s.nodes))] }

// randomLeader returns the leader of a random group, or any node if that group has none.
func (s *Sim) randomLeader() *simulatedNode {
	first := s.rng.IntN(len(s.nodes))
	id := consensus.GroupID(s.rng.IntN(4 + len(s.reference.followedMoves)/8)) // new groups get greater numbers
	for i := range s.nodes {
		n := s.nodes[(first+i)%len(s.nodes)]
		if g := n.hostedGroups[id]; n.bootID != 0 && g != nil && g.status.IsLeading {
			return n
		}
	}
	return s.nodes[first]
}

// scheduleFault schedules a part of a fault. It does not run if endAllFaults comes first.
func (s *Sim) scheduleFault(d time.Duration, do func()) {
	s.scheduleAfter(d, func() {
		if s.healedAt == 0 {
			do()
		}
	})
}

// endFaultLater ends a fault after a random time.
func (s *Sim) endFaultLater(most time.Duration, end func()) {
	s.scheduleFault(s.randomDuration(100*time.Millisecond, most), end)
}

// CrashNodes implements faults.Cluster.
func (s *Sim) CrashNodes(isChosen func(*simulatedNode) bool) {
	for _, n := range s.nodes {
		if isChosen(n) {
			s.crashAndRestart(n)
		}
	}
}

// crashAndRestart kills a process. A new one starts later.
func (s *Sim) crashAndRestart(n *simulatedNode) {
	n.crashProcess("killed")
	s.scheduleFault(s.randomDuration(50*time.Millisecond, 5*time.Second), n.startProcess)
}

// crashRepeatedly kills a process again and again while it starts.
func (s *Sim) crashRepeatedly(n *simulatedNode, times int) {
	n.crashProcess("killed")
	s.scheduleFault(s.randomDuration(10*time.Millisecond, 400*time.Millisecond), func() {
		if n.bootID != 0 {
			return
		}
		n.startProcess()
		if times > 0 {
			s.scheduleFault(s.randomDuration(0, 700*time.Millisecond), func() { s.crashRepeatedly(n, times-1) })
		}
	})
}

func (s *Sim) pauseForRandomTime(n *simulatedNode) {
	s.pauseForDuration(n, []time.Duration{500 * time.Millisecond, time.Second, 2 * time.Second, 10 * time.Second}[s.rng.IntN(4)])
}

// pauseForDuration pauses a process, as SIGSTOP does.
func (s *Sim) pauseForDuration(n *simulatedNode, d time.Duration) {
	if n.bootID == 0 || n.load.isPaused {
		return
	}
	boot := n.bootID
	n.traceEvent("pause", 0, 0, nil)
	n.load.isPaused = true
	s.scheduleAfter(d, func() {
		if n.bootID == boot && n.load.isPaused {
			n.resumeProcess()
		}
	})
}

// cutOff cuts all links of a node for a while.
func (s *Sim) cutOff(n *simulatedNode) { faults.Inject(s, faults.LeaderCutOff, n, nil) }

// CutLinks implements faults.Cluster. It cuts the selected links for a while.
func (s *Sim) CutLinks(isCut func(from, to *simulatedNode) bool) {
	most := []time.Duration{time.Second, 4 * time.Second, 10 * time.Second}[s.rng.IntN(3)]
	isChosen := func(a, b *simulatedNode) bool { return a != b && !s.network.linkBetween(a, b).isCut && isCut(a, b) }
	s.changeLinks(isChosen, most, func(w *networkLink) { w.isCut = true }, func(w *networkLink) { w.isCut = false })
}

// changeSomeLinks changes a random set of links for a while.
func (s *Sim) changeSomeLinks(begin, end func(*networkLink)) {
	all := s.randomChance(0.5)
	s.changeLinks(func(_, _ *simulatedNode) bool { return all || s.randomChance(0.3) }, 8*time.Second, begin, end)
}

// changeLinks changes the chosen links for a random time up to most.
func (s *Sim) changeLinks(isChosen func(from, to *simulatedNode) bool, most time.Duration, begin, end func(*networkLink)) {
	var changed []*networkLink
	for _, a := range s.nodes {
		for _, b := range s.nodes {
			if w := s.network.linkBetween(a, b); isChosen(a, b) {
				begin(w)
				changed = append(changed, w)
			}
		}
	}
	s.endFaultLater(most, func() {
		for _, w := range changed {
			end(w)
		}
	})
}

func (s *Sim) slowDownDisk(n *simulatedNode, sync time.Duration) {
	n.disk.slowSyncTime = sync
	s.endFaultLater(8*time.Second, func() { n.disk.slowSyncTime = 0 })
}

// failNextDiskOperation makes the next operation of a kind fail.
func (s *Sim) failNextDiskOperation(n *simulatedNode, err error, at memstore.Failpoint) {
	n.disk.nextError, n.disk.failingOperation = err, at
}

// endAllFaults ends all faults, and starts all nodes that are still members.
func (s *Sim) endAllFaults() {
	if s.violation != nil {
		return
	}
	s.healedAt, s.replicaSettings.replaySpeed.maxTurn = s.now, 0
	s.traceEvent(nil, "healed", 0, 0, nil)
	s.checkIntentsResolved()
	s.undrainNodes()
	clear(s.network.links)
	for _, n := range s.nodes {
		if t := s.reference.topology; t != nil && slices.ContainsFunc(t.RemovedNodes, func(r *shardpb.Node) bool { return r.Id == uint64(n.id) }) {
			s.switchOffForGood(n)
			continue
		}
		if n.load.isStarved || n.load.isBusy {
			n.load.isStarved, n.load.isBusy, n.load.slowUntil = false, false, s.now
		}
		n.restoreNewestDisk()
		n.replaySpeed.maxTurn = 0
		n.disk.slowSyncTime, n.disk.nextError = 0, nil
		n.disk.resumeHungWrite()
		if n.load.isPaused {
			n.resumeProcess()
		}
		n.startProcess()
	}
	for _, n := range s.faults.unmounted {
		s.returnDisk(n)
	}
	s.addNodeIfOnlyDeadOnesStay()
}

// Bounds for the time after the faults.
const (
	progressTimeout = 30 * time.Second
	drainTimeout    = 40 * time.Second
	settleTimeout   = 5 * time.Second // after the last move
	// minAnswersPerClient is the number of certain answers that every client must get.
	minAnswersPerClient = 5
	// maxLogBytes bounds the log that a node keeps of a group, with the snapshot settings
	// of buildCluster. It is in addition to the size of the last snapshot, which the log must
	// outgrow before the next one is taken.
	maxLogBytes = 128 << 10
)

// checkProgress waits until every client has got enough answers.
func (s *Sim) checkProgress() {
	slowest := func() *simulatedClient {
		return slices.MinFunc(s.clients, func(a, b *simulatedClient) int { return a.certainAnswers - b.certainAnswers })
	}
	within := progressTimeout + 100*s.cfg.turnDuration
	s.runEventsUntil(s.now+within, func() bool { return slowest().certainAnswers >= minAnswersPerClient })
	if c := slowest(); c.certainAnswers < minAnswersPerClient {
		s.reportViolation("client %d got %d answers in the %s after the faults ended", c.user.ID, c.certainAnswers, within)
	}
}

// drainClients lets the clients finish. Then all leases must end, and no lock or request
// may be left.
func (s *Sim) drainClients() {
	s.clientsEnding = true
	within := drainTimeout + 100*s.cfg.turnDuration
	isDrained := func() bool { return s.checkNothingLeft() == nil }
	s.runEventsUntil(s.now+within, isDrained)
	// Queued changes can last until the end of that time, and the controller adds the learners of a new group only
	// after the cluster has been calm for BalanceAfter.
	if settledAt := s.reference.lastMoveStepAt + settleTimeout; settledAt > s.now && !isDrained() {
		s.runEventsUntil(settledAt, isDrained)
	}
	if s.violation == nil && s.checkNothingLeft() != nil {
		s.reportViolation("%s after the last client began to end its leases: %v", within, s.checkNothingLeft())
	}
	if !s.cfg.WithoutFaults || s.violation != nil {
		return
	}
	for _, id := range slices.Sorted(maps.Keys(s.reference.groupRecords)) {
		s.awaitKeysForgotten(id)
	}
}

// awaitKeysForgotten waits until a group has removed all idempotency keys and lanes.
func (s *Sim) awaitKeysForgotten(id consensus.GroupID) {
	r, since := s.reference.groupRecords[id], s.now // clients create no keys any more
	retention := lease.KeyRetention                 // that of a numbered request is longer by its wait
	for c := range r.fullState.Timers {
		retention = max(retention, c.Duration)
	}
	keys := func() int {
		if s.reference.topology.Group(id) == nil {
			return 0 // checkRemovedGroup has checked it
		}
		st := r.fullState.Stats()
		return st.IdempotencyKeys + st.Lanes
	}
	for keys() > 0 && s.violation == nil {
		end := max(since, r.lastLeaderAt) + retention + 5*time.Second + turnsPerTimerEnd*s.cfg.turnDuration
		if end <= s.now {
			s.reportViolation("R8, R31: group %d still stores %d idempotency keys and lanes", id, keys())
		}
		s.runEventsUntil(end, func() bool { return keys() == 0 })
	}
}

// checkNothingLeft returns an error while work of the clients is left.
func (s *Sim) checkNothingLeft() error {
	if s.runningScripts > 0 {
		return fmt.Errorf("%d threads of clients have not ended", s.runningScripts)
	}
	if err := s.checkChangesFinished(); err != nil {
		return err
	}
	if err := s.reference.checkGroupsEmpty(); err != nil {
		return err
	}
	for _, n := range s.nodes {
		if len(n.openRequests) > 0 || n.openRemoteCalls > 0 {
			return fmt.Errorf("node %d still has %d open requests of clients and %d of other nodes", n.id, len(n.openRequests), n.openRemoteCalls)
		}
		for _, id := range n.groupIDs() {
			if g := n.hostedGroups[id]; g.checkedMachine.appliedEntries != len(s.reference.groupRecord(id).entries) {
				return fmt.Errorf("node %d has applied %d of %d entries of group %d", n.id, g.checkedMachine.appliedEntries, len(s.reference.groupRecord(id).entries), id)
			}
			if sh := n.clusterCore.FindShard(id); sh != nil {
				if err := errors.Join(sh.CheckLeader(), sh.CheckIdle()); err != nil {
					return fmt.Errorf("node %d: %w", n.id, err)
				}
			}
			if err := s.checkLogCompacted(n, id); err != nil {
				return err
			}
		}
	}
	return s.checkRangeOwnership()
}

// checkLogCompacted returns an error if a node stores too much of a group's log. Compaction keeps a number of entries
// before the snapshot whatever their size, so the chunks of a move among them come on top of the bound.
func (s *Sim) checkLogCompacted(n *simulatedNode, id consensus.GroupID) error {
	const largestOrdinaryEntry = 1 << 10
	snapshot := n.disk.store.DurableState(uint64(id)).Snapshot
	limit := maxLogBytes + snapshot.SizeBytes
	for _, e := range n.disk.store.DurableEntries(uint64(id)) {
		isKept := e.Index <= snapshot.Index && e.Index+s.replicaSettings.keptEntries > snapshot.Index
		if isKept && e.Size() > largestOrdinaryEntry {
			limit += uint64(e.Size())
		}
	}
	if size := n.disk.store.LogBytes(uint64(id)); size > limit {
		return fmt.Errorf("node %d still stores %d bytes of the log of group %d, with a snapshot of %d bytes",
			n.id, size, id, snapshot.SizeBytes)
	}
	return nil
}
