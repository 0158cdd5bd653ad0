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
func (rs *Requests) Topology() *Topology { return rs.AdoptedTopology.Current() }

// NewLeaseID returns an id that no lease has, for one with its home in a namespace.
func (rs *Requests) NewLeaseID(namespace string) lease.ID {
	var random [12]byte
	MustReadRandom(rs.RandomSource, random[:])
	return lease.NewID(namespace, random)
}

// MustReadRandom fills to with random bytes, and panics on an error.
func MustReadRandom(from io.Reader, to []byte) {
	if _, err := io.ReadFull(from, to); err != nil {
		panic(fmt.Sprintf("read random bytes: %v", err))
	}
}

// NewAttempt returns a number for a request that no other request of this process has.
func (rs *Requests) NewAttempt() *leasepb.Attempt {
	return &leasepb.Attempt{Boot: rs.Boot, Id: rs.session.lastNumber.Add(1)}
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
func (rs *Requests) NewLeaderRequest(group consensus.GroupID, j job) *LeaderRequest {
	return &LeaderRequest{
		search: leaderSearch{requests: rs, group: group, deadline: rs.Now() + ResponseTimeout}, job: j,
	}
}

// NewRequestByHash makes a request to the leader of the group that has a hash. The
// request follows when the hash moves.
func (rs *Requests) NewRequestByHash(hash uint64, j job) *LeaderRequest {
	req := rs.NewLeaderRequest(rs.Topology().Ring.GroupForHash(hash), j)
	req.search.followsHash, req.search.hash = true, hash
	return req
}

// NewCommand makes the leader request of a client's command, which it changes. When the
// request is done, answer returns the result.
func (rs *Requests) NewCommand(
	cmd *leasepb.Command,
) (req *LeaderRequest, answer func() (*leasepb.Result, error), err error) {
	t, began := rs.Topology(), rs.Now()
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
	rs.AddQuotas(cmd)
	if cmd.AtUnixMs == 0 {
		cmd.AtUnixMs = rs.WallClock().UnixMilli()
	}
	if a := cmd.GetAcquire(); lease.IsForOneNamespace(a) {
		a.ForLockGroup = true
	}
	home, several := homeOf(t.Ring, cmd)
	if needsSteps(cmd) {
		release := newKeyedRelease(rs, cmd)
		return rs.NewRequestByHash(home, release), release.mergedResult, nil
	}
	if isParallel(cmd, several) {
		release := &parallelRelease{whole: newMultiGroupRelease(rs, t.Ring, cmd)}
		return rs.NewRequestByHash(home, release), release.whole.mergedResult, nil
	}
	if several {
		release := newMultiGroupRelease(rs, t.Ring, cmd)
		hash := release.hashOfRelease(release.pendingReleases[0])
		return rs.NewRequestByHash(hash, release), release.mergedResult, nil
	}
	command := newCommand(rs, cmd, began)
	if command.fullNamespace = rs.fullNamespaceOf(cmd); command.fullNamespace != "" {
		forbidGrowth(cmd)
	}
	req = rs.NewRequestByHash(home, command)
	req.search.deadline = command.waitEnd + ResponseTimeout
	req.waits = command.waitEnd > began
	return req, command.answer, nil
}

// NewTTLChange makes the leader request that renews a lease and gives it another TTL. When
// the request is done, answer returns its error.
func (rs *Requests) NewTTLChange(id lease.ID, ttl time.Duration) (req *LeaderRequest, answer func() error, err error) {
	if !rs.Topology().AcceptsCommands() {
		return nil, nil, ErrNoCluster
	}
	query := &QueryRequest{Query: &shardpb.ChangeTTL{Lease: id[:], TtlMs: ttl.Milliseconds()}}
	return rs.NewRequestByHash(id.HomeHash(), query), func() error { return query.Err }, nil
}

// NewLockRead makes the leader request of a linearizable read of a lock. When the request
// is done, answer returns the lock.
func (rs *Requests) NewLockRead(
	read api.LockRead,
) (req *LeaderRequest, answer func() (*leasepb.LockView, error), err error) {
	t := rs.Topology()
	if t == nil {
		return nil, nil, ErrNoCluster
	}
	q := &shardpb.LockQuery{Namespace: read.Namespace, Lock: read.Lock, Token: read.Token, HoldersAfter: read.HoldersAfter}
	if read.Lease != (lease.ID{}) {
		q.Lease = read.Lease[:]
	}
	query := &BlockingQuery{Query: q, ImmediateQuery: q, WaitUntil: rs.Now() + read.Wait}
	if hash := lease.HashNamespace(read.Namespace); read.Wait == 0 {
		req = rs.NewRequestByHash(hash, &query.QueryRequest)
	} else {
		query.Query = &shardpb.LockQuery{
			Namespace: q.Namespace, Lock: q.Lock, Token: q.Token, Lease: q.Lease, HoldersAfter: q.HoldersAfter,
			Wait: true, After: read.AfterIndex,
		}
		req = rs.NewBlockingRequest(hash, query)
	}
	return req, func() (*leasepb.LockView, error) {
		return TypedResponse[*leasepb.LockView](req.Group(), &query.QueryRequest)
	}, nil
}

// Send runs a leader request of one of this node's groups, and calls heard on the goroutine of that
// group when it has ended, unless the node stops.
func (rs *Requests) Send(
	from consensus.GroupID, req *LeaderRequest, within time.Duration, heard func(now time.Duration, err error),
) (cancel func()) {
	req.search.deadline = rs.Now() + within
	return rs.Dispatch(req, func(err error) {
		if g := rs.LocalReplica(from); g != nil {
			g.PostTask(func(now time.Duration) { heard(now, err) })
		}
	})
}

// FindGroup returns the view of a group: this node's replica, or a RemoteGroup if there is
// none or one that may never learn of the leader. It returns nil if this node does not know the group.
func (rs *Requests) FindGroup(id consensus.GroupID) GroupView {
	here := rs.LocalReplica(id)
	if here != nil && (id == SystemGroup || rs.followsLeader(id, here.Status())) {
		return here
	}
	if t := rs.Topology(); t != nil && t.Group(id) != nil {
		return RemoteGroup{requests: rs, id: id}
	}
	return here
}

// followsLeader reports whether this node's replica knows the leader of its group, or will learn of it. One that was
// removed while its node was down hears so only if it campaigns. A learner never does, and a voter may not during a
// change. Even a campaign is in vain if the replica that has taken its place leads, or the log has been compacted.
func (rs *Requests) followsLeader(id consensus.GroupID, st consensus.ReplicaStatus) bool {
	if !IsMember(rs.Self, st) {
		return false
	}
	if st.Leader != 0 {
		return true
	}
	t := rs.Topology()
	mayBeReplaced := t != nil && len(t.Group(id).GetReplicas()) > t.ReplicationFactor
	return slices.Contains(st.Voters, rs.Self) && !st.IsChangingMembers && !mayBeReplaced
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
func (rs *Requests) AddQuotas(cmd *leasepb.Command) {
	switch cmd.Op.(type) {
	case *leasepb.Command_CreateLease, *leasepb.Command_Acquire, *leasepb.Command_Prepare, *leasepb.Command_Batch:
		cmd.MaxGroupBytes, cmd.MaxLeasesPerCaller = rs.Quotas.GroupBytes, rs.Quotas.LeasesPerCaller
		rs.lowerQuotaForFullNodes(cmd)
	case *leasepb.Command_Release, *leasepb.Command_ForceRelease, *leasepb.Command_ClearRank:
		if cmd.Key != nil { // a release that ends nothing needs room for its key (R8)
			cmd.MaxGroupBytes = rs.Quotas.GroupBytes
			rs.lowerQuotaForFullNodes(cmd)
		}
	}
}

// NewSystemRequest makes the leader request that has the system group apply cmd, perhaps
// twice.
func (rs *Requests) NewSystemRequest(
	cmd *shardpb.SystemCommand,
) (req *LeaderRequest, answer func() (*shardpb.SystemApplied, error), err error) {
	if !rs.Topology().AcceptsCommands() {
		return nil, nil, ErrNoCluster
	}
	cmd.Format, cmd.AtUnixMs = max(cmd.Format, formats.Oldest), rs.WallClock().UnixMilli()
	query := &QueryRequest{Command: shardpb.MustMarshal(cmd)}
	return rs.NewLeaderRequest(SystemGroup, query), func() (*shardpb.SystemApplied, error) {
		applied, err := TypedResponse[*shardpb.SystemApplied](SystemGroup, query)
		if err == nil && applied.Refused != "" {
			return nil, RefusalError(applied)
		}
		return applied, err
	}, nil
}

// TypedResponse returns the answer to a query that has ended, or its error.
func TypedResponse[T proto.Message](id consensus.GroupID, query *QueryRequest) (T, error) {
	t, ok := query.answer.(T)
	if query.Err == nil && !ok {
		return t, fmt.Errorf("group %d gave an answer of type %T: %w", id, query.answer, ErrUnexpectedResponse)
	}
	return t, query.Err
}
