package virtual

import (
	"bytes"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"lockd/consensus/storage/memstore"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/virtualnet"
	"lockd/sharding"
	"lockd/sharding/routing"
)

// virtualCluster is a set of nodes on one network, each with its own disk.
type virtualCluster struct {
	t               testing.TB
	network         *virtualnet.Network
	nodes           []*virtualNode
	initialMembers  []routing.Member
	configure       func(*sharding.Config) // changes the settings of each process
	clusterLogs     *clusterLogs
	endingProcesses sync.WaitGroup // processes that have crashed, while their goroutines end
}

// newVirtualCluster starts a cluster of three nodes and three data groups, and returns
// when it is ready. The test must run in a bubble, and closes the cluster at its end.
func newVirtualCluster(t testing.TB, seed uint64) *virtualCluster {
	t.Helper()
	return newConfiguredCluster(t, seed, 3, func(*sharding.Config) {})
}

// newConfiguredCluster is newVirtualCluster with any number of nodes, and with changed settings.
func newConfiguredCluster(t testing.TB, seed uint64, nodeCount int, configure func(*sharding.Config)) *virtualCluster {
	t.Helper()
	c := &virtualCluster{t: t, network: virtualnet.New(seed), configure: configure, clusterLogs: &clusterLogs{}}
	for i := range nodeCount {
		c.nodes = append(c.nodes, &virtualNode{name: fmt.Sprintf("n%d", i+1), cluster: c, disk: &virtualDisk{Store: memstore.New()}})
		c.initialMembers = append(c.initialMembers, routing.Member{Name: c.nodes[i].name, PeerAddr: c.nodes[i].name + peerPort})
	}
	t.Cleanup(c.closeCluster)
	for _, n := range c.nodes {
		n.startProcess()
	}
	c.awaitReady(10 * time.Second)
	return c
}

// closeCluster ends all processes and waits for all goroutines. It reports a fatal error
// of a process, unless the test that caused the error has received it.
func (c *virtualCluster) closeCluster() {
	c.network.HealRoutes()
	for _, n := range c.nodes {
		if p := n.currentProcess(); p != nil {
			select {
			case err := <-p.fatalError:
				c.t.Errorf("%s stopped with an error: %v", n.name, err)
			default:
			}
			n.crashProcess(false)
		}
	}
	c.endingProcesses.Wait()
	c.network.Close()
	if c.t.Failed() {
		c.t.Logf("the end of the nodes' log:\n%s", c.clusterLogs.lastLines())
	}
}

// awaitCondition waits until a condition is true, and returns how long that took.
func (c *virtualCluster) awaitCondition(limit time.Duration, description string, condition func() bool) time.Duration {
	c.t.Helper()
	began := time.Now()
	proc.Eventually(c.t, limit, description, condition)
	return time.Since(began)
}

// awaitReady waits until all nodes are ready.
func (c *virtualCluster) awaitReady(limit time.Duration) time.Duration {
	c.t.Helper()
	return c.awaitCondition(limit, "all nodes are ready", func() bool {
		return !slices.ContainsFunc(c.nodes, func(n *virtualNode) bool { return !n.isReady() })
	})
}

// awaitLeader waits until a node leads the group of a namespace, and returns the node and
// its term. If two nodes believe that they lead, it returns the one with the later term.
func (c *virtualCluster) awaitLeader(namespace string) (leader *virtualNode, term uint64) {
	c.t.Helper()
	c.awaitCondition(10*time.Second, "a leader of "+namespace, func() bool {
		for _, n := range c.nodes {
			if in := n.leadingTerm(namespace); in > term {
				leader, term = n, in
			}
		}
		return term > 0
	})
	return leader, term
}

// otherNodes returns all nodes except one.
func (c *virtualCluster) otherNodes(than *virtualNode) []*virtualNode {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(n *virtualNode) bool { return n == than })
}

// clusterLogs keeps the logs of all nodes.
type clusterLogs struct {
	mu    sync.Mutex
	lines bytes.Buffer
}

func (l *clusterLogs) nodeLogger(node string) zerolog.Logger {
	return zerolog.New(l).Level(zerolog.InfoLevel).With().Str("node", node).Logger()
}

func (l *clusterLogs) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fmt.Fprintf(&l.lines, "%s %s", time.Now().Format("04:05.000"), line)
	return len(line), nil
}

// messageCount returns how often the nodes have logged a message.
func (l *clusterLogs) messageCount(message string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return bytes.Count(l.lines.Bytes(), fmt.Appendf(nil, `"message":%q}`, message))
}

// lastLines returns the end of the logs, for a failed test.
func (l *clusterLogs) lastLines() []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lines.Bytes()[max(0, l.lines.Len()-64<<10):]
}
