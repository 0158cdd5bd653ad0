package virtual

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"lockd/api"
	"lockd/consensus/transport"
	"lockd/httpapi"
	"lockd/httpapi/guard"
	"lockd/internal/testing/virtualnet"
	"lockd/metrics"
	"lockd/sharding"
	"lockd/sharding/systemgroup"
)

// The default settings of cmd/lockd, except for snapshotBytes: it is small, so that every
// run takes snapshots.
const (
	heartbeatInterval = 100 * time.Millisecond
	electionTimeout   = 500 * time.Millisecond
	snapshotBytes     = 16 << 10
)

const (
	restPort = ":80"
	peerPort = ":7000"
)

// virtualNode is a host with its disk and its current process, if any.
type virtualNode struct {
	name    string
	movedTo string // the host part of its addresses, if that is not its name
	cluster *virtualCluster
	disk    *virtualDisk
	process atomic.Pointer[nodeProcess]
}

// nodeProcess is one run of lockd, without metrics, flags and signals.
type nodeProcess struct {
	networkInterface *virtualnet.Interface
	disk             *virtualDisk
	clusterNode      *sharding.Node
	meter            virtualMeter
	stopMonitor      func()
	restAPI          *httpapi.Server
	httpServer       *http.Server
	serverConns      sync.WaitGroup // one for the listener, and one for each open connection
	fatalError       chan error     // gets the error with which a real process would exit
}

// host returns the host part of the node's addresses.
func (n *virtualNode) host() string { return cmp.Or(n.movedTo, n.name) }

// startProcess starts a process. The node is not ready yet when startProcess returns.
func (n *virtualNode) startProcess() {
	c := n.cluster
	// All processes start at a multiple of the heartbeat interval. This is the worst case
	// for elections, so nodes must not tick at the same moments.
	time.Sleep(heartbeatInterval - time.Duration(time.Now().UnixNano())%heartbeatInterval)
	p := &nodeProcess{networkInterface: c.network.AttachHost(n.name), disk: n.disk, fatalError: make(chan error, 1)}
	fatal := func(err error) {
		select {
		case p.fatalError <- err:
		default: // only the first error counts
		}
	}
	log := c.clusterLogs.nodeLogger(n.name)
	config := sharding.Config{
		Name: n.name, Hello: transport.Hello{Listen: n.host() + restPort, PeerListen: n.host() + peerPort, Version: "virtual"},
		Cluster:  systemgroup.Config{InitialMembers: c.initialMembers, GroupCount: 3},
		Listener: p.networkInterface.Listen(n.host() + peerPort), Dialer: p.networkInterface.Dial,
		Store: n.disk, Heartbeat: heartbeatInterval, ElectionTimeout: electionTimeout, SnapshotBytes: snapshotBytes,
		Fatal: fatal, Logger: log,
	}
	c.configure(&config)
	var err error
	p.clusterNode, err = sharding.Open(context.Background(), config)
	if err != nil {
		c.t.Fatalf("%s: %v", n.name, err)
	}
	p.startMonitor()
	p.restAPI = httpapi.New(httpapi.Config{
		Config: guard.Config{Logger: log, AllowedHosts: []string{n.host()}}, ClusterID: p.clusterNode.ClusterID,
		Links: p.clusterNode.Links(),
	}, p.clusterNode)
	p.httpServer = httpapi.NewHTTPServer(p.restAPI)
	p.httpServer.ConnState = func(_ net.Conn, state http.ConnState) {
		switch state {
		case http.StateNew:
			p.serverConns.Add(1)
		case http.StateClosed:
			p.serverConns.Done()
		}
	}
	rest := p.networkInterface.Listen(n.host() + restPort)
	p.serverConns.Go(func() { _ = p.httpServer.Serve(rest) }) // ends when the process closes its listener
	n.process.Store(p)
}

// startMonitor lets the process exchange reports with the others, which its controller needs to gather the leaders.
func (p *nodeProcess) startMonitor() {
	p.clusterNode.MeasureLoad(&p.meter)
	monitor := sharding.NewActivityMonitor(p.clusterNode, func() metrics.Latencies { return nil })
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { monitor.Run(ctx, func() api.NodeStorage { return api.NodeStorage{} }) })
	p.stopMonitor = func() {
		cancel()
		running.Wait()
	}
}

// currentProcess returns the running process, nil if there is none.
func (n *virtualNode) currentProcess() *nodeProcess { return n.process.Load() }

// crashProcess ends the process at once, with or without the power of its host. It
// disconnects the network first and then copies the disk, so that the old process has no
// effect while its goroutines end.
func (n *virtualNode) crashProcess(powerLoss bool) {
	p := n.process.Swap(nil)
	p.networkInterface.DetachHost(powerLoss)
	n.disk = p.disk.diskAfterCrash(powerLoss)
	n.cluster.endingProcesses.Go(p.closeProcess)
}

// closeProcess ends all goroutines of the process.
func (p *nodeProcess) closeProcess() {
	p.disk.resumeSyncs()
	p.restAPI.Drain()
	p.httpServer.Close()
	p.stopMonitor()
	_ = p.clusterNode.Close() // an error after the crash has no meaning
	p.serverConns.Wait()
}

// isReady tells whether the node serves all groups.
func (n *virtualNode) isReady() bool {
	p := n.currentProcess()
	return p != nil && len(p.clusterNode.NotReadyGroups()) == 0
}

// leadingTerm returns the term in which the node believes to lead the group of a
// namespace, else 0.
func (n *virtualNode) leadingTerm(namespace string) (term uint64) {
	p := n.currentProcess()
	if p == nil {
		return 0
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	location, err := p.clusterNode.LocateNamespace(ctx, namespace)
	if err != nil {
		return 0
	}
	for _, s := range p.clusterNode.GroupSamples() {
		if s.Group == location.Group && s.IsLeading {
			return s.Term
		}
	}
	return 0
}
