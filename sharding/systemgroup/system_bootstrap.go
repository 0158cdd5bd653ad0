package systemgroup

import (
	"cmp"
	"slices"
	"time"

	"github.com/rs/zerolog"

	"lockd/consensus"
	"lockd/internal/access"
	"lockd/lease"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// Config configures the system group. Most fields only concern a new cluster.
type Config struct {
	// InitialMembers, with their ids, and GroupCount are those of a new cluster.
	InitialMembers    []routing.Member
	GroupCount        int
	ReplicationFactor int // of each data group; 0 means defaultReplicas
	// AwaitAllMembers creates the cluster only when its first leader is linked to all InitialMembers (R34).
	AwaitAllMembers bool
	// ListenTime is how long all those links must have lasted by then. A founder that a running cluster counts on
	// leaves when a member calls it, and the leader may be one that nobody calls.
	ListenTime time.Duration
	// MayCreate, if set, delays the creation of the cluster while it returns false. It must not block.
	MayCreate func() bool
	// Restored, if set, is the backup from which the cluster is created.
	Restored *RestoredCluster
	// FirstToken, if set, is the token with which a new cluster begins; callers then need
	// rules.
	FirstToken *access.Token
	// FirstCounter, if set, returns where the fencing tokens of a new cluster begin (R16). Only the node that is about
	// to create the cluster calls it, and creates none unless ok is true. It must not block.
	FirstCounter func() (counter uint64, ok bool)
	// OwnCertificates: the nodes have certificates of the operator's own authority, so a new
	// cluster gets none.
	OwnCertificates bool
	// ReplaceAfter is the time after which the replicas of a silent node go to others; 0 means
	// never. The leaders of the groups are balanced when the cluster has been calm for BalanceAfter; 0 means never.
	ReplaceAfter, BalanceAfter time.Duration
	// RemoveAfter is the time after which a silent node is removed if the cluster does not need it; 0 means never.
	RemoveAfter time.Duration
	// Logger records what no operator has requested: such removals, displacements, and leaders that gather or spread.
	// It must not block, and may be the zero value.
	Logger zerolog.Logger
}

const defaultReplicas = 3

// newBootstrap returns the cluster that this node would create, without its random parts.
func (c *Config) newBootstrap() *shardpb.Bootstrap {
	b := &shardpb.Bootstrap{LongestTtlMs: ttlBounds[0].Milliseconds()}
	for _, m := range c.InitialMembers {
		b.Nodes = append(b.Nodes, &shardpb.Node{Id: uint64(m.ID), Name: m.Name, PeerListen: m.PeerAddr, Format: lease.Format})
	}
	var hosts []ring.Host
	for _, v := range c.FirstVoters() {
		hosts = append(hosts, ring.Host{Node: uint64(v), Weight: 1})
		if len(c.InitialMembers) != ring.VoterCount(len(c.InitialMembers)) {
			b.Founders = append(b.Founders, uint64(v))
		}
	}
	b.Replication = uint32(cmp.Or(c.ReplicationFactor, defaultReplicas))
	empty := make(ring.Placement)
	for g := range c.GroupCount {
		empty[uint64(g)+1] = nil
	}
	on := ring.Place(empty, hosts, ring.VoterCount(int(b.Replication)))
	for g := range c.GroupCount {
		b.Groups = append(b.Groups, &shardpb.Group{Group: uint64(g) + 1, Weight: 1, Founders: on[uint64(g)+1]})
	}
	if c.FirstToken != nil {
		b.Access = &shardpb.Access{Secured: true, Tokens: []*shardpb.AccessToken{encodeToken(c.FirstToken)}}
	}
	if r := c.Restored; r != nil {
		b.Access, b.LeaseKey, b.OldLeaseKeys = r.Access, r.LeaseKey, r.OldLeaseKeys
		b.Authority = r.Authority
		b.GrantPauseMs, b.LongestTtlMs = r.GrantPause.Milliseconds(), r.LongestTTL.Milliseconds()
		for _, g := range b.Groups {
			g.FirstCounter = r.Counter
		}
	}
	return b
}

// AwaitedMembers returns the members without which this node must not create the cluster. A member that has the data
// of an earlier cluster refuses links from empty nodes with the names of its peers (R21), so a link shows that it has
// none. Silence shows nothing.
func (c *Config) AwaitedMembers(r *routing.Requests) []routing.Member {
	if !c.AwaitAllMembers {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(c.InitialMembers), func(m routing.Member) bool {
		return m.ID == r.Self || r.Links.IsLinked(uint64(m.ID))
	})
}

// mayCreateCluster must be called regularly by the leader until there is a cluster, so that it notices a lost link.
func (s *StateMachine) mayCreateCluster(now time.Duration) bool {
	if len(s.config.AwaitedMembers(s.requests)) > 0 {
		s.listensUntil = now + s.config.ListenTime
		return false
	}
	return now >= s.listensUntil && (s.config.MayCreate == nil || s.config.MayCreate())
}

// setFirstCounters gives the groups of a new cluster their FirstCounter, and reports whether it may be created.
func (c *Config) setFirstCounters(b *shardpb.Bootstrap) bool {
	if c.FirstCounter == nil {
		return true
	}
	counter, ok := c.FirstCounter()
	for _, g := range b.Groups {
		g.FirstCounter = counter
	}
	return ok
}

// FirstVoters returns the first voters of the system group of a new cluster.
func (c *Config) FirstVoters() (voters []consensus.NodeID) {
	for _, m := range c.InitialMembers {
		voters = append(voters, m.ID)
	}
	slices.Sort(voters)
	return voters[:min(len(voters), ring.VoterCount(len(voters)))]
}

// RestoredCluster is what the system group of a restored cluster begins with.
type RestoredCluster struct {
	LeaseKey     uint64 // number of the new key
	OldLeaseKeys []*shardpb.LeaseKey
	Access       *shardpb.Access // nil if the cluster was open
	// Authority replaces that of the earlier cluster. If it is nil, a secured cluster gets an unrelated one.
	Authority  *shardpb.Authority
	GrantPause time.Duration
	LongestTTL time.Duration
	// Counter is where the tokens of all groups begin. It may be ahead of the clock, so a later reset
	// must know it even if no replica of the group is left (R16).
	Counter uint64
}

// ReplaceTokens deletes the dropped tokens from the access of a RestoredCluster, and adds a new one.
func ReplaceTokens(a *shardpb.Access, dropped []access.Token, added *access.Token) {
	isDropped := make(map[string]bool)
	for _, t := range dropped {
		isDropped[string(t.ID)] = true
	}
	a.Tokens = slices.DeleteFunc(a.Tokens, func(t *shardpb.AccessToken) bool { return isDropped[t.Id] })
	i, _ := findAccessToken(a.Tokens, string(added.ID))
	a.Tokens = slices.Insert(a.Tokens, i, encodeToken(added))
}
