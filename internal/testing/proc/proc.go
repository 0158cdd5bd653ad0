// Package proc runs lockd for tests and benchmarks as its users do: real processes with
// real disks, which a test can kill, pause and restart.
//
// A Cluster is used by one goroutine. The methods of a Node may be called from any.
package proc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// T is the part of testing.TB that this package uses. Commands can implement it too.
type T interface {
	Helper()
	Failed() bool
	Cleanup(func())
	TempDir() string
	Logf(format string, args ...any)
	Errorf(format string, args ...any)
	Fatal(args ...any)
	Fatalf(format string, args ...any)
}

// Patience is the limit of a wait that only guards against hanging. It is long enough for a busy machine.
const Patience = time.Minute

// buildDir has the binary of this process, from the first call of BuildBinary on.
var buildDir = filepath.Join(os.TempDir(), fmt.Sprint("lockd-test", rand.Uint64()))

var buildOnce = sync.OnceValues(func() (output []byte, err error) {
	if err := os.Mkdir(buildDir, 0o700); err != nil {
		return nil, err
	}
	// The system writes the new binaries to the disk much later, and would delay the fsyncs of
	// the nodes then.
	defer syscall.Sync()
	root, err := RepositoryRoot()
	if err != nil {
		return nil, err
	}
	// The go command keeps the binaries that it runs, but links those of go build each time.
	build := exec.Command("go", "run", "-exec", "cp", "lockd/cmd/lockd", filepath.Join(buildDir, "lockd"))
	build.Dir = root
	return build.CombinedOutput()
})

// BuildBinary builds lockd once per test process and returns its path. TestMain removes
// it with RemoveBinary.
func BuildBinary(t T) string {
	t.Helper()
	if output, err := buildOnce(); err != nil {
		t.Fatalf("go build: %v: %s", err, output)
	}
	return filepath.Join(buildDir, "lockd")
}

// RemoveBinary removes the binary of BuildBinary, if there is one. TestMain calls it.
func RemoveBinary() error { return os.RemoveAll(buildDir) }

// Cluster is a set of nodes that know each other.
type Cluster struct {
	Nodes   []*Node
	t       T
	options Options
}

// Node is a member of a Cluster. At most one process runs for it at a time.
type Node struct {
	Name             string
	URL              string // of the REST API
	DataDir          string
	Args             []string
	Env              []string // NAME=value, in addition to the variables of the test process
	t                T
	binaryPath       string
	peerAddr         string
	networkNamespace string                      // "": that of the test process
	maxOpenFiles     int                         // 0: as in the test process
	process          atomic.Pointer[nodeProcess] // the last one that was started
	outputTail       tailBuffer
	output           io.Writer // gets all output too; nil: none
}

// nodeProcess is one run of lockd.
type nodeProcess struct {
	*exec.Cmd
	lifetime context.Context // ends when the process has ended
}

// Options are the settings of a cluster.
type Options struct {
	NodeCount int      // 0: three nodes
	NodeArgs  []string // additional arguments of every node
	// ArgsFor, if set, returns additional arguments of one node, also of one that joins.
	ArgsFor func(name string) []string
	// DataDir returns the data directory of node i. The default is a temporary directory
	// of the test.
	DataDir func(i int) string
	// Output, if set, gets the complete output of all nodes. It must be safe for concurrent use.
	Output io.Writer
	// Network connects the nodes. The default is the loopback interface.
	Network *Network
	// MaxOpenFiles is the number of files that each process may open. The default is that of
	// the test process.
	MaxOpenFiles int
}

// StartCluster starts a cluster and waits until every node is ready. All processes are
// killed at the end of the test.
func StartCluster(t T, o Options) *Cluster {
	t.Helper()
	c := NewCluster(t, o)
	for _, n := range c.Nodes {
		n.Start()
	}
	for _, n := range c.Nodes {
		n.AwaitReady(Patience)
	}
	return c
}

// NewCluster prepares a cluster without starting its nodes. Their processes are killed at
// the end of the test.
func NewCluster(t T, o Options) *Cluster {
	t.Helper()
	c := &Cluster{t: t, options: o}
	var members []string
	for range cmp.Or(o.NodeCount, 3) {
		n := c.newNode(o)
		c.Nodes, members = append(c.Nodes, n), append(members, n.Name+"="+n.peerAddr)
	}
	for _, n := range c.Nodes {
		n.Args = append(n.Args, "--cluster", strings.Join(members, ","))
	}
	t.Cleanup(func() {
		for _, n := range c.Nodes {
			if n.HasExited() && t.Failed() {
				t.Logf("%s had exited: %v", n.Name, n.process.Load().ProcessState)
			}
			n.Kill()
			if t.Failed() {
				t.Logf("%s, the end of its log:\n%s", n.Name, n.OutputTail())
			}
		}
	})
	return c
}

// newNode prepares the node with the next number.
func (c *Cluster) newNode(o Options) *Node {
	n := &Node{Name: fmt.Sprint("n", len(c.Nodes)+1), t: c.t, binaryPath: BuildBinary(c.t), output: o.Output, maxOpenFiles: o.MaxOpenFiles}
	n.DataDir = filepath.Join(c.t.TempDir(), n.Name)
	if o.DataDir != nil {
		n.DataDir = o.DataDir(len(c.Nodes))
	}
	listen, peer, more := FreeAddress(c.t), FreeAddress(c.t), slices.Clone(o.NodeArgs)
	if o.Network != nil {
		h := o.Network.hosts[n.Name]
		listen, peer, n.networkNamespace = h.address.String()+":8080", h.address.String()+":7080", h.networkNamespace
		more = append(more, "--insecure") // its addresses are not on loopback
	}
	if o.ArgsFor != nil {
		more = append(more, o.ArgsFor(n.Name)...)
	}
	n.URL, n.peerAddr = "http://"+listen, peer
	n.Args = append([]string{"serve", "--name", n.Name, "--data-dir", n.DataDir, "--listen", listen, "--peer-listen", peer, "--log-format", "json"}, more...)
	return n
}

// JoinNewNode starts a new node that joins the cluster, and waits until it is ready. Its
// name is "n" and the next number.
func (c *Cluster) JoinNewNode() *Node {
	c.t.Helper()
	n := c.PrepareNewNode()
	n.Start()
	n.AwaitReady(Patience)
	return n
}

// PrepareNewNode is JoinNewNode without the start.
func (c *Cluster) PrepareNewNode() *Node {
	c.t.Helper()
	n := c.newNode(Options{ArgsFor: c.options.ArgsFor, Output: c.options.Output})
	n.Args = append(n.Args, c.joinArgs()...)
	c.Nodes = append(c.Nodes, n) // its process is killed at the end of the test
	return n
}

// PrepareTwin prepares a second process with the name of a node, but with its own data
// directory and addresses.
func (c *Cluster) PrepareTwin(n *Node, dir string) *Node {
	listen, peer := FreeAddress(c.t), FreeAddress(c.t)
	own := strings.NewReplacer(n.DataDir, dir, strings.TrimPrefix(n.URL, "http://"), listen, n.peerAddr, peer)
	twin := &Node{Name: n.Name, URL: "http://" + listen, DataDir: dir, t: c.t, binaryPath: n.binaryPath, peerAddr: peer}
	for _, arg := range n.Args {
		twin.Args = append(twin.Args, own.Replace(arg))
	}
	c.t.Cleanup(twin.Kill)
	return twin
}

// ReplaceRemovedNode replaces a node that has left the cluster. The new node joins with
// the same name and addresses and an empty directory. ReplaceRemovedNode returns when it
// is ready.
func (c *Cluster) ReplaceRemovedNode(n *Node) {
	c.t.Helper()
	if err := os.RemoveAll(n.DataDir); err != nil {
		c.t.Fatal(err)
	}
	n.Args = n.Args[:len(n.Args)-2] // the --cluster or --join flag
	n.Args = append(n.Args, c.joinArgs()...)
	n.Start()
	n.AwaitReady(Patience)
}

func (c *Cluster) joinArgs() []string {
	var members []string
	for _, o := range c.Nodes {
		if !o.HasExited() {
			members = append(members, o.peerAddr)
		}
	}
	return []string{"--join", strings.Join(members, ",")}
}

// FreeAddress gives out ports from firstPort on, so that test processes that run at once seldom
// try the same. Ports from 32768 on are no choice: the system gives them to outgoing connections.
var (
	firstPort = rand.Uint32N(20000)
	portsUsed atomic.Uint32
)

// FreeAddress returns a loopback address with an unused port, a different one each time. Until the end of the test,
// no other test process gets it either, although the port is unused before a node starts and while it restarts.
func FreeAddress(t T) string {
	t.Helper()
	var err error
	for range 100 {
		address := fmt.Sprint("127.0.0.1:", 10000+(firstPort+portsUsed.Add(1))%20000)
		// The UDP port with the same number serves as a lock between processes.
		var reservation net.PacketConn
		if reservation, err = net.ListenPacket("udp", address); err != nil {
			continue
		}
		var l net.Listener
		if l, err = net.Listen("tcp", address); err != nil {
			reservation.Close()
			continue
		}
		l.Close()
		t.Cleanup(func() { reservation.Close() })
		return address
	}
	t.Fatal(err)
	return ""
}

// NodeURLs returns the URLs of all REST APIs.
func (c *Cluster) NodeURLs() []string {
	var urls []string
	for _, n := range c.Nodes {
		urls = append(urls, n.URL)
	}
	return urls
}

// Node returns the node with a name, and fails the test if there is none.
func (c *Cluster) Node(name string) *Node {
	for _, n := range c.Nodes {
		if n.Name == name {
			return n
		}
	}
	c.t.Fatalf("no node %q", name)
	return nil
}

// AwaitLeader returns the node that leads the group of a namespace, as the node with this URL
// knows it. For a moment there is none, for instance after the links between nodes have closed.
func (c *Cluster) AwaitLeader(url, namespace string) *Node {
	var name string
	Eventually(c.t, Patience, "a leader of "+namespace, func() bool {
		name = LeaderOfNamespace(url, namespace)
		return name != ""
	})
	return c.Node(name)
}

// OtherNodes returns all nodes except n.
func (c *Cluster) OtherNodes(n *Node) []*Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(o *Node) bool { return o == n })
}

// PeerAddr returns the address at which other nodes connect to this one.
func (n *Node) PeerAddr() string { return n.peerAddr }

// SetBinary makes the next Start run another lockd binary.
func (n *Node) SetBinary(path string) { n.binaryPath = path }

// Start starts a process for the node.
func (n *Node) Start() {
	n.t.Helper()
	cmd := exec.Command(n.binaryPath, n.Args...)
	if n.networkNamespace != "" {
		// ip replaces itself with lockd, so the process keeps its id.
		cmd = exec.Command("ip", append([]string{"netns", "exec", n.networkNamespace, n.binaryPath}, n.Args...)...)
	}
	if n.maxOpenFiles > 0 {
		limited := fmt.Sprintf(`ulimit -n %d && exec "$0" "$@"`, n.maxOpenFiles)
		cmd = exec.Command("sh", append([]string{"-c", limited}, cmd.Args...)...)
	}
	var output io.Writer = &n.outputTail
	if n.output != nil {
		output = io.MultiWriter(output, n.output)
	}
	cmd.Stdout, cmd.Stderr = output, output
	cmd.Env = append(os.Environ(), n.Env...)
	if err := cmd.Start(); err != nil {
		n.t.Fatalf("%s: %v", n.Name, err)
	}
	lifetime, endLifetime := context.WithCancel(context.Background())
	n.process.Store(&nodeProcess{cmd, lifetime})
	go func() {
		_ = cmd.Wait() // cmd.ProcessState has the result
		endLifetime()
	}()
}

// Signal sends a signal to the process. It ignores a process that has ended.
func (n *Node) Signal(s syscall.Signal) {
	if p := n.process.Load(); p != nil {
		if err := p.Process.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
			n.t.Errorf("%s: signal %s: %v", n.Name, s, err)
		}
	}
}

// ProcessID returns the id of the last started process.
func (n *Node) ProcessID() int { return n.process.Load().Process.Pid }

// Kill sends SIGKILL and waits until the process has ended.
func (n *Node) Kill() {
	n.Signal(syscall.SIGKILL)
	if p := n.process.Load(); p != nil {
		<-p.lifetime.Done()
	}
}

// Pause sends SIGSTOP and waits until every thread has stopped. The process can still
// answer requests until Pause returns.
func (n *Node) Pause() {
	n.t.Helper()
	n.Signal(syscall.SIGSTOP)
	Eventually(n.t, Patience, n.Name+" is stopped", func() bool { return isStopped(n.ProcessID()) })
}

// Resume continues a paused process.
func (n *Node) Resume() { n.Signal(syscall.SIGCONT) }

// AwaitExit waits until the process ends by itself, and returns its exit code.
func (n *Node) AwaitExit(limit time.Duration) int {
	n.t.Helper()
	select {
	case <-n.process.Load().lifetime.Done():
	case <-time.After(limit):
		n.t.Fatalf("%s still runs after %s", n.Name, limit)
	}
	return n.process.Load().ProcessState.ExitCode()
}

// AwaitReady waits until the node reports that it is ready.
func (n *Node) AwaitReady(limit time.Duration) {
	n.t.Helper()
	deadline := time.Now().Add(limit)
	for {
		a := GetJSON(n.URL, "/readyz")
		if a.StatusCode == 200 {
			return
		}
		if n.HasExited() {
			n.t.Fatalf("%s exited (%v) before it was ready: %s", n.Name, n.process.Load().ProcessState, n.OutputTail())
		}
		if time.Now().After(deadline) {
			n.t.Fatalf("%s is not ready after %s: %+v\nit describes the cluster as %v\nwith the changes %v", n.Name, limit, a.Body, GetJSON(n.URL, "/v1/cluster").Body, GetJSON(n.URL, "/v1/cluster/changes").Body)
		}
		time.Sleep(5 * time.Millisecond) // polling interval
	}
}

// OutputTail returns the end of the output of all processes of the node.
func (n *Node) OutputTail() string {
	n.outputTail.mu.Lock()
	defer n.outputTail.mu.Unlock()
	return string(n.outputTail.buf)
}

// tailBuffer keeps the last bytes that were written to it.
type tailBuffer struct {
	mu  sync.Mutex
	buf []byte
}

const tailBytes = 64 << 10

func (l *tailBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.buf = append(l.buf, p...)
	if len(l.buf) > 2*tailBytes {
		l.buf = append(l.buf[:0], l.buf[len(l.buf)-tailBytes:]...)
	}
	return len(p), nil
}

// OutputLines returns the lines of OutputTail that contain a text.
func (n *Node) OutputLines(containing string) []string {
	var found []string
	for line := range strings.Lines(n.OutputTail()) {
		if strings.Contains(line, containing) {
			found = append(found, strings.TrimSuffix(line, "\n"))
		}
	}
	return found
}

// IsRunning tells whether a process was started and has not ended.
func (n *Node) IsRunning() bool { return n.process.Load() != nil && !n.HasExited() }

// HasExited tells whether the last started process has ended.
func (n *Node) HasExited() bool {
	p := n.process.Load()
	return p != nil && p.lifetime.Err() != nil
}
