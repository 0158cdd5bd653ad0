package virtual

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/internal/testing/soak"
)

var homeRoundsFlag = flag.Uint64("virtual.rounds", soak.Size(size[uint64](1, 6), 100),
	"how many rounds of random requests under leases at home and elsewhere, each with the next seed")

const (
	lockNamespace = "jobs"
	// The pairs of a round share a cluster and its disturbances, because those take most of the time.
	pairsPerRound = 12
	stepsPerRound = 24
	// stepTime is enough for all effects of a request in an undisturbed cluster.
	stepTime = 400 * time.Millisecond
	// recoveryTime is enough for an election, and for the removal of waits whose requests were lost.
	recoveryTime = 4 * time.Second
)

// A lease behaves the same wherever it lives. Pairs of programs send the same random requests. One has its leases in
// the namespace of the locks, the other in a namespace of another group. They must get the same responses and see the
// same locks and leases after each step, while leaders change, nodes restart and namespaces move. In the end, no group
// may store anything.
//
// Only ids, times, the values of tokens and the text of errors may differ.
func TestLeaseBehavesTheSameInEveryGroup(t *testing.T) {
	seen := make(map[string]int)
	for seed := *seedFlag; seed < *seedFlag+*homeRoundsFlag && !t.Failed(); seed++ {
		t.Logf("again: go test ./test/internal/virtual -run %s -virtual.seed %d -virtual.rounds 1", t.Name(), seed)
		inBubble(t, func(t *testing.T) { newHomeRound(t, seed).run(seen) })
	}
	t.Logf("responses: %v", seen)
	for _, outcome := range []string{
		"granted", "granted after a wait", "lock_held", "mode_conflict", "not_holder", "lease_not_found", "withdrawn",
	} {
		if seen[outcome] == 0 && !t.Failed() {
			t.Errorf("no response was %s: the test exercised too little", outcome)
		}
	}
}

// homeRound is one cluster with pairs of programs.
type homeRound struct {
	*virtualCluster
	random    *rand.Rand
	operator  *virtualClient
	elsewhere string // the home of the leases of every second program
	pairs     []*programPair
}

// programPair is two programs that differ only in the home of their leases.
type programPair struct {
	atHome, elsewhere *lockProgram
	random            *rand.Rand
	script            []string // the steps so far
	lastStep          programStep
	hasDiffered       bool
}

func (p *programPair) perform(step programStep) {
	p.script, p.lastStep = append(p.script, step.String()), step
	p.atHome.perform(step)
	p.elsewhere.perform(step)
}

func newHomeRound(t *testing.T, seed uint64) *homeRound {
	c := newVirtualCluster(t, seed)
	r := &homeRound{virtualCluster: c, random: rand.New(rand.NewPCG(seed, 0)), operator: c.newClient("operator")}
	for i := 0; r.elsewhere == "" || r.groupOf(r.elsewhere) == r.groupOf(lockNamespace); i++ {
		r.elsewhere = fmt.Sprint("elsewhere-", seed, "-", i)
	}
	client := c.newClient("programs")
	for i := range uint64(pairsPerRound) {
		r.pairs = append(r.pairs, &programPair{
			atHome:    newLockProgram(c, client, fmt.Sprint("near", i), lockNamespace),
			elsewhere: newLockProgram(c, client, fmt.Sprint("afar", i), r.elsewhere),
			random:    rand.New(rand.NewPCG(seed, 1+i)),
		})
	}
	return r
}

func (r *homeRound) run(seen map[string]int) {
	disturbances := make([]*disturbance, stepsPerRound)
	for i, step := range r.random.Perm(stepsPerRound - 4)[:len(homeDisturbances)] {
		disturbances[4+step] = &homeDisturbances[i] // the first steps fill the queues
	}
	for _, d := range disturbances {
		for _, p := range r.pairs {
			p.perform(drawStep(p.random))
		}
		time.Sleep(stepTime)
		r.comparePairs()
		r.endDefaultDelays()
		if d == nil {
			continue
		}
		for _, p := range r.pairs {
			p.script = append(p.script, d.name)
		}
		d.happen(r)
		time.Sleep(recoveryTime)
		r.comparePairs()
	}
	r.forEachProgram(func(p *lockProgram) { p.finish() })
	for _, p := range r.pairs {
		p.elsewhere.countOutcomes(seen)
	}
	r.requireEmptyGroups()
}

// endDefaultDelays opens the locks that the last step has released by force without a lock-delay. They are closed
// for the TTL, which ends during the round, and at two different times: the delay of a remote lease begins a round trip
// later, so the crash of a leader can fall between the two checkpoints (R25).
func (r *homeRound) endDefaultDelays() {
	hasOpened := false
	for _, p := range r.pairs {
		if s := p.lastStep; s.action == "force-release" && s.options["lock_delay"] == nil {
			p.perform(programStep{action: s.action, locks: s.locks, options: requestBody{"lock_delay": "0s"}})
			hasOpened = true
		}
	}
	if hasOpened {
		time.Sleep(stepTime)
		r.comparePairs()
	}
}

func (r *homeRound) forEachProgram(do func(*lockProgram)) {
	var programs sync.WaitGroup
	for _, p := range r.pairs {
		programs.Go(func() { do(p.atHome) })
		programs.Go(func() { do(p.elsewhere) })
	}
	programs.Wait()
}

// comparePairs reports the first difference of each pair.
func (r *homeRound) comparePairs() {
	r.forEachProgram((*lockProgram).observe)
	for _, p := range r.pairs {
		want, got := p.atHome.observed, p.elsewhere.observed
		if p.hasDiffered || slices.Equal(want, got) {
			continue
		}
		p.hasDiffered = true
		r.t.Errorf("after these steps:\n  %s\nat home:\n  %s\nelsewhere:\n  %s",
			strings.Join(p.script, "\n  "), linesMissingIn(got, want), linesMissingIn(want, got))
	}
}

func linesMissingIn(others, lines []string) string {
	missing := slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return slices.Contains(others, line) })
	return strings.Join(missing, "\n  ")
}

// requireEmptyGroups waits until the groups have forgotten the last idempotency key, and all other records.
func (r *homeRound) requireEmptyGroups() {
	var left []string
	for range 40 {
		left = nil
		for _, n := range r.nodes {
			for _, s := range n.currentProcess().clusterNode.GroupSamples() {
				if s.IsLeading && s.State.Bytes > 0 {
					left = append(left, fmt.Sprintf("group %d: %+v", s.Group, s.State))
				}
			}
		}
		if len(left) == 0 {
			return
		}
		time.Sleep(10 * time.Second)
	}
	r.t.Errorf("all leases have ended, but records are left:\n%s", strings.Join(left, "\n"))
}

// disturbance happens to the whole cluster between two steps.
type disturbance struct {
	name   string
	happen func(*homeRound)
}

var homeDisturbances = []disturbance{
	{"the leaders change", func(r *homeRound) {
		r.transferLeader(lockNamespace)
		r.transferLeader(r.elsewhere)
	}},
	{"the leader of the locks restarts", func(r *homeRound) { r.restartLeader(lockNamespace) }},
	{"the leader of the other home restarts", func(r *homeRound) { r.restartLeader(r.elsewhere) }},
	{"the node with the programs' connections restarts", func(r *homeRound) {
		r.forEachProgram((*lockProgram).disconnectWaitsAfterLoss)
		r.restart(r.nodes[0])
	}},
	{"the locks move", func(r *homeRound) { r.replaceGroup(lockNamespace) }},
	{"the other home moves", func(r *homeRound) { r.replaceGroup(r.elsewhere) }},
	{"the first leases are no longer renewed", func(r *homeRound) {
		r.forEachProgram((*lockProgram).abandonFirstLease)
		time.Sleep(programTTL + programLockDelay)
	}},
}

// operate sends a request of the operator, which must succeed, and returns the body of the response.
func (r *homeRound) operate(method, path string, body any) map[string]any {
	r.t.Helper()
	status, fields := r.operator.sendForFields(r.t.Context(), r.nodes[0], method, path, "", body)
	if status/100 != 2 {
		r.t.Fatalf("%s %s: %d %v", method, path, status, fields)
	}
	return fields
}

func (r *homeRound) groupOf(namespace string) any {
	return r.operate(http.MethodGet, "/v1/cluster/ring?namespace="+namespace, nil)["group"]
}

// transferLeader makes another node than the first one the new leader of a namespace, and returns it.
func (r *homeRound) transferLeader(namespace string) *virtualNode {
	next := r.nodes[1]
	if leader, _ := r.awaitLeader(namespace); leader == next {
		next = r.nodes[2]
	}
	path := fmt.Sprintf("/v1/cluster/groups/%v/leader", r.groupOf(namespace))
	r.operate(http.MethodPost, path, requestBody{"node": next.name})
	return next
}

func (r *homeRound) restartLeader(namespace string) {
	leader := r.transferLeader(namespace)
	time.Sleep(stepTime)
	r.restart(leader)
}

func (r *homeRound) restart(n *virtualNode) {
	n.crashProcess(false)
	time.Sleep(time.Second)
	r.repair()
}

// replaceGroup adds a group and removes that of a namespace. The locks and the other home can thus meet in one group,
// and part again.
func (r *homeRound) replaceGroup(namespace string) {
	r.awaitChange(r.operate(http.MethodPost, "/v1/cluster/groups", requestBody{"add": 1}))
	r.awaitChange(r.operate(http.MethodDelete, fmt.Sprint("/v1/cluster/groups/", r.groupOf(namespace)), nil))
}

func (r *homeRound) awaitChange(accepted map[string]any) {
	r.awaitCondition(time.Minute, "the change is done", func() bool {
		return r.operate(http.MethodGet, fmt.Sprint("/v1/cluster/changes/", accepted["change"]), nil)["state"] == "done"
	})
}
