package lifetime

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"testing"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
	"lockd/internal/testing/testenv"
)

// lastRelease is the commit with which the cluster begins its life.
const lastRelease = "d48bdb87"

var (
	seedFlag     = flag.Uint64("lifetime.seed", soak.Seed(1), "seed of the faults and the users")
	durationFlag = flag.Duration("lifetime.duration", 0, "continue with random faults until the run is this long")
	faultsFlag   = flag.String("lifetime.faults", "", "regular expression that selects faults; the upgrade always runs")
	floodFlag    = flag.Float64("lifetime.flood", soak.Size(0.005, 1), "size of floods and of large states; 1 is full")
	withoutFlag  = flag.String("lifetime.without", "", "fix to remove from the nodes; see "+withoutDir)
	releaseFlag  = flag.String("lifetime.release", "", "binary of the last release; by default built from git history")
)

func TestMain(m *testing.M) {
	testenv.UnsetLockdVariables()
	status := m.Run()
	if err := proc.RemoveBinary(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		status = 1
	}
	os.Exit(status)
}

// A cluster of the last release is upgraded, and then suffers each selected fault once, and random ones for
// the rest of the duration.
func TestLifetime(t *testing.T) {
	selected := selectFaults(t)
	seed := *seedFlag
	t.Logf("seed: -lifetime.seed %d", seed)
	release := *releaseFlag
	if release == "" {
		release = proc.BuildCommit(t, lastRelease)
	}
	w := newWorld(t, seed, release)
	defer w.judge() // also if a fault hangs, which a violation may explain
	end := now() + *durationFlag

	w.awaitProgress()
	w.backUp()
	w.inflict(fault{name: "upgrade", run: upgrade})
	w.startBystanders()
	w.addBatchingUsers()
	counts := map[string]int{"upgrade": 1}
	for _, f := range firstRound(selected) {
		w.inflict(f)
		counts[f.name]++
	}
	for now() < end {
		f := pick(w.rng, selected)
		w.inflict(f)
		counts[f.name]++
	}
	for _, u := range w.users {
		w.await("a grant for "+u.name(), func() bool { return w.history.hasGrant(u.name(), 0) })
	}
	w.awaitBatchedGrant()
	t.Logf("faults: %v", counts)
	t.Logf("grants in batches at the relay: %d", w.relay.batchedGrants.Load())
	t.Logf("confirmed beliefs: %v", countByClient(w.history.snapshot()))
}

// inflict runs a fault, and ends the test unless the cluster recovers and no lock has had two holders.
func (w *world) inflict(f fault) {
	w.awaitBystanders()
	w.ledger.noteFault(f.name)
	if testing.Verbose() { // CI shows only the first lines of a failed test
		w.t.Logf("%.0fs: %s", now().Seconds(), f.name)
	}
	w.logf("fault %s", f.name)
	f.run(w)
	w.logf("fault %s is over", f.name)
	w.cluster.requireRunning(w.cluster.Nodes...)
	w.awaitProgress()
	if len(check(w.history.snapshot())) > 0 {
		w.t.Fatalf("the promise was broken during or after the fault %s", f.name)
	}
}

// awaitProgress waits for new grants of every lock, and to every kind of client.
func (w *world) awaitProgress() {
	subjects := slices.Clone(w.locks)
	for _, u := range w.users {
		subjects = append(subjects, string(u.kind))
	}
	w.awaitGrants(subjects...)
}

// judge reports the first violations of the history, and how the bystanders have fared.
func (w *world) judge() {
	const shown = 5
	w.t.Logf("the run ends %s", w.ledger.describeFault())
	w.stopUsers()
	w.t.Logf("%d bystanders: %s", len(w.bystanders), w.ledger.summary())
	violations := check(w.history.snapshot())
	for _, v := range violations[:min(len(violations), shown)] {
		w.t.Error(v)
	}
	if len(violations) > shown {
		w.t.Errorf("and %d more violations", len(violations)-shown)
	}
}

func countByClient(beliefs []belief) map[string]int {
	counts := make(map[string]int)
	for _, b := range beliefs {
		if b.isConfirmed() {
			counts[b.Client]++
		}
	}
	return counts
}
