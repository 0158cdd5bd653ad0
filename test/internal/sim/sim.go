package sim

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"lockd/consensus"
	"lockd/sharding/routing"
	"lockd/test/internal/history"
	"lockd/test/internal/users"
)

// Config describes one run.
type Config struct {
	Seed uint64
	// FaultDuration is how long faults are injected. The rest of a run takes about half a
	// minute.
	FaultDuration time.Duration
	// WithoutFaults disables all faults, and the network is only a little slow. Then the
	// model also checks how long leases, waits and transactions take.
	WithoutFaults bool
	// NodeCount, GroupCount and ReplicationFactor are drawn from the seed if they are 0.
	NodeCount, GroupCount, ReplicationFactor int
	// ClientCount is the number of clients; 0 means 6.
	ClientCount int
	// startFaults replaces the usual faults, and clientScript the usual behaviour of
	// clients.
	startFaults  func(*Sim)
	clientScript func(*simulatedClient)
	// endsFaultsEarly, if set, ends the faults before FaultDuration when it returns true.
	endsFaultsEarly func() bool
	// changesGroups adds and removes groups and nodes, also in a run without faults.
	changesGroups bool
	// machines has the zones and the automatic removal, and enables the checks of a cluster at rest. A random run
	// draws it from the seed.
	machines *machineSettings
	// turnDuration is how long each turn of a replica takes, on every node; 0 is a few
	// microseconds.
	turnDuration time.Duration
	// TraceWriter gets one line for every event. It may be nil.
	TraceWriter io.Writer
}

// Report tells how a run went and which cases it exercised.
type Report struct {
	Seed            uint64
	HistoryHash     uint64 // of all events in their order
	VirtualDuration time.Duration
	RealDuration    time.Duration
	EventCounts     history.Counts
	History         []history.Operation
}

// Sim is the state of one run.
type Sim struct {
	cfg             Config
	rng             *rand.Rand
	randomSource    *rand.ChaCha8     // of rng, and of the random ids of processes
	now             time.Duration     // true time, which no node can read
	eventQueue      []*scheduledEvent // the next one is the last
	taskCount       uint64            // numbers client tasks and remote calls
	historyDigest   *xxhash.Digest
	eventCounts     history.Counts
	violation       error
	replicaSettings replicaSettings
	machines        machineSettings

	nodes          []*simulatedNode
	network        simulatedNetwork
	reference      *referenceModel
	pastHolds      pastHolds
	clients        []*simulatedClient
	world          *users.World
	runningScripts int // threads of clients that have not ended
	faults         activeFaults
	healedAt       time.Duration // when all faults ended; 0: not yet
	extraUserCount int
	clientsEnding  bool // no client begins new work

	clientsPausedUntil time.Duration
	pausedClients      int
}

// replicaSettings are drawn from the seed, and are the same for all replicas.
type replicaSettings struct {
	// In most runs logs are compacted early, so that slow followers need a snapshot.
	snapshotBytes, keptEntries uint64
	replaySpeed                replaySpeed
	maxRequests                int // that a group accepts at a time
}

// activeFaults are the faults that do not belong to one node or link.
type activeFaults struct {
	planned               *stepFault
	replay                *replayFault
	elections             *electionFault
	proposesDuplicates    bool                                // of entries of transactions and moves, much later
	sendsInvalidMessages  bool                                // raft messages that no replica sends
	refusesProposalsUntil map[consensus.GroupID]time.Duration // by group
	unmounted             []*simulatedNode                    // out of service until their disks return
}

// scheduledEvent runs an action at a time: in the process that the node runs when the
// event is scheduled, or outside all nodes if node is nil.
type scheduledEvent struct {
	dueAt  time.Duration
	node   *simulatedNode
	bootID uint64
	action func()
}

// runMutex allows one run at a time in a process, because seedRaft sets a package
// variable.
var runMutex sync.Mutex

// Run simulates one cluster. It returns a Report also with an error, which tells the
// first violation.
func Run(cfg Config) (r *Report, err error) {
	runMutex.Lock()
	defer runMutex.Unlock()
	began := time.Now()
	s := newSimulation(cfg)
	seedRaft(int64(cfg.Seed))
	defer func() {
		if p := recover(); p != nil {
			s.violation = errors.Join(s.violation, fmt.Errorf("panic: %v\n%s", p, debug.Stack()))
		}
		r = &Report{
			Seed: cfg.Seed, HistoryHash: s.historyDigest.Sum64(), VirtualDuration: s.now, RealDuration: time.Since(began), EventCounts: s.eventCounts, History: s.world.History.Operations(),
		}
		if s.violation != nil {
			err = fmt.Errorf("seed %d, at %s: %w", cfg.Seed, s.now, s.violation)
		}
	}()
	s.buildCluster()
	s.runEventsUntil(cfg.FaultDuration, cfg.endsFaultsEarly)
	s.endAllFaults()
	s.checkProgress()
	s.drainClients()
	s.checkClusterRests()
	s.checkQuiet()
	s.checkFencedStores()
	s.checkHistories()
	s.countLongLeases()
	return r, err
}

const longLeaseCounter = "requests that start or renew a long lease"

func (s *Sim) countLongLeases() {
	for _, op := range s.world.History.Operations() {
		if op.LongTTL > 0 {
			s.eventCounts[longLeaseCounter]++
		}
	}
}

func newSimulation(cfg Config) *Sim {
	source := rand.NewChaCha8(sha256.Sum256(fmt.Append(nil, cfg.Seed)))
	return &Sim{
		cfg: cfg, rng: rand.New(source), randomSource: source, historyDigest: xxhash.New(), eventCounts: make(history.Counts),
		world:  &users.World{Namespaces: namespaces, Pause: 400 * time.Millisecond, History: &history.OperationLog{}},
		faults: activeFaults{refusesProposalsUntil: make(map[consensus.GroupID]time.Duration)},

		pastHolds: newPastHolds(),
	}
}

// buildCluster creates the nodes, the clients and the faults, and schedules their first
// events.
func (s *Sim) buildCluster() {
	if s.cfg.NodeCount == 0 {
		s.cfg.NodeCount = 3 + 2*s.rng.IntN(2)
	}
	if s.cfg.GroupCount == 0 {
		s.cfg.GroupCount = 1 + s.rng.IntN(3)
	}
	if s.cfg.ReplicationFactor == 0 {
		s.cfg.ReplicationFactor = 3 + s.rng.IntN(s.cfg.NodeCount-2)/2*2 // 3; with 5 nodes at times 5
	}
	s.replicaSettings.snapshotBytes, s.replicaSettings.keptEntries = 16<<10, 100
	if s.randomChance(0.7) {
		s.replicaSettings.snapshotBytes, s.replicaSettings.keptEntries = 1<<10, 3
	}
	if s.randomChance(0.7) {
		s.replicaSettings.replaySpeed = replaySpeed{
			consensus.ReplayBounds{CachedLogBytes: 1 + s.rng.Uint64N(4<<10), CommittedBytes: 1 + s.rng.Uint64N(1<<10), AppliedPerTurn: 1 + s.rng.IntN(8)},
			s.randomDuration(0, 50*time.Millisecond),
		}
	}
	s.replicaSettings.maxRequests = 1000
	if s.randomChance(0.2) && !s.cfg.WithoutFaults {
		s.replicaSettings.maxRequests = 2
	}
	s.reference = newReferenceModel(s)
	s.scheduleAfter(timerCheckInterval, s.reference.checkAllTimers)
	s.scheduleAfter(holdCheckInterval, s.checkHistoriesRegularly)
	s.network = simulatedNetwork{sim: s, links: make(map[[2]*simulatedNode]*networkLink)}
	if s.isRandomRun() {
		s.cfg.machines = s.drawMachineSettings()
	}
	if s.cfg.machines != nil {
		s.machines = *s.cfg.machines
		s.scheduleAfter(reachabilityInterval, s.watchReachability)
	}
	var founders []routing.Member
	for i := range s.cfg.NodeCount {
		founders = append(founders, routing.Member{Name: fmt.Sprint("n", i+1), PeerAddr: fmt.Sprint("n", i+1)})
	}
	for _, m := range founders {
		newSimulatedNode(s, m.Name, founders)
	}
	for _, n := range s.nodes {
		s.scheduleAfter(s.randomDuration(0, 2*time.Second), n.startProcess)
	}
	for i := range cmp.Or(s.cfg.ClientCount, 6) {
		s.clients = append(s.clients, newSimulatedClient(s, i))
	}
	if s.hasJobsWithHolds() {
		s.startJobsWithHolds(4)
	}
	if s.cfg.changesGroups || s.isRandomRun() && s.randomChance(0.5) {
		s.scheduleFault(s.randomDuration(2*time.Second, 6*time.Second), s.churnGroups)
	}
	if s.cfg.changesGroups || s.isRandomRun() && s.randomChance(0.3) {
		s.scheduleFault(s.randomDuration(2*time.Second, 6*time.Second), s.churnNodes)
	}
	switch {
	case s.cfg.startFaults != nil:
		s.cfg.startFaults(s)
	case !s.cfg.WithoutFaults:
		// Faults can begin while the cluster is formed.
		s.scheduleFault(s.startMachineFaults()+s.randomDuration(0, 3*time.Second), s.injectFaults)
	}
}

// isRandomRun reports whether the run has the usual faults.
func (s *Sim) isRandomRun() bool { return !s.cfg.WithoutFaults && s.cfg.startFaults == nil }

// reportViolation records the first violation, which ends the run.
func (s *Sim) reportViolation(format string, args ...any) {
	if s.violation == nil {
		s.violation = fmt.Errorf(format, args...)
		s.traceEvent(nil, "violation", 0, 0, func() string { return s.violation.Error() })
	}
}

// runEventsUntil runs the scheduled events up to a time, and stops early at a violation
// or when enough returns true. enough may be nil.
func (s *Sim) runEventsUntil(end time.Duration, enough func() bool) {
	for n := len(s.eventQueue); s.violation == nil && n > 0 && s.eventQueue[n-1].dueAt <= end; n = len(s.eventQueue) {
		if enough != nil && enough() {
			return
		}
		e := s.eventQueue[n-1]
		s.eventQueue = s.eventQueue[:n-1]
		s.now = e.dueAt
		s.runEvent(e)
	}
	if s.violation == nil && (enough == nil || !enough()) {
		s.now = max(s.now, end)
	}
}

// runEvent runs an event. It drops the event if the process has ended, and postpones it
// if the process is paused.
func (s *Sim) runEvent(e *scheduledEvent) {
	if n := e.node; n != nil {
		if n.bootID != e.bootID {
			return
		}
		if n.load.isPaused {
			n.load.postponedEvents = append(n.load.postponedEvents, e)
			return
		}
	}
	e.action()
}

// scheduleAfter schedules an event outside all nodes.
func (s *Sim) scheduleAfter(d time.Duration, do func()) { s.scheduleEvent(nil, d, do) }

func (s *Sim) scheduleEvent(n *simulatedNode, d time.Duration, do func()) {
	e := &scheduledEvent{dueAt: s.now + max(d, 0), node: n, action: do}
	if n != nil {
		e.bootID = n.bootID
	}
	// Events of one time run in the order in which they were scheduled. Most events are due
	// soon, so few others have to move.
	at, _ := slices.BinarySearchFunc(s.eventQueue, e.dueAt, func(o *scheduledEvent, dueAt time.Duration) int { return cmp.Compare(dueAt, o.dueAt) })
	s.eventQueue = slices.Insert(s.eventQueue, at, e)
}

// randomDuration returns a duration of at least a and less than b.
func (s *Sim) randomDuration(a, b time.Duration) time.Duration {
	if b <= a {
		return a
	}
	return a + time.Duration(s.rng.Int64N(int64(b-a)))
}

// randomChance returns true with probability p.
func (s *Sim) randomChance(p float64) bool { return s.rng.Float64() < p }

// traceEvent adds an event to the hash of the run, and to the trace if there is one. text
// is called only for the trace.
func (s *Sim) traceEvent(n *simulatedNode, eventName string, a, b uint64, text func() string) {
	id, nodeName := uint64(0), "world"
	if n != nil {
		id, nodeName = uint64(n.id), n.name
	}
	for _, number := range [...]uint64{uint64(s.now), id, a, b} {
		s.historyDigest.Write(binary.LittleEndian.AppendUint64(make([]byte, 0, 8), number))
	}
	s.historyDigest.WriteString(eventName)
	if s.cfg.TraceWriter == nil {
		return
	}
	detail := ""
	if text != nil {
		detail = text()
	}
	fmt.Fprintf(s.cfg.TraceWriter, "%12.6f %-6s %-12s %d %d %s\n", s.now.Seconds(), nodeName, eventName, a, b, detail)
}

// checkFencedStores reports an update of a store that was lost although a lock protected it.
func (s *Sim) checkFencedStores() {
	counts := s.world.WriteCounts()
	s.eventCounts["guarded writes"] += counts.AcceptedWrites
	s.eventCounts["stale reads refused"] += counts.StaleReads
	if counts.LostUpdates > 0 {
		s.reportViolation("S1, S2: the stores that locks protect lost %d updates", counts.LostUpdates)
	}
}
