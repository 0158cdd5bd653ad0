//go:build curl

package e2e

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"lockd/api"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// examplePort matches the addresses of the manual's local nodes, also in a loop over $i.
var examplePort = regexp.MustCompile(`127\.0\.0\.1:([78]0[89](?:\d|\$i))`)

// localNodes is a shell in which the manual's commands start nodes, on free ports instead of those shown.
type localNodes struct {
	*manual.Shell
	t    *testing.T
	urls map[int]string // by the REST port that the manual shows
}

// newLocalNodes returns a shell for nodes with the given REST ports. A node's peer port is 1000 less. replacements are
// further pairs of old and new text.
func newLocalNodes(t *testing.T, ports []int, replacements ...string) *localNodes {
	n := &localNodes{Shell: manual.NewShell(t, proc.BuildBinary(t)), t: t, urls: make(map[int]string)}
	for _, port := range ports {
		rest := proc.FreeAddress(t)
		n.urls[port] = "http://" + rest
		n.Script(fmt.Sprintf("address[%d]=%s address[%d]=%s", port, rest, port-1000, proc.FreeAddress(t)))
	}
	n.Rewrite = func(text string) string {
		return strings.NewReplacer(replacements...).Replace(examplePort.ReplaceAllString(text, "$${address[${1}]:?}"))
	}
	return n
}

func (n *localNodes) awaitReady(port int) (url string) {
	n.t.Helper()
	proc.Eventually(n.t, proc.Patience, fmt.Sprint("the node of port ", port, " is ready"), func() bool {
		return proc.GetJSON(n.urls[port], "/readyz").StatusCode == 200
	})
	return n.urls[port]
}

// awaitMembers waits until the cluster has exactly these nodes, all active, and a leader for each of its groups.
func (n *localNodes) awaitMembers(groups int, names ...string) {
	n.t.Helper()
	proc.Eventually(n.t, proc.Patience, fmt.Sprintf("the cluster has %v and %d groups", names, groups), func() bool {
		var view api.Cluster
		stdout, _ := n.Script("lockd cluster status --output json")
		if err := json.Unmarshal([]byte(stdout), &view); err != nil {
			n.t.Fatal(err)
		}
		isActive := func(node api.Node, name string) bool { return node.Name == name && node.State == "active" }
		slices.SortFunc(view.Nodes, func(a, b api.Node) int { return strings.Compare(a.Name, b.Name) })
		return slices.EqualFunc(view.Nodes, names, isActive) && len(view.Groups) == groups &&
			!slices.ContainsFunc(view.Groups, func(g api.Group) bool { return g.Leader == "" })
	})
}
