// Package consultest takes locks of lockd with the official Go client of Consul and, with the build tag python, with
// python-consul and tooz.
//
// It is a module of its own, so that lockd does not depend on the Go client.
package consultest

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/testenv"
)

// patience only guards against hanging.
const patience = time.Minute

func TestMain(m *testing.M) {
	testenv.UnsetLockdVariables()
	// The tests mostly wait, so more of them than there are cores can run at once.
	if err := flag.Set("test.parallel", "4"); err != nil {
		panic(err)
	}
	status := m.Run()
	if err := proc.RemoveBinary(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		status = 1
	}
	os.Exit(status)
}

// node is a lockd process.
type node struct {
	*proc.Node
	consulAddr string
}

// startCluster starts a cluster and returns when all nodes are ready. The processes are
// killed at the end of the test.
func startCluster(t *testing.T, size int) []*node {
	t.Helper()
	var nodes []*node
	for _, n := range proc.NewCluster(t, proc.Options{NodeCount: size}).Nodes {
		addr := proc.FreeAddress(t)
		n.Args = append(n.Args, "--consul-listen", addr)
		n.Start()
		nodes = append(nodes, &node{n, addr})
	}
	for _, n := range nodes {
		n.AwaitReady(patience)
	}
	return nodes
}

// client returns a client with Consul's default settings.
func (n *node) client(t *testing.T) *api.Client {
	t.Helper()
	c, err := api.NewClient(&api.Config{Address: n.consulAddr})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// post sends a request to the REST API, which must succeed.
func (n *node) post(t *testing.T, path, body string) {
	t.Helper()
	proc.PostJSON(n.URL, path, json.RawMessage(body)).RequireStatus(t, 200)
}

// leaderOfKeys returns the name of the node that leads the group of all keys, or "".
func (n *node) leaderOfKeys() string { return proc.LeaderOfNamespace(n.URL, "consul") }

// await polls a condition.
func await(t *testing.T, condition string, holds func() bool) {
	t.Helper()
	proc.Eventually(t, patience, condition, holds)
}
