package sim

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"testing"
	"time"

	"lockd/internal/testing/soak"
	"lockd/internal/testing/testenv"
	"lockd/test/internal/history"
)

var (
	seedFlag     = flag.Uint64("sim.seed", 1, "the first seed; 0: one drawn from the clock")
	runsFlag     = flag.Int("sim.runs", 5, "how many seeds, one after the other")
	durationFlag = flag.Duration("sim.duration", 20*time.Second, "how long faults happen in each run, in simulated time")
	realFlag     = flag.Duration("sim.for", 0, "continue with further seeds until this much real time has passed")
	traceFlag    = flag.String("sim.trace", "", "write the trace of the last run to this file")
	strikesFlag  = flag.Int("sim.strikes", 127, "try one in this `number` of the combinations of a fault and a step")
)

// seedDivisor thins out the scenarios: each tries one in so many of its seeds, and at least one. The tag slow lowers it
// and raises the defaults of the flags. The soak tries all seeds.
var seedDivisor uint64 = 30

// seedCount returns how many of its seeds a scenario tries.
func seedCount(all uint64) uint64 { return (all + seedDivisor - 1) / seedDivisor }

// atLeast returns how often a scenario must meet a case that all of its seeds together meet n times or more. A few
// runs vary much, so their bound is lower than their share.
func atLeast(n int) int { return max(1, n/int(seedDivisor*seedDivisor)) }

// historyWithin keeps the search for a linear order of one history from hanging.
const historyWithin = 2 * time.Minute

// exercised are the events that must occur in 100 runs, besides every kind of fault.
var exercised = []string{
	"grants", "reads that waited", "grants to waiters", "queued", "cancelled", "expiries", "renewals", "entries", "leaders",
	"attempts that joined a queue entry", "attempts that left a shared queue entry", "attempts repeated",
	"requests that arrive after their connection broke", "withdrawals", "answer withdrawn",
	"answers lost", "requests lost", "connections lost during a request", "clients that disconnected", "answer unknown",
	"messages that waited for a tick",
	"messages lost", "messages duplicated", "invalid raft messages", "messages delayed by seconds", "planned stops", "overloads",
	"crashes", "crashes that lost unsynced writes", "replica turns during a replay", "fatal", "snapshots taken", "snapshots installed",
	"snapshots at a stop", "caches loaded",
	"transactions begun", "transactions: VERDICT_COMMIT", "transactions: VERDICT_ABORT", "transactions: VERDICT_RESTART",
	"drop commands", "remote leases without locks", "lease ends acknowledged", "late duplicates", "leases that ended during a transaction",
	"locks released together: released", "locks released together: not-holder",
	"changes: CHANGE_DONE", "changes: CHANGE_CANCELLED", "changes refused", "queued changes cancelled", "running changes cancelled",
	"groups added", "groups removed", "replicas removed",
	"moves opened", "moves committed", "moves cancelled", "moves thawed", "late duplicates of steps of moves", "stale steps refused",
	"moved: namespaces", "moved: leases", "moved: locks", "moved: holders", "moved: queue entries", "moved: lock-delays", "moved: idempotency keys",
	"moved: transactions", "moved: intents", "thawed: locks",
	"nodes that joined", "nodes killed for good", "nodes removed", "nodes that retired", "connections from nodes not yet in the local topology",
	"removed nodes restarted", "removed nodes refused by a peer", "faults at steps of replicas",
	"disks destroyed", "old disks that returned in time", "members displaced", "displaced disks restarted",
	"twins refused", "late copies of requests for a name", "members removed automatically", "own removals cancelled",
	"zones named later", "returns of flapping machines", "machines replaced by a script",
	"clusters that survive any zone",
	"detected disk rollbacks", "durable logs checked", "faults at new leaders",
	"lists while namespaces moved", "guarded writes", "stale reads refused", "states compared", "reads in histories", "lost grants in histories",
	"batches", "batches without a lane", "batches for several groups", "copies of batches", "lanes abandoned",
	"replays", "replays of ended grants", "replays that overrule a node", "replays after a move", "moved: lanes",
	"keys without room", "moved: keys ahead of the freeze",
	"stale copies", "stale copies after a move", "batched operations at the wrong group",
	"commands refused before the log",
	"batched operations without room", "parts of batches that a move has divided again", "batched grants in histories",
	"grants with slots", "grants with resources", "slots granted beside a lock-delay",
	"superseded waits", "successors ahead of other waiters", "superseding requests queued again",
	"outranked requests",
	"reports checked", "reports of retried releases", "past holds restored",
	"past holds: EVENT_RELEASED", "past holds: EVENT_EXPIRED", "past holds: EVENT_FORCED",
	"early rounds: committed", "early rounds: continued", "early rounds: aborted", "early rounds: with a key",
	"early rounds: of a repeated request", "early rounds: withdrawn", "early rounds: during a move",
	"early rounds: during a backup", "early rounds: late duplicates of Prepares", "early rounds: omitted Finishes",
	"releases that replace a Finish", "moved: intents of early rounds", "holds of commits checked",
	"early rounds: of a duplicated request", "step fault at " + earlyPrepareStep, "step fault at " + earlyCommitStep,
}

// holdCases are what jobs with a minimum hold must meet, in those runs and in their own scenario.
var holdCases = []string{
	"holds promised: MODE_EXCLUSIVE", "grants beside a hold: MODE_SHARED", "grants beside a hold: MODE_PERMIT",
	"holds after EVENT_RELEASED", "holds taken back", unfinishedHolds,
	"holds ended by a lock-delay", "holds ended by force", "holds ended by a repeat",
	"keepalives that promise more than the TTL", "moved: holds", "holds restored", "holds of later locks",
}

// TestSeeds simulates many seeds. No run may break a promise, and all runs together must
// exercise every important case.
func TestSeeds(t *testing.T) {
	seed, total := *seedFlag, make(history.Counts)
	if seed == 0 {
		seed = uint64(time.Now().UnixNano())
	}
	t.Logf("first seed %d", seed)
	var virtual, real time.Duration
	began := time.Now()
	runs := 0
	var r *Report
	var err error
	for ; runs < *runsFlag || time.Since(began) < *realFlag; runs++ {
		if r, err = simulate(t, Config{Seed: seed + uint64(runs), FaultDuration: *durationFlag}); err != nil {
			break
		}
		total.Add(r.EventCounts)
		virtual += r.VirtualDuration
		real += r.RealDuration
	}
	if runs > 0 {
		t.Logf("%d runs, %.1f simulated hours, %.0f times real time", runs, virtual.Hours(), float64(virtual)/float64(real))
	}
	for _, counter := range slices.Sorted(maps.Keys(total)) {
		t.Logf("%8d %s", total[counter], counter)
	}
	if err != nil {
		report(t, r, err) // at the end of the output, where it is easy to find
		return
	}
	if runs < 100 {
		return
	}
	for _, f := range randomFaults {
		if total["fault "+f.name] == 0 {
			t.Errorf("no run had the fault: %s", f.name)
		}
	}
	for _, counter := range slices.Concat(exercised, holdCases) {
		if total[counter] == 0 {
			t.Errorf("no run had: %s", counter)
		}
	}
}

// A run keeps little memory and allocates much: with the usual setting, the garbage collector
// would take a quarter of the time.
func TestMain(m *testing.M) {
	testenv.UnsetLockdVariables()
	debug.SetGCPercent(400)
	if soak.Enabled() {
		// These are defaults: m.Run parses the command line.
		*seedFlag, *runsFlag, *durationFlag, *strikesFlag = soak.Seed(1), 100, time.Minute, 1
		seedDivisor = 1
	}
	m.Run()
}

// simulate runs one seed and checks its history.
func simulate(t *testing.T, cfg Config) (*Report, error) {
	if *traceFlag != "" {
		f, err := os.Create(*traceFlag)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		cfg.TraceWriter = f
	}
	r, err := Run(cfg)
	if err != nil {
		return r, err
	}
	if r.EventCounts["grants"] == 0 {
		return r, fmt.Errorf("seed %d: nothing was granted", cfg.Seed)
	}
	covered, err := history.CheckLocks(r.History, historyWithin)
	if err != nil {
		return r, fmt.Errorf("seed %d: %w", cfg.Seed, err)
	}
	r.EventCounts["operations"] += len(r.History)
	r.EventCounts["reads in histories"] += covered["reads"]
	r.EventCounts["lost grants in histories"] += covered["lost grants"]
	r.EventCounts["batched grants in histories"] += covered["batched grants"]
	return r, nil
}

// hitStep simulates seeds from that of cfg on, until a fault has happened at its step. change
// starts a change that has this step.
func hitStep(t *testing.T, cfg Config, planned stepFault, change func(*Sim)) {
	t.Helper()
	cfg.FaultDuration, cfg.WithoutFaults = 10*time.Second, true
	cfg.startFaults = func(s *Sim) {
		s.scheduleAfter(s.randomDuration(3*time.Second, 4*time.Second), func() {
			s.faults.planned = &planned
			change(s)
		})
	}
	for range 20 {
		r, err := simulate(t, cfg)
		if err != nil {
			report(t, r, err)
			return
		}
		if r.EventCounts["step fault at "+planned.stepName] > 0 {
			return
		}
		cfg.Seed++
	}
	t.Fatal("no run reached the step: the test exercised nothing")
}

// report fails the test, and writes the history to a temporary directory.
func report(t *testing.T, r *Report, err error) {
	t.Helper()
	dir, dirErr := os.MkdirTemp("", fmt.Sprintf("sim-seed-%d-", r.Seed))
	if dirErr != nil {
		t.Fatal(err, dirErr)
	}
	again := fmt.Sprintf("-run '^%s$', with the same tags and flags, and", t.Name()) // a scenario has its own seeds
	if t.Name() == "TestSeeds" {
		again = fmt.Sprintf("-run TestSeeds -sim.seed %d -sim.runs 1 -sim.duration %s", r.Seed, *durationFlag)
	}
	t.Errorf("%v\nagain, with a trace: go test ./test/internal/sim %s -sim.trace /tmp/trace.txt\nhistory: %s",
		err, again, dir)
	f, fileErr := os.Create(filepath.Join(dir, "history.json"))
	if fileErr == nil {
		fileErr = errors.Join(history.WriteJSON(f, r.History), f.Close())
	}
	var broken *history.Violation
	if errors.As(err, &broken) && broken.Lock != "" {
		fileErr = errors.Join(fileErr, history.VisualizeFile(filepath.Join(dir, "history.html"), r.History, broken.Namespace, broken.Lock))
	}
	if fileErr != nil {
		t.Error(fileErr)
	}
}

// A seed must always give the same history, even after other runs in the same process.
// Otherwise a failure could not be repeated.
func TestSameSeedSameHistory(t *testing.T) {
	hashes := make(map[uint64]uint64)
	for range 2 {
		for seed := range max(2, seedCount(5)) {
			r, err := Run(Config{Seed: seed, FaultDuration: 10 * time.Second})
			if err != nil {
				t.Fatal(err)
			}
			if h, ok := hashes[seed]; ok && h != r.HistoryHash {
				t.Errorf("seed %d: traces with hash %x and %x", seed, h, r.HistoryHash)
			}
			hashes[seed] = r.HistoryHash
		}
	}
	if hashes[0] == hashes[1] {
		t.Error("two seeds had the same trace hash: it does not depend on the trace")
	}
}
