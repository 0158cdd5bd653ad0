//go:build slow

package e2e

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"lockd/api"
	"lockd/internal/testing/proc"
)

// observer reads what a node knows about the members of its cluster.
type observer struct {
	t     *testing.T
	node  *proc.Node
	token string // "" in an open cluster
}

func (o observer) read(path string, document any) {
	o.t.Helper()
	a := retry(o.t, func() proc.Response { return proc.SendAs(o.t.Context(), o.token, o.node.URL, get(path)) })
	encoded, err := json.Marshal(a.Body)
	if err != nil {
		o.t.Fatal(err)
	}
	if err := json.Unmarshal(encoded, document); err != nil {
		o.t.Fatal(err)
	}
}

func (o observer) cluster() (view api.Cluster) {
	o.t.Helper()
	o.read("/v1/cluster", &view)
	return view
}

func (o observer) changes() []api.Change {
	o.t.Helper()
	var list api.ChangeList
	o.read("/v1/cluster/changes", &list)
	return list.Changes
}

// await waits until no change is pending and a condition holds. After a timeout, it logs the last state.
func (o observer) await(description string, holds func(api.Cluster) bool) {
	o.t.Helper()
	var view api.Cluster
	var changes []api.Change
	isReached := false
	defer func() {
		if !isReached {
			o.t.Logf("%s knows:\n%+v\n%+v\n%+v", o.node.Name, view.Nodes, view.Groups, changes)
		}
	}()
	proc.Eventually(o.t, 2*proc.Patience, description, func() bool {
		changes, view = o.changes(), o.cluster()
		isReached = !slices.ContainsFunc(changes, isPending) && holds(view)
		return isReached
	})
}

func isPending(c api.Change) bool { return c.State == api.ChangeQueued || c.State == api.ChangeRunning }

// awaitMembers waits until exactly these nodes are members, and all are up and active.
func (o observer) awaitMembers(nodes []*proc.Node) {
	o.t.Helper()
	o.await("the expected nodes are the members", func(view api.Cluster) bool {
		return len(view.Nodes) == len(nodes) && !slices.ContainsFunc(view.Nodes, func(n api.Node) bool {
			return !n.Up || n.State != api.NodeActive || !slices.Contains(namesOf(nodes), n.Name)
		})
	})
}

// awaitSilence waits until a node has been silent for some time.
func (o observer) awaitSilence(silent *proc.Node, least time.Duration) {
	o.t.Helper()
	o.await(silent.Name+" is silent", func(view api.Cluster) bool {
		return slices.ContainsFunc(view.Nodes, func(n api.Node) bool {
			return n.Name == silent.Name && !n.SilentSince.IsZero() && time.Since(n.SilentSince.Time) > least
		})
	})
}

// requireRemovals checks for which nodes a removal was ever queued, and in which order.
func (o observer) requireRemovals(want ...*proc.Node) {
	o.t.Helper()
	var removed []string
	for _, c := range o.changes() {
		if c.Kind == api.RemoveNode {
			removed = append(removed, c.Node)
		}
	}
	if !slices.Equal(removed, namesOf(want)) {
		o.t.Fatalf("the cluster has removed %v, want %v", removed, namesOf(want))
	}
}

func namesOf(nodes []*proc.Node) (names []string) {
	for _, n := range nodes {
		names = append(names, n.Name)
	}
	return names
}

// startTogether starts all nodes before it waits until they are ready.
func startTogether(nodes []*proc.Node) {
	for _, n := range nodes {
		n.Start()
	}
	for _, n := range nodes {
		n.AwaitReady(2 * proc.Patience) // joins run one after the other
	}
}
