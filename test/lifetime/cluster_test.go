package lifetime

import (
	"context"
	"fmt"
	"log"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"

	"lockd/api"
	"lockd/client"
	"lockd/internal/testing/cgroup"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
)

const (
	nodeCount  = 5 // the fewest with which a data group can lose its majority alone
	groupCount = 3
	replicas   = 3

	restPort   = "8080" // chosen by proc.Network
	peerPort   = 7080   // likewise
	consulPort = "8500"
)

// cluster is the cluster under test. Its nodes keep their names and addresses when they are replaced
// or restored, so clients and proxies never need a new configuration.
type cluster struct {
	*proc.Cluster
	w       *world
	network *proc.Network
	binary  string                  // built from the working tree
	args    map[*proc.Node][]string // without --cluster and --join
	rest    *client.Client
	// preferred gives the nodes the CPU. A starved node is slow to notice that it is cut off, on purpose, and so costs
	// the holders behind the Service their locks. It is nil in the soak, whose floods would let the nodes starve the
	// clients, and this process, which routes their packets.
	preferred *cgroup.Group
}

// quietT sends the logs that package proc prints after a failure to a file.
type quietT struct {
	proc.T
	log *log.Logger
}

func (t quietT) Logf(format string, args ...any) { t.log.Printf(format, args...) }

// startCluster starts a cluster of an earlier release.
func startCluster(w *world, release string) *cluster {
	c := &cluster{w: w, binary: buildLockd(w.t), args: make(map[*proc.Node][]string)}
	if !soak.Enabled() {
		c.preferred = newCPUGroup(w.t)
		if err := c.preferred.RaiseCPUWeight(); err != nil {
			w.t.Fatalf("prefer the nodes: %v", err)
		}
	}
	c.network = proc.NewNetwork(w.t, nodeCount)
	c.Cluster = proc.NewCluster(quietT{w.t, w.log}, proc.Options{
		NodeCount: nodeCount,
		NodeArgs:  []string{"--groups", fmt.Sprint(groupCount), "--replicas", fmt.Sprint(replicas)},
		ArgsFor:   func(name string) []string { return []string{"--consul-listen", c.addr(name, consulPort)} },
		Network:   c.network,
		Output:    w.createLog("nodes.log"),
	})
	c.rest = client.New(c.addrs(restPort)...)
	for _, n := range c.Nodes {
		c.args[n] = slices.Clone(n.Args[:slices.Index(n.Args, "--cluster")])
		n.SetBinary(release)
	}
	c.start(c.Nodes...)
	c.awaitComplete()
	return c
}

func (c *cluster) addr(node, port string) string {
	return net.JoinHostPort(c.network.Address(node), port)
}

func (c *cluster) addrs(port string) (addrs []string) {
	for _, n := range c.Nodes {
		addrs = append(addrs, c.addr(n.Name, port))
	}
	return addrs
}

func (c *cluster) start(nodes ...*proc.Node) {
	for _, n := range nodes {
		c.w.logf("start %s", n.Name)
		n.Start()
		if c.preferred == nil {
			continue
		}
		if err := c.preferred.Add(n.ProcessID()); err != nil {
			c.w.t.Fatalf("prefer %s: %v", n.Name, err)
		}
	}
	for _, n := range nodes {
		n.AwaitReady(hangLimit)
		c.w.ledger.noteUp(n.Name)
	}
}

// kill kills nodes at the same moment.
func (c *cluster) kill(nodes ...*proc.Node) {
	c.requireRunning(nodes...)
	for _, n := range nodes {
		c.w.logf("kill %s", n.Name)
		c.w.ledger.noteDown(n.Name)
		n.Signal(syscall.SIGKILL)
	}
	for _, n := range nodes {
		n.Kill()
	}
}

func (c *cluster) running() []*proc.Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), (*proc.Node).HasExited)
}

func (c *cluster) requireRunning(nodes ...*proc.Node) {
	for _, n := range nodes {
		if n.HasExited() {
			c.w.t.Fatalf("%s exited by itself", n.Name)
		}
	}
}

// isolate cuts the links between some nodes and all other nodes. Clients still reach every node.
func (c *cluster) isolate(nodes ...*proc.Node) {
	for _, inside := range nodes {
		c.w.logf("isolate %s", inside.Name)
		for _, outside := range c.Nodes {
			if !slices.Contains(nodes, outside) {
				c.cut(inside.Name, outside.Name)
			}
		}
	}
}

func (c *cluster) cut(a, b string) {
	c.breakLink(a, b, proc.CutLink)
	c.breakLink(b, a, proc.CutLink)
}

func (c *cluster) breakLink(from, to string, how proc.LinkConditions) {
	c.w.logf("break the link from %s to %s", from, to)
	c.w.ledger.update(func(d *damage) { d.cut = append(d.cut, [2]string{from, to}) })
	c.network.SetLink(from, to, how)
}

func (c *cluster) heal() {
	c.w.logf("heal all links")
	c.network.HealLinks()
	c.w.ledger.update(func(d *damage) { d.cut = nil })
}

// erase empties the data directory of a stopped node, which then belongs to no cluster.
func (c *cluster) erase(n *proc.Node) {
	if err := os.RemoveAll(n.DataDir); err != nil {
		c.w.t.Fatal(err)
	}
	n.Args = slices.Clone(c.args[n])
}

// rejoin adds stopped nodes to the cluster as new members.
func (c *cluster) rejoin(nodes ...*proc.Node) {
	var members []string
	for _, n := range c.running() {
		members = append(members, n.PeerAddr())
	}
	for _, n := range nodes {
		c.erase(n)
		n.Args = append(n.Args, "--join", strings.Join(members, ","))
	}
	c.start(nodes...)
	c.awaitComplete()
}

func (c *cluster) view() api.Cluster { return query[api.Cluster](c.w, c.rest, "/v1/cluster") }

func (c *cluster) locate(lock string) api.NamespaceLocation {
	return query[api.NamespaceLocation](c.w, c.rest, "/v1/cluster/ring?namespace="+lockName(lock).Namespace)
}

// namespaceIn returns a namespace of a group that ordinary users do not use.
func (c *cluster) namespaceIn(group uint64) string {
	for i := range 1000 {
		if namespace := fmt.Sprint("neighbour", i); c.locate(namespace).Group == group {
			return namespace
		}
	}
	c.w.t.Fatalf("group %d has no share of the ring", group)
	return ""
}

// groupOf returns the group of a lock or a namespace, once it has a leader.
func (c *cluster) groupOf(lock string) (group api.Group) {
	c.w.await("the group of "+lock, func() bool {
		id := c.locate(lock).Group
		for _, group = range c.view().Groups {
			if group.ID == id {
				return group.Leader != "" && len(group.Replicas) > 0
			}
		}
		return false
	})
	return group
}

// followerOf returns a random voter that does not lead the group of a lock or a namespace.
func (c *cluster) followerOf(lock string) *proc.Node {
	group := c.groupOf(lock)
	return c.Node(pick(c.w.rng, slices.DeleteFunc(group.Replicas, func(n string) bool { return n == group.Leader })))
}

// handOver gives the group of a namespace another leader.
func (c *cluster) handOver(namespace string) {
	group, successor := fmt.Sprint(c.locate(namespace).Group), c.followerOf(namespace).Name
	c.w.await("a hand-over to "+successor, func() bool {
		return c.operate("cluster", "leader", group, successor) == nil
	})
}

// leaderOf returns the node that leads the group of a lock or a namespace.
func (c *cluster) leaderOf(lock string) *proc.Node {
	var name string
	c.w.await("a leader for "+lock, func() bool {
		name = c.locate(lock).Leader
		return name != ""
	})
	return c.Node(name)
}

// awaitComplete waits until all nodes are members, all groups have their replicas, and no change is
// in progress.
func (c *cluster) awaitComplete() {
	isIncomplete := func(g api.Group) bool {
		want := replicas
		if g.ID == 0 {
			want = nodeCount
		}
		return g.Leader == "" || len(g.Replicas) != want || len(g.Learners) > 0
	}
	isPending := func(change api.Change) bool { return !change.State.Ended() }
	c.w.await("the cluster is complete", func() bool {
		return !slices.ContainsFunc(query[api.ChangeList](c.w, c.rest, "/v1/cluster/changes").Changes, isPending) &&
			!slices.ContainsFunc(c.view().Groups, isIncomplete)
	})
}

// lockd runs a command of lockd, and logs its output.
func (c *cluster) lockd(args ...string) error {
	ctx, cancel := context.WithTimeout(c.w.ctx, hangLimit)
	defer cancel()
	c.w.logf("lockd %s", strings.Join(args, " "))
	cmd := exec.CommandContext(ctx, c.binary, args...)
	output, err := cmd.CombinedOutput()
	c.w.logf("lockd %s: error %v, output:\n%s", args[0], err, output)
	return err
}

// operate runs a command of lockd that talks to the nodes.
func (c *cluster) operate(args ...string) error {
	return c.lockd(append(args, "--addr", strings.Join(c.addrs(restPort), ","))...)
}
