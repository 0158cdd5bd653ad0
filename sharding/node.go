package sharding

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"lockd/consensus"
	"lockd/consensus/founding"
	"lockd/consensus/storage"
	"lockd/consensus/transport"
	"lockd/internal/audit"
	"lockd/internal/formats"
	"lockd/internal/misconfig"
	"lockd/lease"
	"lockd/sharding/datagroup"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/sharding/systemgroup"
)

// Config are the settings of a Node.
type Config struct {
	// Name is the node's name, unique in its cluster.
	Name string
	// Zone names the nodes that can fail together with this one. It may be empty.
	Zone string
	// Hello has the addresses under which other processes reach this one, Listen and PeerListen, and
	// the version of the program. Open sets the other fields.
	Hello transport.Hello
	// Listener accepts the connections of other nodes. The Node closes it.
	Listener net.Listener
	// Dialer is as in consensus.Config.
	Dialer func(ctx context.Context, addr string) (net.Conn, error)
	// Store contains the node's data. The Node closes it.
	Store storage.Store

	// Cluster describes a new cluster. Its InitialMembers need no ids, and include this node. A node
	// that has data uses its stored members, with the addresses given here. Restore sets Restored, and
	// Open sets OwnCertificates, ListenTime, MayCreate, FirstCounter, BalanceAfter and Logger.
	Cluster systemgroup.Config
	// Join, if it has addresses, makes the node join a cluster instead of creating one.
	Join JoinConfig
	// Permission, if set, returns the permission without which the node creates no cluster (R51). Any goroutine may
	// call it, and it must not block.
	Permission func() founding.Permission

	// Certificates, if set, are those of the operator's own authority. Otherwise the node uses
	// those of the cluster's authority as soon as it has one.
	Certificates *transport.Certificates
	// Certificate configures the node's certificate of the cluster's authority.
	Certificate CertificateConfig
	// RequireTLS refuses connections between nodes without TLS from the start of a new cluster.
	RequireTLS bool
	// IsInsecure is shown in api.Cluster.
	IsInsecure bool
	// AuditLog records the processes that join through this node. It may be nil.
	AuditLog *audit.Log

	// MemoryBytes is the budget for the records, events and cached logs of all replicas here; 0 means none.
	MemoryBytes int64
	// MetricsNamespaces are those that HoldSamples reports separately.
	MetricsNamespaces []string

	Quotas          routing.Quotas
	Heartbeat       time.Duration // as in consensus.Config
	ElectionTimeout time.Duration
	SnapshotBytes   uint64
	// DataGroups configures the data groups. Open sets its ElectionTimeout.
	DataGroups datagroup.Config

	// OnRetired is called once when the node was removed from the cluster. The process
	// should exit then.
	OnRetired func()
	// Fatal is called once if the node cannot continue: the process must exit.
	Fatal    func(error)
	Observer consensus.Observer
	Logger   zerolog.Logger
}

// Node runs this process's part of the cluster: the replicas of the system group and of
// data groups. Its Router serves the clients. Its methods may be called from any goroutine.
type Node struct {
	*Router
	cfg               Config
	hasJoined         bool // the node did not found its cluster
	raftNode          *consensus.Node
	dataFormat        uint64 // format of the stored data; only the goroutine of followTopology uses it
	catchUpGoals      catchUpGoals
	certificateKeeper *certificateKeeper
	censuses          atomic.Pointer[groupCensuses]
	tolerance         atomic.Pointer[int] // see sampleTolerance
	isClockWrong      atomic.Bool         // see watchClock
	stop              context.CancelFunc
	backgroundWork    sync.WaitGroup
	signalStopping    func()
	closeOnce         sync.Once
	closeError        error
}

// Open starts a node. It starts the replica of the system group at once, and those of data
// groups when the system group's log assigns them to this node. If Join has addresses and
// the store is empty, Open first joins the cluster, which can take a while, and fails when ctx ends.
func Open(ctx context.Context, cfg Config) (*Node, error) {
	if err := checkData(&cfg); err != nil {
		return nil, err
	}
	if err := checkSecuredFounder(&cfg); err != nil {
		return nil, err
	}
	gate, err := newCreationGate(&cfg)
	if err != nil {
		return nil, err
	}
	cluster, members, err := loadOrJoinCluster(ctx, &cfg)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(members, func(m routing.Member) bool { return m.Name == cfg.Name })
	if i < 0 {
		return nil, misconfig.Errorf("the data is of a cluster that has no node %q: start the node under its own "+
			"name, or give it another --data-dir", cfg.Name)
	}
	data, err := storage.LoadDataFormat(cfg.Store)
	if err != nil {
		return nil, err
	}
	n := &Node{cfg: cfg, hasJoined: cluster != "", dataFormat: data.FormatNumber}
	n.cfg.OnRetired = sync.OnceFunc(func() {
		if err := cfg.Store.SetNodeRecord(retiredKey, []byte{1}); err != nil {
			cfg.Logger.Warn().Err(err).Msg("cannot record in the data directory that this node was removed")
		}
		if cfg.OnRetired != nil {
			cfg.OnRetired()
		}
	})
	certificates := cmp.Or(cfg.Certificates, transport.NewIssuedCertificates())
	if n.certificateKeeper, err = openCertificateKeeper(&cfg, certificates); err != nil {
		return nil, err
	}
	adopted, err := LoadAdoptedIndex(cfg.Store)
	if err != nil {
		return nil, err
	}
	founder, err := founding.Load(cfg.Store)
	if err != nil {
		return nil, err
	}
	// An existing cluster decides when it no longer needs connections without TLS.
	if cfg.RequireTLS && adopted == 0 {
		certificates.RequireTLS()
	}
	if adopted == 0 && len(members) > 1 && hasSeveralSecuredFounders(&cfg) {
		return nil, errSeveralFounders
	}
	calls, err := newMemberCalls(&cfg)
	if err != nil {
		return nil, err
	}
	systemGroup, dataGroups, hello := cfg.Cluster, cfg.DataGroups, cfg.Hello
	systemGroup.InitialMembers, systemGroup.OwnCertificates = members, certificates.ProveNames()
	systemGroup.BalanceAfter, systemGroup.Logger = systemgroup.DefaultBalanceAfter, cfg.Logger
	systemGroup.MayCreate, systemGroup.ListenTime = calls.mayCreateCluster, calls.listenTime(&cfg)
	if gate != nil {
		systemGroup.MayCreate = gate.mayCreateCluster
	}
	systemGroup.FirstCounter = foundingCounter(&cfg)
	dataGroups.ElectionTimeout = cfg.ElectionTimeout
	hello.ClusterID, hello.NewestFormat, hello.OldestFormat = cluster, lease.Format, formats.Oldest
	boot, began := newRandomNumber(rand.Reader), time.Now()
	core := NewCore(CoreConfig{
		Requests: routing.Config{
			Self: members[i].ID, Boot: boot, Now: func() time.Duration { return time.Since(began) }, AfterFunc: afterFunc, WallClock: time.Now, RandomSource: rand.Reader, Quotas: cfg.Quotas,
			ElectionTimeout: cfg.ElectionTimeout,
		},
		DataGroups: dataGroups, SystemGroup: systemGroup, AdoptedIndex: adopted,
	})
	// The transport can deliver requests before Open returns. Until then they find no group.
	var started atomic.Pointer[consensus.Node]
	n.raftNode, err = consensus.Open(consensus.Config{
		Name: cfg.Name, ID: core.Self, Boot: boot, Now: core.Now, Listener: cfg.Listener, Dialer: cfg.Dialer, Certificates: certificates, Members: PeersByNodeID(withGivenAddresses(members, cfg.Cluster.InitialMembers)),
		Hello: hello, Heartbeat: cfg.Heartbeat, ElectionTimeout: cfg.ElectionTimeout, SnapshotBytes: cfg.SnapshotBytes,
		ServeRequest: func(from transport.Hello, payload []byte, reply func([]byte)) func(linkLost bool) {
			replica := func(id consensus.GroupID) routing.GroupClient { return runningGroup(started.Load(), id) }
			return core.ServeRequest(consensus.NodeID(from.Node), replica, payload, reply)
		},
		ServeJoinRequest: func(ctx context.Context, from transport.PeerIdentity, payload []byte) ([]byte, error) {
			if started.Load() == nil {
				return nil, transport.Postponef("this node is starting")
			}
			return n.answerJoinRequest(ctx, from, payload)
		},
		OnCallOfMember: func(caller transport.Hello) {
			gate.noteCall(caller.Name)
			calls.note(caller)
		},
		IsIsolated: gate.isClosed(), HearsOfNewMembers: func() bool { return hearsSystemLeader(started.Load(), &cfg) },
		Fatal: cfg.Fatal, Observer: observeForeignCalls(cfg.Observer, founder, gate), Logger: cfg.Logger,
	}, cfg.Store)
	if err != nil {
		return nil, err
	}
	core.LocalReplica = func(id consensus.GroupID) routing.GroupClient { return runningGroup(n.raftNode, id) }
	core.Peers = n.raftNode
	n.Router = newRouter(core, cfg.Logger)
	n.clockOffset = n.ClockOffset
	n.founder, n.gate, n.mayFound = founder, gate, adopted == 0 && cluster == ""
	core.dataGroups.Host = n.load
	if err := CommitAdoptedEntries(cfg.Store, adopted); err != nil {
		n.raftNode.Close()
		return nil, err
	}
	voters := core.FirstSystemVoters()
	if cluster != "" || !slices.Contains(voters, core.Self) {
		voters = nil // the group adds this node to itself
	}
	if _, err := n.raftNode.StartReplica(routing.SystemGroup, consensus.NewReplicaID(core.Self, 0), voters, core.NewSystemMachine()); err != nil {
		n.raftNode.Close()
		return nil, err
	}
	started.Store(n.raftNode)
	ctx, n.stop = context.WithCancel(context.Background())
	n.signalStopping = sync.OnceFunc(func() { close(n.stopping) })
	n.backgroundWork.Go(func() { n.followTopology(ctx) })
	n.backgroundWork.Go(func() { n.watchForEarlierCluster(ctx) })
	n.backgroundWork.Go(func() { n.giveWayToCallers(ctx, calls) })
	n.backgroundWork.Go(func() { n.keepGate(ctx) })
	n.backgroundWork.Go(func() { n.reportWait(ctx) })
	n.backgroundWork.Go(func() { n.reportClosures(ctx) })
	n.backgroundWork.Go(func() { n.introduce(ctx) })
	n.backgroundWork.Go(func() { n.countEarlierTTLs(ctx) })
	n.backgroundWork.Go(func() { n.adviseLeaderless(ctx) })
	n.backgroundWork.Go(func() { n.watchLinks(ctx) })
	n.backgroundWork.Go(func() { n.watchDeadlocks(ctx) })
	if !certificates.ProveNames() {
		n.backgroundWork.Go(func() { n.keepCertificate(ctx) })
	}
	n.backgroundWork.Go(func() { n.keepMemoryBudget(ctx) })
	n.backgroundWork.Go(func() { n.sampleTolerance(ctx) })
	n.backgroundWork.Go(func() { n.watchClock(ctx) })
	n.backgroundWork.Go(func() { n.takeCensuses(ctx) })
	n.backgroundWork.Go(func() { n.collectGoals(ctx) })
	return n, nil
}

func afterFunc(d time.Duration, f func()) routing.Timer { return time.AfterFunc(d, f) }

// retiredKey is the key under which a node stores that it was removed.
const retiredKey = "sharding/retired"

// errRemoved is returned for the data of a node that was removed from its cluster.
var errRemoved = misconfig.Errorf("this node was removed from the cluster: to be part of it again, it joins with an empty data directory")

// checkData returns an error if the store's data must not be used any more.
func checkData(cfg *Config) error {
	for key, refusal := range map[string]error{retiredKey: errRemoved, restoringKey: errHalfRestored} {
		if record, err := cfg.Store.NodeRecord(key); err != nil || len(record) > 0 {
			return cmp.Or(err, refusal)
		}
	}
	return nil
}

// loadOrJoinCluster returns the members of the cluster, and the cluster's id if this node
// has joined it. It joins the cluster first if that is necessary.
func loadOrJoinCluster(ctx context.Context, cfg *Config) (cluster string, members []routing.Member, err error) {
	given, joins := cfg.Cluster.InitialMembers, len(cfg.Join.Addrs) > 0
	if joins {
		given = []routing.Member{{Name: cfg.Name, PeerAddr: cfg.Hello.PeerListen}}
	}
	cluster, members, err = LoadMembership(cfg.Store, given, joins)
	if err != nil || members != nil {
		return cluster, members, err
	}
	answer, err := joinCluster(ctx, cfg)
	if err != nil {
		return "", nil, err
	}
	if err := PersistJoinReply(cfg.Store, answer); err != nil {
		return "", nil, err
	}
	return LoadMembership(cfg.Store, given, joins)
}

// newRandomNumber returns a number that is not 0.
func newRandomNumber(from io.Reader) uint64 {
	var b [8]byte
	routing.MustReadRandom(from, b[:])
	return binary.BigEndian.Uint64(b[:]) | 1
}

// PeersByNodeID returns the members as peers of package consensus.
func PeersByNodeID(members []routing.Member) map[consensus.NodeID]consensus.Peer {
	peers := make(map[consensus.NodeID]consensus.Peer)
	for _, m := range members {
		peers[m.ID] = consensus.Peer{Name: m.Name, Addr: m.PeerAddr, StoreID: m.StoreID}
	}
	return peers
}

// runningGroup returns this node's replica of a group, or nil. It never returns an
// interface that contains a nil pointer.
func runningGroup(raft *consensus.Node, id consensus.GroupID) routing.GroupClient {
	if raft == nil {
		return nil
	}
	if g := raft.Group(id); g != nil {
		return g
	}
	return nil
}

// hearsSystemLeader reports whether a node follows the system group's log, or has not tried for long. raft is nil
// while the node starts.
func hearsSystemLeader(raft *consensus.Node, cfg *Config) bool {
	const patience = 4 // election timeouts; an election takes up to two
	return raft == nil || raft.Group(routing.SystemGroup).SinceLastContact() < patience*cfg.ElectionTimeout
}

// topologies yields the topology of a cache until ctx ends: at once if there is one, after each change,
// and again when it has not changed for repeatAfter.
func topologies(ctx context.Context, cache *routing.TopologyCache, repeatAfter time.Duration) iter.Seq[*routing.Topology] {
	return func(yield func(*routing.Topology) bool) {
		for {
			t, changed := cache.Watch()
			if t != nil && !yield(t) || !pause(ctx, changed, repeatAfter) {
				return
			}
		}
	}
}

// followTopology adopts each new topology of the system group until the node stops.
func (n *Node) followTopology(ctx context.Context) {
	for t := range topologies(ctx, n.core.adoption.learnedTopology, math.MaxInt64) {
		if err := n.adoptTopology(t); err != nil && !errors.Is(err, consensus.ErrStopped) {
			n.cfg.Fatal(err)
			return
		}
	}
}

// adoptTopology changes this node to match a topology: the cluster's id, the format, the
// addresses of the other nodes, and the replicas that this node should have.
func (n *Node) adoptTopology(t *routing.Topology) error {
	if t.IsEncrypted && !n.core.system.OwnCertificates {
		n.Certificates().RequireTLS() // before others can learn that this node has adopted it
	}
	if err := n.raftNode.SetClusterID(t.ClusterID); err != nil {
		return err
	}
	if err := n.adoptFormat(t.ClusterFormat); err != nil {
		return err
	}
	return n.core.AdoptTopology(t, ReplicaHost{
		SetMembers: n.setMembers, OnRetired: n.cfg.OnRetired,
		StartReplica: func(id consensus.GroupID, replica consensus.ReplicaID, voters []consensus.NodeID, sm consensus.StateMachine) error {
			_, err := n.raftNode.StartReplica(id, replica, voters, sm)
			return err
		},
		StopReplica: n.raftNode.StopReplica, Store: n.cfg.Store,
	})
}

func (n *Node) setMembers(members []routing.Member, removed map[consensus.NodeID]string) error {
	var peers map[consensus.NodeID]consensus.Peer
	if members != nil {
		if err := PersistMembers(n.cfg.Store, members); err != nil {
			return err
		}
		peers = PeersByNodeID(members)
	}
	n.raftNode.SetMembers(peers, removed)
	return nil
}

// introduce sends the node's addresses, version and format to the system group whenever the
// topology contains other ones.
func (n *Node) introduce(ctx context.Context) {
	const again = 2 * time.Second
	for {
		_, changed := n.core.AdoptedTopology.Watch()
		var retry <-chan time.Time
		if e := n.core.NewIntroduction(&shardpb.Node{
			Id: uint64(n.core.Self), Name: n.cfg.Name, Listen: n.cfg.Hello.Listen, PeerListen: n.cfg.Hello.PeerListen, Store: n.raftNode.StoreID(),
			Version: n.cfg.Hello.Version, Format: lease.Format, Authority: n.certificateKeeper.authorityHash(),
			Zone: n.cfg.Zone,
		}); e != nil {
			if err := n.runRequest(ctx, e); err != nil {
				n.cfg.Logger.Debug().Err(err).Msg("cannot register this node with the system group")
			}
			retry = time.After(again)
		}
		select {
		case <-changed:
		case <-n.certificateKeeper.issued:
		case <-retry:
		case <-ctx.Done():
			return
		}
	}
}

// HandOverLeadership transfers the groups that this node leads to other nodes, and then
// ends the waiting requests of its clients. It returns when all groups are transferred, or
// with an error when ctx ends. The timers of all its groups continue from where they are (R25).
func (n *Node) HandOverLeadership(ctx context.Context) error {
	defer n.signalStopping()
	var checkpoints sync.WaitGroup
	defer checkpoints.Wait()
	n.checkpointUntransferred(ctx, &checkpoints)
	again := time.Tick(n.cfg.ElectionTimeout) // a transfer fails after this time
	for round := 0; ; round++ {
		led := slices.DeleteFunc(n.sortedGroups(), func(g *consensus.Group) bool { return n.successor(g, round) == 0 })
		if len(led) == 0 {
			return nil
		}
		for _, g := range led {
			_ = routing.TransferLeadership(g, n.successor(g, round)) // the next round tries again
		}
		for waiting := true; waiting && len(led) > 0; {
			changed := make(chan struct{})
			cancel := led[0].OnStatusChange(func() { close(changed) })
			if !led[0].Status().IsLeading {
				cancel()
				led = led[1:]
				continue
			}
			select {
			case <-changed:
			case <-again:
				waiting = false
			case <-ctx.Done():
				return fmt.Errorf("transfer the leadership of %v: %w", led[0], ctx.Err())
			}
		}
	}
}

// successor returns the node to which a group that this node leads can be transferred, or 0.
// If no connected node can take over at once, it returns one that may do so later.
func (n *Node) successor(g *consensus.Group, round int) consensus.NodeID {
	connected, ready := n.connectedNodes(), make(map[consensus.NodeID]bool)
	for _, p := range g.Progress() {
		ready[p.Node] = p.CanTakeOver && connected[p.Node]
	}
	return cmp.Or(Successor(n.core.Self, g.Status(), ready, round), Successor(n.core.Self, g.Status(), connected, round))
}

// connectedNodes returns this node, and those that are connected with it in both directions.
func (n *Node) connectedNodes() map[consensus.NodeID]bool {
	up := map[consensus.NodeID]bool{n.core.Self: true}
	for peer := range n.raftNode.Transport().Links() {
		up[consensus.NodeID(peer)] = true
	}
	return up
}

// Close stops the node, once. Waiting requests get an error; call HandOverLeadership before
// to avoid interruptions.
func (n *Node) Close() error { return n.stopAndClose(func() {}) }

// SaveAndClose is Close for a node that will start again. Until ctx is done, it saves snapshots that shorten that
// start, and the events for watchers.
func (n *Node) SaveAndClose(ctx context.Context) error {
	return n.stopAndClose(func() {
		if err := n.raftNode.SaveForRestart(ctx); err != nil {
			n.cfg.Logger.Warn().Err(err).Msg("not all groups were saved, so the next start replays their logs")
		}
	})
}

func (n *Node) stopAndClose(beforeStoreCloses func()) error {
	n.closeOnce.Do(func() {
		n.signalStopping()
		n.stop()
		n.backgroundWork.Wait()
		n.raftNode.Close()
		n.load.Close()
		n.core.Closed.Store(true)
		beforeStoreCloses()
		n.closeError = n.cfg.Store.Close()
	})
	return n.closeError
}

// Successor returns a connected voter to which the node self can transfer a group that it
// leads. It returns 0 if self does not lead the group, or if no other voter is connected.
// Round 0 selects the next voter after self in the order of raft ids. Each further round,
// after a transfer that failed, selects the next one.
func Successor(self consensus.NodeID, st consensus.ReplicaStatus, reached map[consensus.NodeID]bool, round int) consensus.NodeID {
	if !st.IsLeading {
		return 0
	}
	voters := slices.Sorted(slices.Values(st.Voters))
	at := slices.Index(voters, self)
	var able []consensus.NodeID
	for i := 1; i < len(voters); i++ {
		if v := voters[(at+i)%len(voters)]; reached[v] {
			able = append(able, v)
		}
	}
	if len(able) == 0 {
		return 0
	}
	return able[round%len(able)]
}

// adoptFormat follows the cluster's format. From then on, older versions cannot open this
// node's data, and this node does not connect to them.
func (n *Node) adoptFormat(format uint64) error {
	if format <= n.dataFormat {
		return nil
	}
	if err := storage.SetDataFormat(n.cfg.Store, storage.DataFormat{FormatNumber: format, SetByVersion: n.cfg.Hello.Version}); err != nil {
		return err
	}
	n.dataFormat = format
	n.raftNode.SetClusterFormat(format)
	n.cfg.Logger.Info().Uint64("format", format).Msg("cluster format raised")
	return nil
}
