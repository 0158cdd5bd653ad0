//go:build slow

package e2e

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"lockd/api"
	"lockd/internal/testing/proc"
)

// quickRepairs are the arguments of all nodes, also of those that join: any of them can lead.
func quickRepairs(string) []string { return []string{"--groups", "12", "--replace-after", "10s"} }

// Nodes join a cluster of three and die, one after the other, as under an autoscaler whose
// containers have no volume. The three founders go on serving every namespace, and at last all
// dead nodes can be removed.
func TestNodesThatJoinAndDie(t *testing.T) {
	parallelUnlessTimed(t)
	for _, pause := range []time.Duration{0, 8 * time.Second} {
		t.Run(fmt.Sprintf("%s between them", pause), func(t *testing.T) {
			parallelUnlessTimed(t)
			c := proc.StartCluster(t, proc.Options{ArgsFor: quickRepairs})
			founders := slices.Clone(c.Nodes)
			e := newElastic(t, c, 36)
			stop := e.start(4)
			var dead []*proc.Node
			f := e.measure(func() {
				for range 3 {
					n := c.JoinNewNode()
					n.Kill()
					dead = append(dead, n)
					<-time.After(pause) // the death is noticed, or not
				}
			})
			t.Logf("%d nodes joined and died: %s", len(dead), f)
			for _, n := range dead {
				e.change("DELETE", "/v1/cluster/nodes/"+n.Name+"?force=true", nil)
			}
			stop()
			e.report()
			e.awaitVoters(3, founders...)
		})
	}
}

// awaitVoters waits until each group has that number of voters, all of them on the given nodes.
func (e *elastic) awaitVoters(count int, of ...*proc.Node) {
	e.t.Helper()
	var wrong string
	limit := time.Now().Add(time.Minute)
	for wrong = "?"; wrong != ""; time.Sleep(100 * time.Millisecond) {
		wrong = ""
		groups, _ := proc.GetJSON(of[0].URL, "/v1/cluster").Body["groups"].([]any)
		for _, g := range groups {
			voters, _ := g.(m)["replicas"].([]any)
			if len(voters) != count || slices.ContainsFunc(voters, func(v any) bool {
				return !slices.ContainsFunc(of, func(n *proc.Node) bool { return n.Name == v })
			}) {
				wrong = fmt.Sprintf("the voters of group %v are %v", g.(m)["id"], voters)
			}
		}
		if time.Now().After(limit) {
			e.t.Fatal(wrong)
		}
	}
}

// A node that dies for good loses its replicas to others, without being asked for. When it returns,
// it gets new ones.
func TestDeadNodeIsReplacedByItself(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{NodeCount: 4, ArgsFor: quickRepairs})
	e := newElastic(t, c, 64)
	e.awaitJoined("n4")
	stop := e.start(64)
	dead := c.Nodes[1]
	e.serve(c.OtherNodes(dead)...)
	dead.Kill()
	proc.Eventually(t, proc.Patience, "other leaders", func() bool {
		groups, _ := proc.GetJSON(c.Nodes[0].URL, "/v1/cluster").Body["groups"].([]any)
		return len(groups) > 0 && !slices.ContainsFunc(groups, func(g any) bool { return g.(m)["leader"] == "" || g.(m)["leader"] == dead.Name })
	})
	f := e.measure(func() { e.awaitVoters(3, c.OtherNodes(dead)...) })
	t.Logf("%s was replaced: %s", dead.Name, f)
	if f.p99() > promised(600*time.Millisecond) { // twice the goal
		t.Errorf("1 %% of the clients waited longer than %s", f.p99())
	}
	dead.Start()
	dead.AwaitReady(proc.Patience)
	proc.Eventually(t, time.Minute, "the node that returned has replicas", func() bool {
		groups, _ := proc.GetJSON(c.Nodes[0].URL, "/v1/cluster").Body["groups"].([]any)
		return slices.ContainsFunc(groups, func(g any) bool {
			voters, _ := g.(m)["replicas"].([]any)
			return g.(m)["id"] != 0.0 && slices.Contains(voters, any(dead.Name))
		})
	})
	changes, _ := proc.GetJSON(c.Nodes[0].URL, "/v1/cluster/changes").Body["changes"].([]any)
	if repairs := len(slices.DeleteFunc(changes, func(c any) bool { return c.(m)["kind"] != "repair" || c.(m)["node"] != dead.Name })); repairs != 2 {
		t.Errorf("%d repairs are listed: %v", repairs, changes)
	}
	stop()
	e.report()
}

// Nodes join, crash, return and die for good, in any order, as long as the cluster says that it
// tolerates one more failure. Every namespace is served all the time, and no lock is granted twice.
func TestNodesComeAndGo(t *testing.T) {
	parallelUnlessTimed(t)
	const mostNodes, mostDead = 10, 3
	const kinds = 4 // each kind of event happens at least once
	c := proc.StartCluster(t, proc.Options{ArgsFor: quickRepairs})
	e := newElastic(t, c, 36)
	stop := e.start(4)
	up := slices.Clone(c.Nodes)
	var dead []*proc.Node
	counts := map[string]int{}
	random := rand.New(rand.NewPCG(newSeed(t), 0))
	for end := time.Now().Add(*chaosDuration); len(counts) < kinds || time.Now().Before(end); {
		e.serve(up...)
		awaitTolerance(t, up[0].URL)
		victim := random.IntN(len(up))
		switch n := up[victim]; {
		case len(up) < 4 || len(up)+len(dead) < mostNodes && random.IntN(3) == 0:
			counts["joined"]++
			up = append(up, c.JoinNewNode())
		case len(dead) == mostDead || len(dead) > 0 && random.IntN(3) == 0:
			counts["removed"]++
			e.change("DELETE", "/v1/cluster/nodes/"+dead[0].Name+"?force=true", nil)
			dead = dead[1:]
		case random.IntN(2) == 0:
			counts["died"]++
			up = slices.Delete(up, victim, victim+1)
			e.serve(up...)
			n.Kill()
			awaitNodeDown(t, up[0].URL, n.Name) // until then, the cluster counts it among the nodes that may fail
			dead = append(dead, n)
		default:
			counts["crashed"]++
			e.serve(slices.Delete(slices.Clone(up), victim, victim+1)...)
			n.Kill()
			<-time.After(time.Duration(random.Int64N(int64(15 * time.Second)))) // it may be replaced meanwhile, or not
			n.Start()
			n.AwaitReady(proc.Patience)
		}
	}
	t.Logf("nodes: %v", counts)
	stop()
	e.report()
}

func awaitNodeDown(t *testing.T, url, name string) {
	t.Helper()
	proc.Eventually(t, proc.Patience, name+" is known to be down", func() bool {
		v, ok := clusterView(url)
		return ok && !slices.ContainsFunc(v.Nodes, func(n api.Node) bool { return n.Name == name && n.Up })
	})
}

// awaitTolerance waits until a cluster tolerates a failure.
func awaitTolerance(t *testing.T, url string) {
	t.Helper()
	for end := time.Now().Add(time.Minute); toleratedFailures(url) < 1; time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			v, changes := proc.GetJSON(url, "/v1/cluster").Body, proc.GetJSON(url, "/v1/cluster/changes").Body
			t.Fatalf("after a minute, the cluster tolerates no failure:\n%v\n%v\n%v", v["nodes"], v["groups"], changes)
		}
	}
}

func toleratedFailures(url string) int {
	if v, ok := clusterView(url); ok {
		return v.ToleratedFailures()
	}
	return -1
}

// clusterView returns the cluster as a node knows it, or false if it does not answer.
func clusterView(url string) (v api.Cluster, ok bool) {
	encoded, err := json.Marshal(proc.GetJSON(url, "/v1/cluster").Body)
	return v, err == nil && json.Unmarshal(encoded, &v) == nil && len(v.Nodes) > 0
}

// One node becomes two, and the second one dies. The first one goes on.
func TestSecondNodeOnlyLearns(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{NodeCount: 1})
	first := c.Nodes[0]
	second := c.JoinNewNode()
	e := newElastic(t, c, 8)
	e.awaitJoined(second.Name)
	e.awaitVoters(1, first)
	proc.Eventually(t, proc.Patience, "it says what two nodes are worth", func() bool { return len(second.OutputLines("two nodes tolerate no failure")) > 0 })
	second.Kill()
	e.serve(first)
	for i := range e.locks {
		e.pair(i)
	}
	e.mustBeSound()
	if f := e.collect(); f.longest() > promised(time.Second) || len(f.retried) > 0 {
		t.Errorf("%s", f)
	}
}
