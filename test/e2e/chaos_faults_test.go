//go:build chaos

package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
	"lockd/test/internal/faults"
	"lockd/test/internal/users"
)

var chaosFaults = flag.String("chaos.faults", "", "inject only faults whose names match this `pattern` of path.Match")

// nemesis causes faults in a cluster, one at a time.
type nemesis struct {
	*rand.Rand
	began   time.Time
	cluster *proc.Cluster
	network *proc.Network
	disk    string // a small file system with the data of the last node only
	groups  int    // number of data groups between faults
	// namespace selects the group: faults of "the leader" concern the leader of its
	// group.
	namespace string
	// hasEffect, if set, reports whether the current fault has had the effect that the test expects of it.
	hasEffect func() bool
	pausedURL string // of the leader, while it is paused
}

// fault is one kind of fault. strike causes it, waits for its duration and leaves all
// processes running; the network is repaired afterwards. An error means that the fault
// did not happen.
type fault struct {
	name   string
	strike func(n *nemesis) error
	effect faults.Effect // on the selected group
}

// pastTTL is longer than the TTL of every lease of the users.
const pastTTL = users.MaxTTL + time.Second

var (
	slow  = proc.LinkConditions{Delay: 25 * time.Millisecond, Jitter: 100 * time.Millisecond}
	lossy = proc.LinkConditions{DropRate: 0.1, DuplicateRate: 0.1}
)

// allFaults has all faults. Changes of the wall clock are missing, because they cannot be
// limited to one process. libfaketime replaces functions of libc, but Go reads the clock
// from the vDSO, even in a binary that is linked with libc. A time namespace changes only
// the monotonic clocks. The machine's own clock is also the clock of the test. The
// simulator covers these faults.
var allFaults = slices.Concat(commonFaults(), []fault{
	{"leader is paused for 0.5 s", pauseLeader(500 * time.Millisecond), faults.Disturbs},
	{"leader is paused for 2 s", pauseLeader(2 * time.Second), faults.Deposes},
	{"leader is paused for longer than every TTL", pauseLeader(pastTTL), faults.Deposes},
	{"follower is paused for longer than every TTL", pauseFollower, faults.Spares},
	{"all links slow, packets overtake each other", shape(slow), faults.Disturbs},
	{"all links lose and duplicate packets", shape(lossy), faults.Disturbs},
	{"answers to clients are lost", loseAnswers, faults.Disturbs},
	{"full disk of one node", fillDisk, faults.Disturbs},
	{"rolling restart", rollingRestart, faults.Disturbs},
	{"groups are added and removed while links fail, or a node is drained", regroup(oneOf(drain, linksFail)), faults.Disturbs},
	{"groups are added and removed, and a leader is killed", regroup(inject(faults.LeaderKilled)), faults.Disturbs},
	{"groups are added and removed, and all nodes are killed", regroup(inject(faults.AllKilled)), faults.Disturbs},
	{"a node is removed while links fail, and a new one joins", leaveWhileLinksFail, faults.Disturbs},
	{"a node is removed while another is killed, and a new one joins", leaveWhileAnotherIsKilled, faults.Disturbs},
	{"a node is killed for good, and replaced", killForGood, faults.Disturbs},
})

// forgets reports whether events from before the fault may be lost, because namespaces
// have moved or replicas are new.
func (f fault) forgets() bool {
	return strings.HasPrefix(f.name, "groups") || strings.HasPrefix(f.name, "a node")
}

// newNemesis starts a cluster of three nodes with the given number of data groups.
func newNemesis(t *testing.T, groups int) nemesis {
	t.Helper()
	n := nemesis{began: time.Now(), network: proc.NewNetwork(t, 3), disk: t.TempDir(), groups: groups}
	command(t, "mount", "-t", "tmpfs", "-o", "size=512m", "tmpfs", n.disk)
	t.Cleanup(func() { command(t, "umount", n.disk) })
	data := t.TempDir()
	n.cluster = proc.StartCluster(t, proc.Options{Network: n.network, NodeArgs: []string{"--groups", fmt.Sprint(groups)}, DataDir: func(i int) string {
		if i == 2 {
			return filepath.Join(n.disk, "n3")
		}
		return filepath.Join(data, fmt.Sprint("n", i+1))
	}})
	return n
}

// coverage tells for each situation whether a test has exercised it.
type coverage map[string]bool

func (c coverage) missing() (names []string) {
	for _, name := range slices.Sorted(maps.Keys(c)) {
		if !c[name] {
			names = append(names, name)
		}
	}
	return names
}

func (c coverage) require(t *testing.T) {
	t.Helper()
	for _, name := range c.missing() {
		t.Errorf("the test exercised too little: expected that %s", name)
	}
}

// over reports whether the test has run one full round, with each fault once, and for -chaos.duration. Clients on a
// busy machine do less in that time, so they get further rounds to exercise what is still missing.
func (n *nemesis) over(round int, exercised coverage) bool {
	const mostRounds = 10 // only ends a test that makes no progress
	if round == 0 || time.Since(n.began) < *chaosDuration {
		return false
	}
	return len(exercised.missing()) == 0 || round >= mostRounds
}

// Patterns of faults. Outside the soak, only TestChaosHistory has them all.
const (
	everyFault   = "*"
	leaderFaults = "[kl]*" // kills, and faults of leaders and their links
)

// deal returns the faults that match -chaos.faults, or else the pattern, in random order.
func (n *nemesis) deal(t *testing.T, pattern string) (dealt []fault) {
	t.Helper()
	if *chaosFaults != "" {
		pattern = *chaosFaults
	}
	for _, f := range allFaults {
		if match, err := filepath.Match(pattern, f.name); err == nil && match {
			dealt = append(dealt, f)
		}
	}
	if len(dealt) == 0 {
		t.Fatalf("no fault matches %q", pattern)
	}
	n.Shuffle(len(dealt), func(i, j int) { dealt[i], dealt[j] = dealt[j], dealt[i] })
	return dealt
}

// networkFault is the duration of a network fault. It is long enough for several
// elections.
const networkFault = 2500 * time.Millisecond

func (n *nemesis) leader() (leader *proc.Node, err error) {
	err = n.until("a node knows the leader of "+n.namespace, func() bool {
		for _, node := range n.cluster.Nodes {
			if name := proc.LeaderOfNamespace(node.URL, n.namespace); name != "" {
				leader = n.cluster.Node(name)
				return true
			}
		}
		return false
	})
	return leader, err
}

func (n *nemesis) follower() (*proc.Node, error) {
	leader, err := n.leader()
	if err != nil {
		return nil, err
	}
	others := n.cluster.OtherNodes(leader)
	return others[n.IntN(len(others))], nil
}

// last waits for the duration of a fault.
func last(d time.Duration) { <-time.After(d) }

// sustain lets a fault last for d, and on a busy machine until it has had its effect.
func (n *nemesis) sustain(d time.Duration) error {
	last(d)
	if n.hasEffect == nil || soak.Enabled() {
		return nil
	}
	return n.until("the fault has its effect", n.hasEffect)
}

func (n *nemesis) kill(nodes ...*proc.Node) error {
	for _, node := range nodes {
		node.Signal(syscall.SIGKILL)
	}
	for _, node := range nodes {
		if code := node.AwaitExit(proc.Patience); code != -1 {
			return fmt.Errorf("%s had exited with %d before it was killed", node.Name, code)
		}
	}
	if len(nodes) == len(n.cluster.Nodes) {
		last(time.Second) // no node is left to show an effect
	} else if err := n.sustain(time.Second); err != nil {
		return err
	}
	for _, node := range nodes {
		node.Start()
	}
	for _, node := range nodes {
		node.AwaitReady(proc.Patience)
	}
	return nil
}

// commonFaults returns the faults of package faults.
func commonFaults() (common []fault) {
	for _, f := range faults.Catalogue {
		common = append(common, fault{f.Name, inject(f), f.Effect})
	}
	return common
}

// inject returns the function that causes a fault of package faults.
func inject(f faults.Fault) func(*nemesis) error {
	return func(n *nemesis) error {
		leader, err := n.leader()
		if err != nil {
			return err
		}
		others, c := n.cluster.OtherNodes(leader), faultyCluster{nemesis: n}
		faults.Inject(&c, f, leader, others[n.IntN(len(others))])
		return c.err
	}
}

// faultyCluster implements faults.Cluster for one fault. Its methods wait for the duration of the fault.
type faultyCluster struct {
	*nemesis
	err error // the fault did not happen
}

func (c *faultyCluster) CrashNodes(isChosen func(*proc.Node) bool) {
	c.err = c.kill(slices.DeleteFunc(slices.Clone(c.cluster.Nodes), func(n *proc.Node) bool { return !isChosen(n) })...)
}

func (c *faultyCluster) CutLinks(isChosen func(from, to *proc.Node) bool) {
	for _, from := range c.cluster.Nodes {
		for _, to := range c.cluster.Nodes {
			if isChosen(from, to) {
				c.network.SetLink(from.Name, to.Name, proc.CutLink)
			}
		}
	}
	c.err = c.counted(dropped)
}

func pauseLeader(d time.Duration) func(*nemesis) error {
	return func(n *nemesis) error {
		leader, err := n.leader()
		if err != nil {
			return err
		}
		leader.Pause()
		n.pausedURL = leader.URL
		defer func() {
			leader.Resume()
			n.pausedURL = ""
		}()
		return n.sustain(d)
	}
}

func pauseFollower(n *nemesis) error {
	follower, err := n.follower()
	if err != nil {
		return err
	}
	follower.Pause()
	defer follower.Resume()
	return n.sustain(pastTTL)
}

// counted waits for the duration of a network fault. It returns an error if no packet was
// affected.
func (n *nemesis) counted(met func(proc.LinkCounts) int) error {
	n.network.TakeCounts()
	if err := n.sustain(networkFault); err != nil {
		return err
	}
	if counts := n.network.TakeCounts(); met(counts) == 0 {
		return fmt.Errorf("no packet was affected by the fault: %+v", counts)
	}
	return nil
}

func dropped(c proc.LinkCounts) int { return c.Dropped }

// shape gives all links the same conditions, including those to the clients.
func shape(link proc.LinkConditions) func(*nemesis) error {
	return func(n *nemesis) error {
		hosts := []string{proc.TesterHost}
		for _, node := range n.cluster.Nodes {
			hosts = append(hosts, node.Name)
		}
		for _, a := range hosts {
			for _, b := range hosts {
				if a != b {
					n.network.SetLink(a, b, link)
				}
			}
		}
		return n.counted(func(c proc.LinkCounts) int {
			if link.DropRate > 0 {
				return min(c.Dropped, c.Duplicated)
			}
			return c.Delayed
		})
	}
}

func loseAnswers(n *nemesis) error {
	for _, node := range n.cluster.Nodes {
		n.network.SetLink(node.Name, proc.TesterHost, proc.LinkConditions{DropRate: 0.5})
	}
	return n.counted(dropped)
}

// fillDisk fills the disk of the last node, which must report this and exit. It then
// frees the space and starts the node again.
func fillDisk(n *nemesis) error {
	path := filepath.Join(n.disk, "filler")
	filler, err := os.Create(path)
	if err != nil {
		return err
	}
	for err == nil {
		_, err = filler.Write(make([]byte, 1<<20))
	}
	if err := filler.Close(); err != nil {
		return err
	}
	if !errors.Is(err, syscall.ENOSPC) {
		return err
	}
	node := n.cluster.Nodes[len(n.cluster.Nodes)-1]
	writeUntilExit(node, n.cluster.OtherNodes(node)[0].URL)
	if code := node.AwaitExit(proc.Patience); code <= 0 {
		return fmt.Errorf("%s exited with %d", node.Name, code)
	}
	if len(node.OutputLines("no space left")) == 0 {
		return fmt.Errorf("%s did not say that its disk is full", node.Name)
	}
	if err := os.Remove(path); err != nil {
		return err
	}
	node.Start()
	node.AwaitReady(proc.Patience)
	return nil
}

// writeUntilExit sends large entries through url. A node with a full disk still has space in files that it reuses.
func writeUntilExit(node *proc.Node, url string) {
	large := m{"ttl": "1s", "namespace": "large", "metadata": m{"filler": strings.Repeat("x", 3000)}}
	for end := time.Now().Add(proc.Patience); !node.HasExited() && time.Now().Before(end); {
		proc.PostJSON(url, "/v1/leases", large)
	}
}

func rollingRestart(n *nemesis) error {
	var complaints []string
	for _, node := range n.cluster.Nodes {
		node.Signal(syscall.SIGTERM)
		if code := node.AwaitExit(proc.Patience); code != 0 {
			complaints = append(complaints, fmt.Sprintf("%s exited with %d on SIGTERM", node.Name, code))
		}
		node.Start()
		node.AwaitReady(proc.Patience)
	}
	if complaints != nil {
		return fmt.Errorf("%s", strings.Join(complaints, "; "))
	}
	return nil
}

// regroup adds two groups and removes them again. meanwhile runs while the namespaces
// move.
func regroup(meanwhile func(*nemesis) error) func(*nemesis) error {
	return func(n *nemesis) error {
		before, err := n.dataGroups(n.groups)
		if err != nil {
			return err
		}
		if err := n.change("POST", "/v1/cluster/groups", map[string]any{"add": 2}, meanwhile); err != nil {
			return err
		}
		after, err := n.dataGroups(n.groups + 2)
		if err != nil {
			return err
		}
		for _, id := range after {
			if !slices.Contains(before, id) {
				if err := n.change("DELETE", fmt.Sprint("/v1/cluster/groups/", id), nil, meanwhile); err != nil {
					return err
				}
			}
		}
		return nil
	}
}

func (n *nemesis) anyNode() *proc.Node {
	return n.cluster.Nodes[n.IntN(len(n.cluster.Nodes))]
}

func nothing(*nemesis) error { return nil }

// drain drains a node, and takes that back.
func drain(n *nemesis) error {
	path := "/v1/cluster/nodes/" + n.anyNode().Name + "/drain"
	if err := n.change("POST", path, nil, nothing); err != nil {
		return err
	}
	return n.change("DELETE", path, nil, nothing)
}

// oneOf returns a fault that causes a random one of the given faults.
func oneOf(strikes ...func(*nemesis) error) func(*nemesis) error {
	return func(n *nemesis) error { return strikes[n.IntN(len(strikes))](n) }
}

// linksFail causes a random network fault for a while.
func linksFail(n *nemesis) error {
	defer n.network.HealLinks()
	return oneOf(
		inject(faults.LeaderCutOff), inject(faults.LeaderDeaf), inject(faults.LeaderMute),
		shape(slow), shape(lossy),
	)(n)
}

func leaveWhileLinksFail(n *nemesis) error { return n.renew(n.anyNode(), linksFail) }

func leaveWhileAnotherIsKilled(n *nemesis) error {
	leaves := n.anyNode()
	others := n.cluster.OtherNodes(leaves)
	return n.renew(leaves, func(*nemesis) error { return n.kill(others[n.IntN(len(others))]) })
}

func killForGood(n *nemesis) error {
	dies := n.anyNode()
	dies.Kill()
	return n.renew(dies, nothing)
}

// renew replaces a node by a new one with the same name. In between, the groups have one
// replica less than configured.
func (n *nemesis) renew(node *proc.Node, meanwhile func(*nemesis) error) error {
	if err := n.change("DELETE", "/v1/cluster/nodes/"+node.Name+"?force=true", nil, meanwhile); err != nil {
		return err
	}
	if code := node.AwaitExit(proc.Patience); code >= 0 && len(node.OutputLines("was removed from the cluster")) == 0 {
		return fmt.Errorf("%s exited with %d and did not say that it was removed", node.Name, code)
	}
	n.cluster.ReplaceRemovedNode(node)
	return n.until(node.Name+" has its replicas", func() bool {
		changes, _ := proc.GetJSON(node.URL, "/v1/cluster/changes").Body["changes"].([]any)
		if len(changes) == 0 {
			return false
		}
		last := changes[len(changes)-1].(map[string]any)
		return last["kind"] == "add_node" && last["node"] == node.Name && last["state"] == "done"
	})
}

// changeLimit is the time limit of a change during faults.
var changeLimit = promised(40 * time.Second)

// change requests a change of the cluster and waits for its end.
func (n *nemesis) change(method, path string, body any, meanwhile func(*nemesis) error) error {
	var id string
	key := fmt.Sprint("change-", n.Uint64())
	if err := n.until("the change is accepted", func() bool {
		a := proc.SendRequest(context.Background(), method, n.anyURL(), path, body, key)
		id = a.StringField("change")
		return a.StatusCode == 202
	}); err != nil {
		return err
	}
	if err := meanwhile(n); err != nil {
		return err
	}
	var last proc.Response
	if err := n.until("the change is done", func() bool {
		last = proc.GetJSON(n.anyURL(), "/v1/cluster/changes/"+id)
		return last.StringField("state") == "done"
	}); err != nil {
		return fmt.Errorf("%w: %+v", err, last)
	}
	return nil
}

func (n *nemesis) anyURL() string {
	return n.anyNode().URL
}

func (n *nemesis) until(description string, done func() bool) error {
	for began := time.Now(); !done(); last(50 * time.Millisecond) {
		if time.Since(began) > changeLimit {
			return fmt.Errorf("not within %s: %s", changeLimit, description)
		}
	}
	return nil
}

// dataGroups returns the data groups as soon as a node lists the given number of them. A
// node that was disconnected or killed may not know the latest groups yet.
func (n *nemesis) dataGroups(count int) (ids []float64, err error) {
	err = n.until(fmt.Sprintf("a node lists %d groups", count), func() bool {
		ids = nil
		groups, _ := proc.GetJSON(n.anyURL(), "/v1/cluster").Body["groups"].([]any)
		for _, one := range groups {
			if id := one.(map[string]any)["id"].(float64); id != 0 {
				ids = append(ids, id)
			}
		}
		return len(ids) == count
	})
	return ids, err
}
