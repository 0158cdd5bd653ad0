//go:build slow && chaos && soak

package e2e

import (
	"slices"
	"sync"
	"testing"
	"time"

	"lockd/internal/testing/proc"
)

const (
	unreachableFor = 30 * time.Second
	// crashedFor outlasts the five seconds after which a node counts as down during a join.
	crashedFor = 10 * time.Second
	dnsOutage  = time.Minute
)

// A script replaces all machines of a secured cluster, and knows nothing but /readyz. The first newcomer is
// unreachable, and the others crash. DNS fails from the crash of the second one on, so that one restarts without it.
// No holder may lose its lock.
//
// No newcomer may be ready without votes, and no group may have fewer than three voters. The machines are replaced once
// under new names, and once under the same names with rejoin-if-empty.
//
// The test runs its own name server, which can fail or hang (proc.NameServer). Each node finds it through a resolv.conf
// in its own mount namespace. So the test needs root: go test -tags slow,chaos,soak -run ScriptReplaces ./test/e2e
func TestScriptReplacesAllMachines(t *testing.T) {
	t.Parallel()
	for name, keepsNames := range map[string]bool{"new names": false, "same names": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := &replacement{namedSite: startNamedSite(t, 3, 3), keepsNames: keepsNames}
			t.Cleanup(r.faults.Wait)
			holders := startTeam(t, r.Cluster, r.credentials)
			for i, fault := range []func(*proc.Node){
				r.stayUnreachable,
				r.crashAsDNSFails,
				r.crash,
			} {
				r.replace(r.Nodes[i], r.Nodes[3+i], fault)
			}
			r.faults.Wait()
			holders.finish(time.Now())
		})
	}
}

// replacement is the script, and the faults that it knows nothing about.
type replacement struct {
	*namedSite
	keepsNames bool
	faults     sync.WaitGroup
}

// replace is one step of the script. Members cannot connect to the newcomer until fault lets them, so that it always
// strikes before the join is complete. It is called when the cluster has admitted the newcomer.
func (r *replacement) replace(old, newcomer *proc.Node, fault func(*proc.Node)) {
	r.t.Helper()
	began := time.Now()
	member := newcomer.Name
	if r.keepsNames {
		member = old.Name
		r.terminate(old)
		r.install(newcomer, member, append(r.joinArgs(), "--rejoin-if-empty")...)
	} else {
		r.install(newcomer, member, r.joinArgs()...)
	}
	isWitness := func(n *proc.Node) bool { return n.IsRunning() && n != old }
	witness := r.Nodes[slices.IndexFunc(r.Nodes, isWitness)]
	r.setInbound(newcomer, proc.CutLink)
	newcomer.Start()
	r.faults.Go(func() {
		if r.awaitAdmission(newcomer, witness) {
			fault(newcomer)
		}
	})
	proc.Eventually(r.t, dnsOutage+2*proc.Patience, newcomer.Name+" is ready", func() bool {
		r.requireThreeVoters(witness)
		return r.t.Failed() || proc.GetJSON(newcomer.URL, "/readyz").StatusCode == 200
	})
	if r.t.Failed() {
		r.t.FailNow()
	}
	r.requireVotes(newcomer, member)
	r.terminate(old)
	r.t.Logf("%s has replaced %s in %s", newcomer.Name, old.Name, time.Since(began).Round(time.Second))
}

// requireVotes checks what /readyz has promised. The holders alone would often miss a newcomer that is ready too early,
// because it gets its votes a moment later.
func (r *replacement) requireVotes(newcomer *proc.Node, member string) {
	r.t.Helper()
	groups, votes := r.votersOfGroups(newcomer), 0
	for _, voters := range groups {
		if slices.Contains(voters, any(member)) {
			votes++
		}
	}
	if votes == 0 || r.keepsNames && votes < len(groups) {
		r.t.Fatalf("%s is ready with %d votes in the groups %v", newcomer.Name, votes, groups)
	}
}

// requireThreeVoters checks that no grant depends on a single disk, as it would in a group with fewer voters.
func (r *replacement) requireThreeVoters(witness *proc.Node) {
	r.t.Helper()
	groups := r.votersOfGroups(witness)
	// A node that has no replica of a group may not know its voters.
	if slices.ContainsFunc(groups, func(voters []any) bool { return len(voters) > 0 && len(voters) < 3 }) {
		r.t.Fatalf("%s reports the voters %v", witness.Name, groups)
	}
}

func (r *replacement) votersOfGroups(askedAt *proc.Node) (groups [][]any) {
	r.t.Helper()
	cluster := retry(r.t, func() proc.Response { return r.send(askedAt, get("/v1/cluster")) })
	for _, group := range cluster.Body["groups"].([]any) {
		voters, _ := group.(m)["replicas"].([]any)
		groups = append(groups, voters)
	}
	return groups
}

// terminate leaves a black hole at a machine's peer address.
func (r *replacement) terminate(machine *proc.Node) {
	r.setInbound(machine, proc.CutLink)
	machine.Kill()
}

// awaitAdmission returns false if the test has ended first.
func (r *replacement) awaitAdmission(newcomer, witness *proc.Node) bool {
	for r.sleep(200 * time.Millisecond) {
		if r.isMember(newcomer, witness) {
			return true
		}
	}
	return false
}

func (r *replacement) stayUnreachable(n *proc.Node) {
	r.sleep(unreachableFor)
	r.setInbound(n, proc.LinkConditions{})
}

func (r *replacement) crash(n *proc.Node) {
	n.Kill()
	r.setInbound(n, proc.LinkConditions{})
	if r.sleep(crashedFor) {
		n.Start()
	}
}

func (r *replacement) crashAsDNSFails(n *proc.Node) {
	r.sleep(2 * time.Second) // in which it stores its membership, and calls the others
	r.faults.Go(r.failDNS)
	r.crash(n)
}

func (r *replacement) failDNS() {
	for _, condition := range []proc.DNSCondition{proc.DNSHangs, proc.DNSFails} {
		r.dns.SetCondition(condition)
		r.sleep(dnsOutage / 2)
	}
	r.dns.SetCondition(proc.DNSWorks)
}

// sleep returns false if the test has ended first.
func (r *replacement) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-r.t.Context().Done():
		return false
	}
}
