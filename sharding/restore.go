package sharding

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/consensus/storage"
	"lockd/internal/access"
	"lockd/internal/pki"
	"lockd/internal/scheduled"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/datagroup"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/sharding/systemgroup"
)

// RestoreSummary describes the restored data.
type RestoreSummary struct {
	TakenAt time.Time // by the clock of the node that took the backup; zero without one
	Leases  int
	Locks   int            // held
	Tokens  []access.Token // of the source that the restored cluster accepts, also if they were revoked since
	// DroppedTokens are the privileged tokens of the source, which the restored cluster refuses.
	DroppedTokens []access.Token
	// AdminToken is the secret of the only admin token. It is empty for an open cluster without DroppedTokens.
	AdminToken string
	// Issuers are those whose JWTs the restored cluster accepts, also if they were removed since.
	Issuers []access.Issuer
	// Grants are the rules of certificates, JWTs and access.Anyone, also if they were removed or changed since.
	Grants []access.Grant
	// LeaseKeyGrace is for how long the cluster will accept the lease keys of the backup. 0 means for as long as
	// the restored leases live.
	LeaseKeyGrace time.Duration
	// GrantPause is for how long the cluster will grant no lock.
	GrantPause time.Duration
	// DefaultGrantPause is the GrantPause if the operator chooses none.
	DefaultGrantPause time.Duration
	// SourceGrantPause is for how much longer the earlier cluster, or one of its groups, was closed.
	SourceGrantPause time.Duration
	// LongLeases are those of the Leases whose TTL is above a day.
	LongLeases []*leasepb.LeaseView
	// FencedLeases is how many of the Leases can neither be renewed nor acquire, because of this restore or an
	// earlier one.
	FencedLeases int
	// Counter is less than all new tokens.
	Counter uint64
	// AheadOfClockUntil is set if the new tokens are ahead of the clock. Until then, a restore without a LastToken
	// may grant smaller ones.
	AheadOfClockUntil time.Time
	// TTLBound is the earlier cluster's bound for every TTL that it had used, with lock-delays and minimum holds, and
	// also of leases that have expired. It is rounded up, and a long lease counts as an hour.
	TTLBound time.Duration
	// MayLackLongestTTL reports whether a client may have had a TTL above TTLBound. Only the current logs of a
	// majority of the system group rule that out, because the bound commits there before a lease gets the TTL (R26).
	MayLackLongestTTL bool
	// IsSecured reports whether callers need a token.
	IsSecured bool
	// CACertificate is that of the new cluster's CA, as PEM, or nil if it has none.
	CACertificate []byte
	// KeepsClientTrust reports whether clients that trust the earlier cluster's CA accept the new one.
	KeepsClientTrust bool
	// SourceGroups and SourceReplicas are the earlier cluster's number of data groups and its replication factor.
	// SourceReplicas is 0 if the backup does not record it.
	SourceGroups, SourceReplicas int
}

// RestoreOptions are the choices of an operator who restores a cluster.
type RestoreOptions struct {
	// GrantPause, if set, is for how long the new cluster grants no lock. The default is the bound for the longest TTL
	// ever used, or the rest of an earlier pause if that is longer. For a backup, it is at least minBackupPause.
	GrantPause *time.Duration
	// LeaseKeyGrace is for how long the earlier lease keys are accepted when the node is served, or
	// the longest TTL if that is longer. With 0, the secret of a restored lease works while that lease lives, or
	// until the grace of the next RotateLeaseKey is over. The earlier keys never prove other leases.
	LeaseKeyGrace time.Duration
	// KeepLeases restores all leases, and lets them be renewed and acquire. The holder of a lease that took a lock
	// after the end of the data then never learns that the lock is gone.
	KeepLeases bool
	// LastToken, if set, is the greatest token that any client has seen. New tokens are then far above it, whatever
	// the clock shows. Without it, a restore fails if the clock is evidently wrong.
	LastToken *uint64
	// MaxBackupBytes, unless it is 0, refuses a backup that unpacks to more.
	MaxBackupBytes int64
	// Progress, if set, is notified of each step.
	Progress RestoreProgress
}

// RestoreProgress receives the progress of a restore.
type RestoreProgress interface {
	// Report is called often. total is 0 if the amount of work in the step is unknown.
	Report(step string, done, total int64)
}

type noProgress struct{}

func (noProgress) Report(string, int64, int64) {}

func (o RestoreOptions) progress() RestoreProgress {
	if o.Progress == nil {
		return noProgress{}
	}
	return o.Progress
}

// RestorePlan is a cluster that has been read and checked, but not yet written. A caller that creates its store only
// when it has a plan leaves nothing behind if the source is refused.
type RestorePlan struct {
	manifest backupManifest
	state    *lease.State
	access   *shardpb.Access // nil if the cluster was open
	// authority is the CA of the earlier cluster, or nil. Backups do not have it.
	authority *pki.Authority
	options   RestoreOptions
	source    counterSource
	summary   SurvivorsSummary
}

// IsSecured reports whether callers of the restored cluster will need a token.
func (p *RestorePlan) IsSecured() bool { return p.access.GetSecured() }

// SourceLayout returns the SourceGroups and SourceReplicas of the summary, so that a caller can pass them to Write.
// A backup may list more than api.MaxGroups groups, and replicas is 0 if it is unknown.
func (p *RestorePlan) SourceLayout() (groups, replicas int) {
	return p.summary.SourceGroups, p.summary.SourceReplicas
}

// restoringKey is the key under which a store records that a restore has not finished.
const restoringKey = "sharding/restoring"

var (
	// errNotEmpty is returned if the store already contains data.
	errNotEmpty = errors.New("the data directory is not empty; restore into an empty one")
	// errHalfRestored is returned for a store in which a restore was interrupted.
	errHalfRestored = errors.New("a restore into this data directory was interrupted: empty the directory and restore again")
)

// minBackupPause is the least default pause after a backup, which cannot know of jobs that were scheduled later.
const minBackupPause = scheduled.MaxImpliedHold

// PlanRestore reads a backup of size bytes, from which Write then creates a cluster of one node.
// New fencing tokens are greater than all that can have been granted
// since the backup (R16). Leases start with their full TTL when the node is served, and queued
// requests are dropped. The backup lacks the locks that were granted later, so
// others get them only after a pause, and the leases of the backup are fenced: they keep their locks until they
// expire, but can neither be renewed nor acquire (R26).
func PlanRestore(ctx context.Context, from io.ReaderAt, size int64, o RestoreOptions) (*RestorePlan, error) {
	source := counterSource{now: time.Now(), lastToken: o.LastToken}
	m, all, err := readBackup(ctx, from, size, source, o)
	if err != nil {
		return nil, err
	}
	if !o.KeepLeases {
		all.FenceLeases()
	}
	// A backup that does not record the bound may have had any TTL.
	recordedBound := cmp.Or(time.Duration(m.LongestTTLMillis)*time.Millisecond, systemgroup.MaxTTLBound)
	var got SurvivorsSummary
	got.TTLBound, got.MayLackLongestTTL = systemgroup.TTLBound(max(longestTTL(all), recordedBound)), true
	got.SourceGrantPause = time.Duration(m.ClosedForMillis) * time.Millisecond
	got.DefaultGrantPause = max(got.TTLBound, got.SourceGrantPause, minBackupPause)
	got.SourceGroups, got.SourceReplicas = len(m.Groups), m.Replicas
	plan := &RestorePlan{manifest: m, state: all, options: o, source: source, summary: got}
	return plan, plan.decodeAccess()
}

func (p *RestorePlan) decodeAccess() error {
	if p.manifest.Access == nil {
		return nil
	}
	p.access = &shardpb.Access{}
	if err := proto.Unmarshal(p.manifest.Access, p.access); err != nil {
		return fmt.Errorf("the tokens and rules of the backup: %w", err)
	}
	for _, t := range p.access.Tokens {
		if len(t.Hash) != len(access.SecretHash{}) {
			return fmt.Errorf("the token %q of the backup has no valid hash", t.Id)
		}
	}
	for _, i := range p.access.Issuers {
		if err := systemgroup.ValidateIssuer(i); err != nil {
			return fmt.Errorf("the issuer %q of the backup: %w", i.Name, err)
		}
	}
	return nil
}

// Write creates the cluster in an empty store, with c.GroupCount data groups. It uses up the plan. For a backup, only
// the RestoreSummary of the result is set. After an error the store's data is useless, and Open refuses it.
func (p *RestorePlan) Write(
	ctx context.Context, store storage.Store, c systemgroup.Config,
) (got SurvivorsSummary, err error) {
	if p.state == nil {
		return got, errors.New("the plan was written before")
	}
	if err := beginRestore(store); err != nil {
		return got, err
	}
	m, all, o := &p.manifest, p.state, p.options
	p.state = nil
	o.progress().Report(writingStep, 0, 0)
	stats, ttl := all.Stats(), longestTTL(all)
	got = p.summary
	got.TakenAt, got.Leases, got.Locks = m.TakenAt, stats.Leases, stats.HeldLocks
	got.FencedLeases, got.LongLeases = countFencedLeases(all), all.LongLeases()
	got.Counter, got.AheadOfClockUntil = all.Counter(), p.source.aheadUntil(all.Counter())
	got.GrantPause = got.DefaultGrantPause
	if o.GrantPause != nil {
		got.GrantPause = *o.GrantPause
	}
	c.Restored = &systemgroup.RestoredCluster{
		GrantPause: got.GrantPause, Counter: got.Counter,
		// The bound of the backup includes the lock-delays.
		LongestTTL: max(ttl, time.Duration(m.LongestTTLMillis)*time.Millisecond),
	}
	if o.LeaseKeyGrace != 0 {
		got.LeaseKeyGrace = max(o.LeaseKeyGrace, ttl)
	}
	restoreLeaseKeys(c.Restored, m, liveLeases(all), o.LeaseKeyGrace, ttl)
	if err := p.restoreAccess(c, &got.RestoreSummary); err != nil {
		return got, err
	}
	if _, c.InitialMembers, err = LoadMembership(store, c.InitialMembers, false); err != nil {
		return got, err
	}
	if err := createGroups(ctx, store, c, all, o.progress()); err != nil {
		return got, err
	}
	return got, store.SetNodeRecord(restoringKey, nil)
}

// restoreAccess sets the tokens, rules and CA of c.Restored.
//
// The old CA is never reused: the old nodes have certificates of it for the same raft ids that the new nodes get, and
// their disks have its key. It only signs the new CA, so that clients need no new ca.pem.
func (p *RestorePlan) restoreAccess(c systemgroup.Config, got *RestoreSummary) (err error) {
	policy := systemgroup.AccessPolicy(p.access)
	got.Issuers, got.Grants, got.IsSecured = policy.Issuers, policy.Grants, p.IsSecured()
	c.Restored.Access = p.access
	p.replacePrivilegedTokens(policy.Tokens, got)
	if !got.IsSecured || c.OwnCertificates {
		return nil
	}
	var authority *pki.Authority
	if p.authority != nil {
		authority, err = p.authority.NewSuccessor()
	} else {
		authority, err = pki.NewAuthority(nil)
	}
	if err != nil {
		return fmt.Errorf("create the CA: %w", err)
	}
	got.CACertificate, got.KeepsClientTrust = pki.EncodeCertificates(authority.Certificate), p.authority != nil
	c.Restored.Authority, err = systemgroup.EncodeAuthority(authority)
	return err
}

// isPrivileged reports whether a rule allows more than using locks and looking at them: taking locks away, changing the
// cluster or its access, or downloading a backup, which has the key of all leases.
func isPrivileged(r access.Rule) bool {
	return r.Verb != access.Read && r.Verb != access.Lock && r.Verb != access.Metrics
}

// replacePrivilegedTokens replaces the source's tokens that have a privileged rule by one new admin token. The source
// cannot show that one has leaked and was revoked since, and its thief could use it before the operator revokes it again.
func (p *RestorePlan) replacePrivilegedTokens(tokens []access.Token, got *RestoreSummary) {
	for _, t := range tokens {
		if slices.ContainsFunc(t.Rules, isPrivileged) {
			got.DroppedTokens = append(got.DroppedTokens, t)
		} else {
			got.Tokens = append(got.Tokens, t)
		}
	}
	if !p.IsSecured() && len(got.DroppedTokens) == 0 {
		return
	}
	var random [access.TokenRandomBytes]byte
	routing.MustReadRandom(rand.Reader, random[:])
	admin := &access.Token{Name: access.NodeAdmin, Rules: access.Rules{{Verb: access.Admin}}, MadeBy: "lockd restore"}
	admin.SetExpiry(p.source.now)
	got.AdminToken, admin.ID, admin.Hash = access.NewToken(random)
	systemgroup.ReplaceTokens(p.access, got.DroppedTokens, admin)
}

const writingStep = "writing the data directory"

// createGroups stores the first states of all groups. The system group's is that after its first
// entry.
func createGroups(
	ctx context.Context, store storage.Store, c systemgroup.Config, all *lease.State, progress RestoreProgress,
) error {
	core := offlineCore(c)
	system := core.NewSystemMachine()
	system.StartLeading(0, 1)
	bootstrap, _ := system.CollectProposals(0, 0)
	system.Apply(0, consensus.Entry{Index: 1, Data: bootstrap[0].Data})
	voters, ring := core.FirstSystemVoters(), core.LearnedTopology().Ring
	for i, id := range ring.Groups() {
		progress.Report(writingStep, int64(i), int64(c.GroupCount))
		group, err := all.SplitOff(ring.GroupRanges(id))
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		if _, err := consensus.CreateInitialState(id, voters, group, store); err != nil {
			return err
		}
	}
	_, err := consensus.CreateInitialState(routing.SystemGroup, voters, system.Snapshot(), store)
	return err
}

func countFencedLeases(all *lease.State) (count int) {
	for timer := range all.Timers {
		if timer.IsFenced {
			count++
		}
	}
	return count
}

func longestTTL(all *lease.State) time.Duration {
	_, ms, _ := all.LongestTTL(lease.ID{}, math.MaxInt)
	return time.Duration(ms) * time.Millisecond
}

// beginRestore marks an empty store as being restored, or returns errNotEmpty.
func beginRestore(s storage.Store) error {
	groups, err := s.GroupStates()
	if err != nil {
		return err
	}
	joined, err := s.NodeRecord(membersKey)
	if err != nil {
		return err
	}
	if len(groups) > 0 || joined != nil {
		return errNotEmpty
	}
	return s.SetNodeRecord(restoringKey, []byte{1})
}

// A cluster that has lost the majority of a group for good is restored from the data
// directories of the nodes that are left. Their logs are read like the snapshots of a backup.

// DataDir is the data directory of a node that no longer runs.
type DataDir struct {
	Path  string
	Store *storage.ReadOnlyStore
}

// SurvivorsSummary describes a cluster that was restored from data directories.
type SurvivorsSummary struct {
	RestoreSummary
	// Moves were under way. LostGroups have no log in any directory.
	Moves      []DecidedMove
	LostGroups []uint64
	// LostShare is the share of all namespaces, from 0 to 1, that are in no log.
	LostShare float64
	// IncompleteDirs are the paths of directories that lack changes which their nodes had
	// acknowledged. They do not count for a majority.
	IncompleteDirs []string
	// MayLackEntries reports whether the logs may lack entries that were acknowledged, also if the leases are kept.
	MayLackEntries bool
	// AreLeasesEnded: only long leases were restored, and those are fenced.
	AreLeasesEnded bool
	// FinishedTransactions and AbortedTransactions are multi-locks that were in doubt.
	FinishedTransactions, AbortedTransactions int
}

// DecidedMove is a move that was under way. Its namespaces are restored from the log of Group.
type DecidedMove struct{ Number, Group uint64 }

// PlanRestoreFromDataDirs is PlanRestore from the data directories of a cluster's surviving nodes. It fences the
// leases of a majority too, because nothing in copies that are equally old shows that they lack entries (R26).
func PlanRestoreFromDataDirs(from []DataDir, o RestoreOptions) (*RestorePlan, error) {
	source := counterSource{now: time.Now(), lastToken: o.LastToken}
	o.progress().Report("reading the data directories", 0, 0)
	cluster, err := readSurvivors(from, source)
	if err != nil {
		return nil, err
	}
	got := cluster.summary
	got.MayLackEntries = cluster.mayLackEntries
	if cluster.mayLackEntries && !o.KeepLeases {
		cluster.state, got.AreLeasesEnded = cluster.state.WithOnlyLongLeases(), true
	}
	if !o.KeepLeases {
		cluster.state.FenceLeases()
	}
	plan := &RestorePlan{
		manifest: cluster.manifest, state: cluster.state, authority: cluster.authority,
		options: o, source: source, summary: got,
	}
	return plan, plan.decodeAccess()
}

// survivingCluster is what data directories have of a cluster.
type survivingCluster struct {
	manifest  backupManifest
	state     *lease.State
	summary   SurvivorsSummary
	authority *pki.Authority // the newest, or nil
	// mayLackEntries: the directories of too many nodes are missing or incomplete, or a group was lost
	// before, so that the logs may lack entries which were acknowledged.
	mayLackEntries bool
}

func readSurvivors(from []DataDir, source counterSource) (*survivingCluster, error) {
	newest := make(map[consensus.GroupID]*consensus.SurvivingLog)
	nodes := make(map[consensus.GroupID][]uint64) // with a complete log of the group
	c := &survivingCluster{}
	var stores []*storage.ReadOnlyStore
	for _, dir := range from {
		stores = append(stores, dir.Store)
	}
	for _, dir := range from {
		logs, err := consensus.SurvivingLogs(dir.Store)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", dir.Path, err)
		}
		if len(logs) == 0 || logs[0].Group() != routing.SystemGroup {
			return nil, fmt.Errorf("%s has no data of a cluster", dir.Path)
		}
		system, err := readSystemLog(logs[0])
		if err != nil {
			return nil, fmt.Errorf("%s: %w", dir.Path, err)
		}
		if c.manifest.ClusterID != "" && c.manifest.ClusterID != system.ClusterID {
			return nil, fmt.Errorf("%s and %s are of two clusters", from[0].Path, dir.Path)
		}
		c.manifest.ClusterID = system.ClusterID
		node, err := consensus.StoredNodeID(dir.Store)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", dir.Path, err)
		}
		lacksCommits, err := consensus.LacksCommits(dir.Store, node, stores)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", dir.Path, err)
		}
		if lacksCommits {
			c.summary.IncompleteDirs = append(c.summary.IncompleteDirs, dir.Path)
		}
		for _, l := range logs {
			if !lacksCommits {
				nodes[l.Group()] = append(nodes[l.Group()], uint64(node))
			}
			if best := newest[l.Group()]; best == nil || l.IsNewerThan(best) {
				newest[l.Group()] = l
			}
		}
	}
	system, err := readSystemLog(newest[routing.SystemGroup])
	if err != nil {
		return nil, err
	}
	lacksSystemMajority := !newest[routing.SystemGroup].HasMajority(nodes[routing.SystemGroup])
	c.mayLackEntries, c.summary.MayLackLongestTTL = lacksSystemMajority, lacksSystemMajority
	delete(newest, routing.SystemGroup)
	c.summary.SourceGroups, c.summary.SourceReplicas = len(system.DataGroups), system.ReplicationFactor
	c.manifest.setLeaseKeys(system.LeaseKeys)
	c.manifest.LongestTTLMillis = system.LongestTTL.Milliseconds()
	if system.Access != nil {
		c.manifest.Access = shardpb.MustMarshal(system.Access)
	}
	if len(system.Authorities) > 0 {
		c.authority = system.Authorities[0]
	}
	if err := c.combineGroups(system, newest, source); err != nil {
		return nil, err
	}
	for _, g := range system.DataGroups {
		l := newest[consensus.GroupID(g.Group)]
		c.mayLackEntries = c.mayLackEntries || l == nil || !l.HasMajority(nodes[l.Group()])
	}
	return c, nil
}

// readSystemLog returns the cluster as a log of the system group describes it.
func readSystemLog(l *consensus.SurvivingLog) (*routing.Topology, error) {
	core := offlineCore(systemgroup.Config{})
	if err := l.ApplyAll(core.NewSystemMachine()); err != nil {
		return nil, err
	}
	if t := core.LearnedTopology(); t != nil {
		return t, nil
	}
	return nil, errors.New("the node has not heard from a majority of its cluster yet")
}

// offlineCore returns a Core for state machines that only apply a log.
func offlineCore(c systemgroup.Config) *Core {
	return NewCore(CoreConfig{SystemGroup: c, Requests: routing.Config{Now: func() time.Duration { return 0 }, WallClock: time.Now, RandomSource: rand.Reader}})
}

func (c *survivingCluster) combineGroups(
	system *routing.Topology, logs map[consensus.GroupID]*consensus.SurvivingLog, source counterSource,
) error {
	core := offlineCore(systemgroup.Config{})
	var groups []uint64
	var states []*lease.State
	for _, id := range slices.Sorted(maps.Keys(logs)) {
		if uint64(id) <= system.LastGroupID && system.Group(id) == nil {
			continue // it was removed, and this node has not heard of that
		}
		sh := datagroup.NewShard(id, nil, datagroup.Config{}, core.Requests)
		if err := logs[id].ApplyAll(sh); err != nil {
			return err
		}
		groups, states = append(groups, uint64(id)), append(states, sh.State)
	}
	for _, g := range system.DataGroups {
		if !slices.Contains(groups, g.Group) {
			c.summary.LostGroups = append(c.summary.LostGroups, g.Group)
		}
	}
	counter, err := source.restoredCounter(max(greatestCounter(states), greatestFirstCounter(system)), time.Time{})
	if err != nil {
		return err
	}
	all, err := lease.CombineSurvivors(states, counter)
	if err != nil {
		return err
	}
	c.state = all.State
	c.summary.TTLBound = systemgroup.TTLBound(max(longestTTL(all.State), longestPossibleTTL(system)))
	for _, p := range system.GrantPauses.Open { // the cluster was restored a short time ago, or a group was reset
		c.summary.SourceGrantPause = max(c.summary.SourceGrantPause, time.Duration(p.LeftMs)*time.Millisecond)
		c.mayLackEntries = c.mayLackEntries || p.Waits // leases with locks in the lost group may still be there
	}
	c.summary.DefaultGrantPause = max(c.summary.TTLBound, c.summary.SourceGrantPause)
	for _, m := range all.Moves {
		c.summary.Moves = append(c.summary.Moves, DecidedMove{Number: m.Number, Group: groups[m.Group]})
	}
	for _, r := range all.LostRanges {
		c.summary.LostShare += float64(r.Last-r.First) / (1 << 64)
	}
	c.summary.FinishedTransactions, c.summary.AbortedTransactions = all.FinishedTransactions, all.AbortedTransactions
	return nil
}
