package sharding

import (
	"archive/zip"
	"compress/flate"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"lockd/consensus"
	"lockd/lease/leasepb"
	"lockd/sharding/datagroup"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// A backup is a zip archive: a manifest, and a snapshot of each data group in the format
// of package lease. zip has checksums, and its directory at the end, so that an
// incomplete archive is noticed.

// backupFormat is the version of the archive, and securedFormat that of an archive with
// tokens and rules: an earlier version of lockd would ignore them, and let everybody in. The
// snapshots have a version of their own. An archive with issuers has issuersFormat, because an
// earlier version would give their grants to client certificates. One with a closed group has
// closedGroupFormat, because an earlier version would open that group immediately.
const (
	backupFormat      = 1
	securedFormat     = 2
	issuersFormat     = 3
	closedGroupFormat = 4
)

const manifestName = "manifest.json"

func groupEntryName(group uint64) string { return fmt.Sprintf("groups/%d", group) }

// backupManifest is the system group's part of a backup. The restored cluster accepts its
// keys for the restored leases: with the archive, one can use every lease in it.
type backupManifest struct {
	ArchiveFormat int       `json:"format"`
	ClusterID     string    `json:"cluster"`
	TakenAt       time.Time `json:"taken_at"`
	Secret        []byte    `json:"secret"` // the newest lease key
	// SecretNumber is the number of that key, and OldSecrets has the others by number.
	SecretNumber uint64            `json:"secret_number,omitempty"`
	OldSecrets   map[uint64][]byte `json:"old_secrets,omitempty"`
	// RestoredSecrets describes those of OldSecrets that the cluster has from an earlier backup.
	RestoredSecrets map[uint64]restoredSecret `json:"restored_secrets,omitempty"`

	Groups []uint64 `json:"groups"`
	// Replicas is the cluster's replication factor. Earlier releases neither write nor read it.
	Replicas int `json:"replicas,omitempty"`
	// Access has the tokens and rules, as an encoded shardpb.Access.
	Access []byte `json:"access,omitempty"`
	// LongestTTLMillis bounds the TTLs of all leases up to the backup.
	LongestTTLMillis int64 `json:"longest_ttl_ms,omitempty"`
	// ClosedForMillis is the rest of the longest grant pause.
	ClosedForMillis int64 `json:"closed_for_ms,omitempty"`
}

// takeSnapshotsTimeout is how long StartBackup tries to get snapshots of one moment from
// all groups.
const takeSnapshotsTimeout = 3 * time.Second

// clusterBackup is a backup in progress.
type clusterBackup struct {
	*Router
	ctx             context.Context
	backupNumber    uint64
	snapshotAttempt uint64
	manifest        backupManifest
	// closedGroups has the command with which each closed group will open. These groups are not queried.
	closedGroups map[uint64]*leasepb.Command
}

// StartBackup implements the Service of the REST API. The groups keep their snapshots
// until write returns, or for IdleBackupTimeout without it.
func (r *Router) StartBackup(ctx context.Context) (write func(io.Writer) error, err error) {
	if _, err := r.awaitTopology(ctx); err != nil {
		return nil, err
	}
	b := &clusterBackup{Router: r, ctx: ctx, backupNumber: newRandomNumber(r.core.RandomSource)}
	if err := b.awaitSnapshots(); err != nil {
		b.endBackup()
		return nil, err
	}
	return b.writeWithRestarts, nil
}

// awaitSnapshots retries takeSnapshots while it is interrupted, for takeSnapshotsTimeout.
func (b *clusterBackup) awaitSnapshots() error {
	until := b.core.Now() + b.core.ScaleTimeout(takeSnapshotsTimeout)
	for {
		err := b.takeSnapshots()
		if !errors.Is(err, routing.ErrSnapshotInterrupted) || b.core.Now() >= until {
			return err
		}
	}
}

// takeSnapshots makes all groups keep their snapshots of one moment. It fails if the
// system group's state has changed meanwhile.
func (b *clusterBackup) takeSnapshots() error {
	before, err := b.queryChanges(b.ctx)
	if err != nil {
		return err
	}
	t := b.core.Topology()
	if t.SystemLogIndex < before.Index { // it could show a group as closed that has opened and granted locks
		if t, err = b.awaitNewestTopology(b.ctx); err != nil {
			return err
		}
	}
	b.snapshotAttempt++
	b.manifest = backupManifest{ArchiveFormat: backupFormat, ClusterID: t.ClusterID, TakenAt: b.core.WallClock().UTC(), LongestTTLMillis: longestPossibleTTL(t).Milliseconds()}
	b.manifest.Replicas = t.ReplicationFactor
	b.manifest.setLeaseKeys(t.LeaseKeys)
	if t.Access != nil {
		b.manifest.ArchiveFormat, b.manifest.Access = securedFormat, shardpb.MustMarshal(t.Access)
	}
	if len(t.Access.GetIssuers()) > 0 {
		b.manifest.ArchiveFormat = issuersFormat
	}
	if err := b.recordGrantPauses(t); err != nil {
		return err
	}
	for _, g := range before.Groups {
		b.manifest.Groups = append(b.manifest.Groups, g.Group)
	}
	for quiet := false; !quiet; {
		if quiet, err = b.askAllGroups(b.ctx, shardpb.BackupStep_BACKUP_HOLD_COMMITS); err != nil {
			return err
		}
	}
	for _, step := range []shardpb.BackupStep{shardpb.BackupStep_BACKUP_TAKE_SNAPSHOT, shardpb.BackupStep_BACKUP_RESUME_COMMITS} {
		if _, err := b.askAllGroups(b.ctx, step); err != nil {
			return err
		}
	}
	after, err := b.queryChanges(b.ctx)
	if err == nil && after.Index != before.Index {
		err = routing.ErrSnapshotInterrupted
	}
	return err
}

// askAllGroups sends a step to all groups at the same time. quiet tells whether no group
// is committing a transaction.
func (b *clusterBackup) askAllGroups(ctx context.Context, step shardpb.BackupStep) (quiet bool, err error) {
	isClosed := func(g uint64) bool { return b.closedGroups[g] != nil }
	groups := slices.DeleteFunc(slices.Clone(b.manifest.Groups), isClosed)
	parts := make([]*shardpb.BackupChunk, len(groups))
	errs := make([]error, len(parts))
	var asked sync.WaitGroup
	for i, g := range groups {
		asked.Go(func() { parts[i], errs[i] = b.askGroup(ctx, g, step, 0) })
	}
	asked.Wait()
	isCommitting := func(p *shardpb.BackupChunk) bool { return !p.GetNoCommitPending() }
	return !slices.ContainsFunc(parts, isCommitting), errors.Join(errs...)
}

func (b *clusterBackup) askGroup(ctx context.Context, group uint64, step shardpb.BackupStep, seq uint64) (*shardpb.BackupChunk, error) {
	return b.queryGroup[*shardpb.BackupChunk](ctx, consensus.GroupID(group), &shardpb.BackupQuery{
		Backup: b.backupNumber, Attempt: b.snapshotAttempt, Step: step, ChunkIndex: seq,
	})
}

// keepSnapshots tells the groups, until stop is called, that their snapshots are still
// needed: the client reads one after the other, and may be slow.
func (b *clusterBackup) keepSnapshots() (stop func()) {
	ctx, cancel := context.WithCancel(b.ctx)
	var reminding sync.WaitGroup
	reminding.Go(func() {
		for pause(ctx, nil, datagroup.IdleBackupTimeout/4) {
			b.askAllGroups(ctx, shardpb.BackupStep_BACKUP_KEEP_SNAPSHOT) // reading the group will show an error
		}
	})
	return func() { cancel(); reminding.Wait() }
}

// endBackupTimeout is how long endBackup tries to reach the groups. The others drop their
// snapshots after IdleBackupTimeout, and may refuse another backup until then.
const endBackupTimeout = time.Second

func (b *clusterBackup) endBackup() {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(b.ctx), b.core.ScaleTimeout(endBackupTimeout))
	defer cancel()
	b.askAllGroups(ctx, shardpb.BackupStep_BACKUP_END)
}

// writeArchive appends an archive of the current snapshots to w.
func (b *clusterBackup) writeArchive(w *offsetWriter) error {
	defer b.keepSnapshots()()
	archive := zip.NewWriter(w)
	archive.SetOffset(w.offset)
	archive.RegisterCompressor(zip.Deflate, func(w io.Writer) (io.WriteCloser, error) {
		return flate.NewWriter(w, flate.BestSpeed) // the service needs the processors too
	})
	entry, err := archive.Create(manifestName)
	if err != nil {
		return err
	}
	if err := json.NewEncoder(entry).Encode(&b.manifest); err != nil {
		return err
	}
	for _, g := range b.manifest.Groups {
		entry, err := archive.Create(groupEntryName(g))
		if err != nil {
			return err
		}
		if err := b.writeGroup(entry, g); err != nil {
			return fmt.Errorf("group %d: %w", g, err)
		}
	}
	return archive.Close()
}

func (b *clusterBackup) writeGroup(w io.Writer, group uint64) error {
	if claim := b.closedGroups[group]; claim != nil {
		return writeClosedGroup(w, claim)
	}
	for seq := uint64(1); ; seq++ {
		part, err := b.askGroup(b.ctx, group, shardpb.BackupStep_BACKUP_READ_CHUNK, seq)
		if err != nil || len(part.Chunk) == 0 {
			return err
		}
		if _, err := w.Write(part.Chunk); err != nil {
			return err
		}
	}
}
