package systemgroup

import (
	"cmp"
	"encoding/base32"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/internal/access"
	"lockd/internal/formats"
	"lockd/internal/pki"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// systemRetryPause is the pause before a leader of the system group proposes a command again.
const systemRetryPause = 50 * time.Millisecond

// clusterIDBytes is the length of a cluster's id before its encoding as text.
const clusterIDBytes = 15

// StateMachine is the state machine of the system group, group 0. It stores the cluster's
// id and secret, the nodes, the groups, the ring and the changes. The first leader creates
// the cluster from the flags of its node. After that, the log is the only source, and the
// flags are ignored.
//
// It belongs to the goroutine of its group, and publishes each new state as a Topology.
// Changes are applied in changes.go and carried out by the clusterController.
type StateMachine struct {
	requests          *routing.Requests
	config            Config
	bootstrapTemplate *shardpb.Bootstrap     // the cluster that this node would create, without its random parts
	learned           *routing.TopologyCache // gets each new topology
	// deadlocks has those that this node has found while it leads the group.
	deadlocks *atomic.Pointer[[]*shardpb.Deadlock]

	State             *shardpb.SystemState
	ring              *ring.Ring // decoded from state.RingSegments
	term              uint64     // in which this replica leads, or 0
	bootstrapProposed bool       // a Bootstrap is proposed and not yet applied
	bootstrapRetryAt  time.Duration
	listensUntil      time.Duration      // the end of Config.ListenTime
	raiseRetryAt      time.Duration      // of raiseOldNodes
	controller        *clusterController // nil unless this replica leads
	countdowns        countdowns         // of the term in which this replica leads
	handOvers         []*handOver

	// policy and authorities are decoded from these parts of the state.
	policy             *access.Policy
	authorities        []*pki.Authority
	encodedAccess      *shardpb.Access
	encodedAuthorities []*shardpb.Authority
	encodedInvitations []*shardpb.Invitation
	hasNewFormat       bool // the result of HasNewFormat
	replayWork         int  // the records that entries have touched since the last snapshot
}

// New returns the replica of a node that has applied no entry. It publishes each state in learned, and
// answers queries for deadlocks from deadlocks, which is nil unless the node leads the group.
func New(r *routing.Requests, c Config, learned *routing.TopologyCache, deadlocks *atomic.Pointer[[]*shardpb.Deadlock]) *StateMachine {
	return &StateMachine{requests: r, config: c, bootstrapTemplate: c.newBootstrap(), learned: learned, deadlocks: deadlocks, State: &shardpb.SystemState{}, ring: ring.New(nil)}
}

// CheckEntry implements consensus.StateMachine.
func (s *StateMachine) CheckEntry(data []byte) error {
	_, err := decodeSystemCommand(data)
	return err
}

// Apply implements consensus.StateMachine. Its result is a
// *shardpb.SystemApplied.
func (s *StateMachine) Apply(_ time.Duration, e consensus.Entry) any {
	cmd, err := decodeSystemCommand(e.Data)
	if err != nil {
		panic(routing.UndecodableEntry(e.Index, err))
	}
	if err := validateSystem(cmd); err != nil {
		return refusedResult("", "%v", err)
	}
	if s.State.Cluster == "" && cmd.GetBootstrap() == nil {
		return refusedResult("", "the cluster is not bootstrapped yet")
	}
	s.countReplayWork(cmd)
	applied := s.applyOnce(e.Index, cmd)
	if applied.Refused == "" {
		s.State.Index = e.Index
		s.retireAuthorities()
		if err := s.raiseFormat(); err != nil {
			panic(routing.UndecodableEntry(e.Index, err))
		}
		s.publishTopology()
	}
	return applied
}

// decodeSystemCommand decodes an entry of the system group, as lease.DecodeCommand does for
// data groups.
func decodeSystemCommand(data []byte) (*shardpb.SystemCommand, error) {
	cmd := &shardpb.SystemCommand{}
	if err := proto.Unmarshal(data, cmd); err != nil {
		return nil, err
	}
	if err := lease.CheckReadable(cmd.Format); err != nil {
		return nil, err
	}
	if cmd.Op == nil {
		return nil, errors.New("the command has no operation")
	}
	return cmd, nil
}

// bootstrap creates the cluster. It refuses a second Bootstrap, which an earlier leader may
// have proposed.
func (s *StateMachine) bootstrap(b *shardpb.Bootstrap) *shardpb.SystemApplied {
	if s.State.Cluster != "" {
		return refusedResult("", "the cluster was bootstrapped before")
	}
	s.State = &shardpb.SystemState{
		Cluster: b.Cluster, Secret: b.Secret, Epoch: 1, Groups: b.Groups, Nodes: b.Nodes, Replication: b.Replication, System: &shardpb.Group{},
		Access: b.Access, LeaseKey: b.LeaseKey, OldLeaseKeys: b.OldLeaseKeys,
	}
	// Up to v0.2.0, only a cluster of one node began with a bound for its TTLs. Others get it from countEarlierTTLs.
	if b.LongestTtlMs > 0 || len(b.Nodes) == 1 && !oldUncountedTTLs.appliesTo(b.Nodes[0].Format) {
		// The state gets its format only after this entry.
		s.raiseLongestTTL(&shardpb.RaiseLongestTTL{TtlMs: b.LongestTtlMs, CountedAll: true}, s.commonFormat())
	}
	if b.GrantPauseMs > 0 {
		s.State.GrantPauses = []*shardpb.GrantPause{{Number: firstGrantPause, LeftMs: b.GrantPauseMs, Ranges: []*leasepb.HashRange{{Last: math.MaxUint64}}}}
	}
	s.replaceAuthority(b.Authority)
	slices.SortFunc(s.State.Nodes, func(a, b *shardpb.Node) int { return cmp.Compare(a.Id, b.Id) })
	slices.SortFunc(s.State.Groups, func(a, b *shardpb.Group) int { return cmp.Compare(a.Group, b.Group) })
	s.replaceRing(targetRing(s.State, &shardpb.Change{}))
	s.State.Moves = b.Moves
	for _, g := range s.State.Groups {
		s.State.LastGroup = max(s.State.LastGroup, g.Group)
		g.Replicas = g.Founders
		if len(b.Moves) == 0 {
			g.Ranges = s.ring.GroupRanges(consensus.GroupID(g.Group))
		}
	}
	for _, n := range s.State.Nodes {
		s.State.LastNode = max(s.State.LastNode, n.Id)
		if len(b.Founders) == 0 || slices.Contains(b.Founders, n.Id) {
			s.State.System.Founders = append(s.State.System.Founders, n.Id)
		}
	}
	s.State.System.Replicas = s.State.System.Founders
	return &shardpb.SystemApplied{}
}

func (s *StateMachine) replaceRing(r *ring.Ring) {
	s.ring, s.State.RingSegments = r, nil
	for _, a := range r.Segments() {
		s.State.RingSegments = append(s.State.RingSegments, &shardpb.RingSegment{LastHash: a.LastHash, Group: uint64(a.Group)})
	}
}

func ringFromProto(stored []*shardpb.RingSegment) *ring.Ring {
	var segments []ring.Segment
	for _, s := range stored {
		segments = append(segments, ring.Segment{LastHash: s.LastHash, Group: consensus.GroupID(s.Group)})
	}
	return ring.FromSegments(segments)
}

// registerNode stores new addresses and a new version of a known node. It never adds a node.
func (s *StateMachine) registerNode(n *shardpb.Node) *shardpb.SystemApplied {
	known := s.findNode(n.GetId())
	if known.GetName() != n.Name {
		return refusedResult("", "there is no node %q with raft id %d", n.GetName(), n.GetId())
	}
	if known.Store != "" && known.Store != n.Store && !s.followsOldRule(oldLastStoreWins) {
		return refusedResult("", "node %q has another data directory", n.Name)
	}
	own := edited(&s.State.Nodes, known)
	own.Listen, own.PeerListen, own.Store, own.Version, own.Format, own.Authority = n.Listen, n.PeerListen, n.Store, n.Version, n.Format, n.Authority
	own.Zone, own.RemovalCancelled = s.storedZone(n), false
	if proto.Equal(known, own) {
		return refusedResult("", "node %q is registered with the same data", n.Name)
	}
	return &shardpb.SystemApplied{}
}

// publishTopology publishes the present state as a Topology. Its records are shared with
// the state, and so never changed in place.
func (s *StateMachine) publishTopology() {
	if s.State.Cluster == "" {
		return
	}
	if s.policy == nil || s.encodedAccess != s.State.Access || !slices.Equal(s.encodedAuthorities, s.State.Authorities) ||
		!slices.Equal(s.encodedInvitations, s.State.Invitations) {
		s.encodedAccess, s.encodedAuthorities = s.State.Access, s.State.Authorities
		s.authorities, s.policy = decodeAuthorities(s.State.Authorities), AccessPolicy(s.State.Access)
		s.policy.Authorities = encodeCertificates(s.authorities)
		s.encodedInvitations, s.policy.Invitations = s.State.Invitations, decodeInvitations(s.State.Invitations)
	}
	s.learned.Publish(&routing.Topology{
		SystemLogIndex: s.State.Index, ClusterID: s.State.Cluster, LeaseKeys: leaseKeys(s.State), RingEpoch: s.State.Epoch, Ring: s.ring, LastGroupID: s.State.LastGroup,
		Nodes: slices.Clone(s.State.Nodes), DataGroups: slices.Clone(s.State.Groups), ActiveMoves: slices.Clone(s.State.Moves),
		SystemGroup: s.State.System, RemovedNodes: slices.Clone(s.State.Removed), ReplicationFactor: int(s.State.Replication), ClusterFormat: s.State.Format,
		PendingChanges: slices.DeleteFunc(slices.Clone(s.State.Changes), IsFinished),
		AccessPolicy:   s.policy, Access: s.State.Access, Authorities: s.authorities, IsEncrypted: s.State.Encrypted,
		LongestTTL: time.Duration(s.State.LongestTtlMs) * time.Millisecond, CountedAllTTLs: s.State.CountedAllTtls, GrantPauses: s.learnedGrantPauses(),
	})
}

// Query implements consensus.StateMachine. Nodes route requests by the published Topology,
// not by queries.
func (s *StateMachine) Query(now, _ time.Duration, q any) any {
	switch q := q.(type) {
	case routing.CheckpointQuery:
		return s.checkpointAll(now)
	case *shardpb.ChangesQuery:
		c := &shardpb.Changes{Changes: s.State.Changes, Moves: s.State.Moves, Epoch: s.State.Epoch, Index: s.State.Index}
		for _, g := range s.State.Groups {
			c.Groups = append(c.Groups, &shardpb.Group{Group: g.Group, Weight: g.Weight, Replicas: g.Replicas})
		}
		if q.WithSilences && s.controller != nil {
			c.Silences = s.controller.describeSilences(now)
		}
		return proto.CloneOf(c)
	case *shardpb.DeadlocksQuery:
		known := &shardpb.Deadlocks{}
		if found := s.deadlocks.Load(); found != nil {
			known.Deadlocks = *found
		}
		return known
	case *shardpb.MembersQuery:
		return q // the caller adds the members
	case *shardpb.AddNode:
		if err := ValidateAddNode(q); err != nil {
			return fmt.Errorf("%w: %w", routing.ErrMalformed, err)
		}
		return cmp.Or(s.checkAdmission(q, s.requests.WallClock().UnixMilli()), &shardpb.SystemApplied{})
	case *shardpb.VacateQuery:
		if err := ValidateAddNode(q.Add); err != nil {
			return fmt.Errorf("%w: %w", routing.ErrMalformed, err)
		}
		if s.controller == nil {
			return routing.ErrLeaderChanged
		}
		return s.controller.vacateName(now, q)
	}
	return fmt.Errorf("the system group does not implement the query %T", q)
}

// ExpectQuery implements consensus.StateMachine.
func (s *StateMachine) ExpectQuery(time.Duration, any) {}

// StartLeading implements consensus.StateMachine.
func (s *StateMachine) StartLeading(now time.Duration, term uint64) {
	s.term, s.controller, s.countdowns = term, newClusterController(s, now), make(countdowns)
	s.listensUntil = now + s.config.ListenTime
}

// StopLeading implements consensus.StateMachine.
func (s *StateMachine) StopLeading() {
	s.controller.stop()
	for _, h := range s.handOvers {
		h.promise.Settle(nil, routing.ErrLeaderChanged)
	}
	s.handOvers = nil
	s.term, s.bootstrapProposed, s.controller = 0, false, nil
}

// CollectProposals implements consensus.StateMachine. The first leader creates the cluster;
// after that, the clusterController proposes the steps of changes.
func (s *StateMachine) CollectProposals(now, _ time.Duration) (proposals []consensus.Proposal, wake time.Duration) {
	switch {
	case s.term == 0 || s.bootstrapProposed:
		return nil, 0
	case s.State.Cluster != "" && s.State.Format < formats.Oldest:
		return s.raiseOldNodes(now)
	case s.State.Cluster != "":
		proposals, wake = s.controller.collectProposals(now)
		expired, next := s.collectExpired(now)
		checkpoints, deadline := s.collectCheckpoints(now)
		wake = consensus.EarlierTime(wake, consensus.EarlierTime(next, deadline))
		return slices.Concat(proposals, expired, checkpoints), wake
	case now < s.bootstrapRetryAt:
		return nil, s.bootstrapRetryAt
	case !s.mayCreateCluster(now):
		return nil, now + systemRetryPause
	}
	b := proto.CloneOf(s.bootstrapTemplate)
	if !s.config.setFirstCounters(b) {
		return nil, now + systemRetryPause
	}
	id := make([]byte, clusterIDBytes)
	routing.MustReadRandom(s.requests.RandomSource, id)
	b.Cluster = base32.StdEncoding.EncodeToString(id)
	b.Secret = NewLeaseKey(s.requests.RandomSource)
	if b.Authority == nil && b.Access.GetSecured() && !s.config.OwnCertificates {
		var err error
		if b.Authority, err = NewAuthority(nil); err != nil {
			panic("sharding: create the authority of the cluster: " + err.Error()) // only without randomness
		}
	}
	for _, n := range b.Nodes {
		n.Authority = b.Authority.GetKeyHash() // it signs its own certificate at once
	}
	cmd := &shardpb.SystemCommand{Op: &shardpb.SystemCommand_Bootstrap{Bootstrap: b}}
	s.bootstrapProposed, s.bootstrapRetryAt = true, now+systemRetryPause
	return []consensus.Proposal{{
		Data:         shardpb.MustMarshal(cmd),
		RequiredTerm: s.term,
		Done:         func(any, error) { s.bootstrapProposed = false },
	}}, 0
}

// Snapshot implements consensus.StateMachine. The state is small enough to be copied.
func (s *StateMachine) Snapshot() consensus.Snapshot {
	s.hasNewFormat, s.replayWork = false, 0
	return systemSnapshot(shardpb.MustMarshal(s.State))
}

// HasNewFormat implements consensus.StateMachine.
func (s *StateMachine) HasNewFormat() bool { return s.hasNewFormat }

type systemSnapshot []byte

// Encode implements consensus.Snapshot.
func (s systemSnapshot) Encode(w io.Writer) error {
	_, err := w.Write(s)
	return err
}

// Restore implements consensus.StateMachine.
func (s *StateMachine) Restore(r io.Reader) (install func(), err error) {
	raw, err := io.ReadAll(r)
	state := &shardpb.SystemState{}
	if err := cmp.Or(err, proto.Unmarshal(raw, state), lease.CheckReadable(state.GetFormat())); err != nil {
		return nil, fmt.Errorf("system group: snapshot: %w", err)
	}
	return func() {
		s.State, s.ring = state, ringFromProto(state.RingSegments)
		s.replayWork = 0
		s.publishTopology()
	}, nil
}
