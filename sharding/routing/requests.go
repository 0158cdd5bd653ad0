package routing

import (
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/consensus"
	"lockd/consensus/links"
	"lockd/internal/formats"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// Config describes the process that makes requests.
type Config struct {
	Self consensus.NodeID
	Boot uint64 // random number of this process
	// Now is the node's monotonic clock, and AfterFunc calls a function after a time. WallClock
	// is the time of day, only for people: no decision depends on it. RandomSource makes ids
	// and secrets, and must be safe for concurrent use if the Requests are used by several
	// goroutines.
	Now          func() time.Duration
	AfterFunc    func(time.Duration, func()) Timer
	WallClock    func() time.Time
	RandomSource io.Reader
	Quotas       Quotas
	// ElectionTimeout is that of the groups, for ScaleTimeout. 0 means the default.
	ElectionTimeout time.Duration
}

// Requests makes the leader requests of one process, for its clients and its groups. They are
// routed by the topology that the process has adopted. All methods may be called from any
// goroutine.
type Requests struct {
	Config
	AdoptedTopology *TopologyCache
	remoteLeaders   remoteLeaders // of groups without a replica here
	session         clientSession
	lanes           lanePool
	fullNodes       fullNodes
	fullNamespaces  atomic.Pointer[map[string]bool]

	// Dispatch runs the requests of this node's group leaders to other groups, as Run does.
	// LocalReplica returns this node's replica of a group, or nil. Peers are the other nodes.
	// All are set before the first group starts.
	Dispatch     Dispatch
	LocalReplica func(consensus.GroupID) GroupClient
	Peers        PeerCaller
	// WithPlace, if set, lets this node's replica of a group complete a command before it is proposed there (R43).
	WithPlace func(group consensus.GroupID, command []byte) []byte
	// Closed is set when the node's groups have stopped. It ends the requests that still run.
	Closed atomic.Bool
	// Links knows which nodes lack links to their peers.
	Links links.Monitor
	// Loads knows how busy the nodes are.
	Loads Loads

	idleRunners sync.Pool // of *RequestRunner, for RunAndWait
}

// NewRequests returns the Requests of a process that has no topology yet.
func NewRequests(c Config) *Requests {
	return &Requests{
		Config: c, AdoptedTopology: NewTopologyCache(), session: clientSession{heardRequests: make(map[consensus.GroupID][]*leasepb.HeardRequest)},
		remoteLeaders: remoteLeaders{knownLeaders: make(map[consensus.GroupID]Target), wrongGuesses: make(map[consensus.GroupID]int)},
	}
}

// Topology returns the topology by which this node routes, or nil before the first is
// adopted.
func (c *Requests) Topology() *Topology { return c.AdoptedTopology.Current() }

// NewLeaseID returns an id that no lease has, for one with its home in a namespace.
func (c *Requests) NewLeaseID(namespace string) lease.ID {
	var random [12]byte
	MustReadRandom(c.RandomSource, random[:])
	return lease.NewID(namespace, random)
}

// MustReadRandom fills to with random bytes, and panics on an error.
func MustReadRandom(from io.Reader, to []byte) {
	if _, err := io.ReadFull(from, to); err != nil {
		panic(fmt.Sprintf("read random bytes: %v", err))
	}
}

// NewAttempt returns a number for a request that no other request of this process has.
func (c *Requests) NewAttempt() *leasepb.Attempt {
	return &leasepb.Attempt{Boot: c.Boot, Id: c.session.lastNumber.Add(1)}
}

// clientSession numbers the requests of this process (R27).
type clientSession struct {
	lastNumber atomic.Uint64

	mu sync.Mutex
	// heardRequests are the requests whose outcomes their groups can forget. The next commands to a
	// group report them. If such a command is lost, the outcomes expire.
	heardRequests map[consensus.GroupID][]*leasepb.HeardRequest
}

// maxHeardPerCommand bounds the requests that one command reports.
const maxHeardPerCommand = 64

func (s *clientSession) addHeard(group consensus.GroupID, r *leasepb.HeardRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.heardRequests[group] = append(s.heardRequests[group], r)
}

func (s *clientSession) takeHeard(group consensus.GroupID) []*leasepb.HeardRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.heardRequests[group]
	n := min(len(all), maxHeardPerCommand)
	s.heardRequests[group] = all[n:]
	return all[:n]
}

// NewLeaderRequest makes a request to the leader of a group.
func (c *Requests) NewLeaderRequest(group consensus.GroupID, j job) *LeaderRequest {
	return &LeaderRequest{search: leaderSearch{requests: c, group: group, deadline: c.Now() + ResponseTimeout}, job: j}
}

// NewRequestByHash makes a request to the leader of the group that has a hash. The
// request follows when the hash moves.
func (c *Requests) NewRequestByHash(hash uint64, j job) *LeaderRequest {
	e := c.NewLeaderRequest(c.Topology().Ring.GroupForHash(hash), j)
	e.search.followsHash, e.search.hash = true, hash
	return e
}

// NewCommand makes the leader request of a client's command, which it changes. When the
// request is done, answer returns the result.
func (c *Requests) NewCommand(cmd *leasepb.Command) (e *LeaderRequest, answer func() (*leasepb.Result, error), err error) {
	t, began := c.Topology(), c.Now()
	if !t.AcceptsCommands() {
		return nil, nil, ErrNoCluster
	}
	if err := t.CheckGrantPauses(began, cmd.GetAcquire()); err != nil {
		return nil, nil, err
	}
	if err := t.CheckHold(cmd); err != nil {
		return nil, nil, err
	}
	if hasHold(cmd) {
		cmd.Format = max(cmd.Format, lease.HoldFormat)
	}
	c.AddQuotas(cmd)
	if cmd.AtUnixMs == 0 {
		cmd.AtUnixMs = c.WallClock().UnixMilli()
	}
	if a := cmd.GetAcquire(); lease.IsForOneNamespace(a) {
		a.ForLockGroup = true
	}
	home, several := homeOf(t.Ring, cmd)
	if needsSteps(cmd) {
		j := newKeyedRelease(c, cmd)
		return c.NewRequestByHash(home, j), j.mergedResult, nil
	}
	if isParallel(cmd, several) {
		j := &parallelRelease{whole: newMultiGroupRelease(c, t.Ring, cmd)}
		return c.NewRequestByHash(home, j), j.whole.mergedResult, nil
	}
	if several {
		j := newMultiGroupRelease(c, t.Ring, cmd)
		return c.NewRequestByHash(j.hashOfRelease(j.pendingReleases[0]), j), j.mergedResult, nil
	}
	j := newCommand(c, cmd, began)
	if j.fullNamespace = c.fullNamespaceOf(cmd); j.fullNamespace != "" {
		forbidGrowth(cmd)
	}
	e = c.NewRequestByHash(home, j)
	e.search.deadline = j.waitEnd + ResponseTimeout
	e.waits = j.waitEnd > began
	return e, j.answer, nil
}

// NewTTLChange makes the leader request that renews a lease and gives it another TTL. When
// the request is done, answer returns its error.
func (c *Requests) NewTTLChange(id lease.ID, ttl time.Duration) (e *LeaderRequest, answer func() error, err error) {
	if !c.Topology().AcceptsCommands() {
		return nil, nil, ErrNoCluster
	}
	j := &QueryRequest{Query: &shardpb.ChangeTTL{Lease: id[:], TtlMs: ttl.Milliseconds()}}
	return c.NewRequestByHash(id.HomeHash(), j), func() error { return j.Err }, nil
}

// NewLockRead makes the leader request of a linearizable read of a lock. When the request
// is done, answer returns the lock.
func (c *Requests) NewLockRead(read api.LockRead) (e *LeaderRequest, answer func() (*leasepb.LockView, error), err error) {
	t := c.Topology()
	if t == nil {
		return nil, nil, ErrNoCluster
	}
	q := &shardpb.LockQuery{Namespace: read.Namespace, Lock: read.Lock, Token: read.Token, HoldersAfter: read.HoldersAfter}
	if read.Lease != (lease.ID{}) {
		q.Lease = read.Lease[:]
	}
	j := &BlockingQuery{Query: q, ImmediateQuery: q, WaitUntil: c.Now() + read.Wait}
	if hash := lease.HashNamespace(read.Namespace); read.Wait == 0 {
		e = c.NewRequestByHash(hash, &j.QueryRequest)
	} else {
		j.Query = &shardpb.LockQuery{
			Namespace: q.Namespace, Lock: q.Lock, Token: q.Token, Lease: q.Lease, HoldersAfter: q.HoldersAfter,
			Wait: true, After: read.AfterIndex,
		}
		e = c.NewBlockingRequest(hash, j)
	}
	return e, func() (*leasepb.LockView, error) { return TypedResponse[*leasepb.LockView](e.Group(), &j.QueryRequest) }, nil
}

// Send runs a leader request of one of this node's groups, and calls heard on the goroutine of that
// group when it has ended, unless the node stops.
func (c *Requests) Send(from consensus.GroupID, e *LeaderRequest, within time.Duration, heard func(now time.Duration, err error)) (cancel func()) {
	e.search.deadline = c.Now() + within
	return c.Dispatch(e, func(err error) {
		if g := c.LocalReplica(from); g != nil {
			g.PostTask(func(now time.Duration) { heard(now, err) })
		}
	})
}

// FindGroup returns the view of a group: this node's replica, or a RemoteGroup if there is
// none or one that may never learn of the leader. It returns nil if this node does not know the group.
func (c *Requests) FindGroup(id consensus.GroupID) GroupView {
	here := c.LocalReplica(id)
	if here != nil && (id == SystemGroup || c.followsLeader(id, here.Status())) {
		return here
	}
	if t := c.Topology(); t != nil && t.Group(id) != nil {
		return RemoteGroup{requests: c, id: id}
	}
	return here
}

// followsLeader reports whether this node's replica knows the leader of its group, or will learn of it. One that was
// removed while its node was down hears so only if it campaigns. A learner never does, and a voter may not during a
// change. Even a campaign is in vain if the replica that has taken its place leads, or the log has been compacted.
func (c *Requests) followsLeader(id consensus.GroupID, st consensus.ReplicaStatus) bool {
	if !IsMember(c.Self, st) {
		return false
	}
	if st.Leader != 0 {
		return true
	}
	t := c.Topology()
	mayBeReplaced := t != nil && len(t.Group(id).GetReplicas()) > t.ReplicationFactor
	return slices.Contains(st.Voters, c.Self) && !st.IsChangingMembers && !mayBeReplaced
}

// IsMember reports whether a node's replica takes part in its group, as far as it knows. A new
// replica does not yet. One that was replaced while its node was down does no more: it hears so
// from the others, and stays until the system group removes it.
func IsMember(self consensus.NodeID, st consensus.ReplicaStatus) bool {
	return !st.IsReplacement && (slices.Contains(st.Voters, self) || slices.Contains(st.Learners, self))
}

// Quotas bound the records of data groups. Each node puts its own into the commands that it
// sends, so they should be the same on all nodes. 0 means no quota.
type Quotas struct {
	// GroupBytes is the memory of a group's records above which new leases, locks and
	// waiting requests are refused.
	GroupBytes int64
	// LeasesPerCaller is the number of leases that callers with the same name may have in
	// each group.
	LeasesPerCaller int64
	// NamespaceBytes is like GroupBytes for one namespace. It applies to those passed to NoteFullNamespaces.
	NamespaceBytes int64
}

// AddQuotas adds the quotas of this node to a command that may create records.
func (c *Requests) AddQuotas(cmd *leasepb.Command) {
	switch cmd.Op.(type) {
	case *leasepb.Command_CreateLease, *leasepb.Command_Acquire, *leasepb.Command_Prepare, *leasepb.Command_Batch:
		cmd.MaxGroupBytes, cmd.MaxLeasesPerCaller = c.Quotas.GroupBytes, c.Quotas.LeasesPerCaller
		c.lowerQuotaForFullNodes(cmd)
	case *leasepb.Command_Release, *leasepb.Command_ForceRelease, *leasepb.Command_ClearRank:
		if cmd.Key != nil { // a release that ends nothing needs room for its key (R8)
			cmd.MaxGroupBytes = c.Quotas.GroupBytes
			c.lowerQuotaForFullNodes(cmd)
		}
	}
}

// NewSystemRequest makes the leader request that has the system group apply cmd, perhaps
// twice.
func (c *Requests) NewSystemRequest(cmd *shardpb.SystemCommand) (e *LeaderRequest, answer func() (*shardpb.SystemApplied, error), err error) {
	if !c.Topology().AcceptsCommands() {
		return nil, nil, ErrNoCluster
	}
	cmd.Format, cmd.AtUnixMs = max(cmd.Format, formats.Oldest), c.WallClock().UnixMilli()
	j := &QueryRequest{Command: shardpb.MustMarshal(cmd)}
	return c.NewLeaderRequest(SystemGroup, j), func() (*shardpb.SystemApplied, error) {
		applied, err := TypedResponse[*shardpb.SystemApplied](SystemGroup, j)
		if err == nil && applied.Refused != "" {
			return nil, RefusalError(applied)
		}
		return applied, err
	}, nil
}

// TypedResponse returns the answer to a query that has ended, or its error.
func TypedResponse[T proto.Message](id consensus.GroupID, j *QueryRequest) (T, error) {
	t, ok := j.answer.(T)
	if j.Err == nil && !ok {
		return t, fmt.Errorf("group %d gave an answer of type %T: %w", id, j.answer, ErrUnexpectedResponse)
	}
	return t, j.Err
}
