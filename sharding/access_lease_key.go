package sharding

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"lockd/api"
	"lockd/internal/access"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/sharding/systemgroup"
)

// RotateLeaseKey implements the Service of the REST API. It honors the access.IdempotencyKey of ctx.
func (r *Router) RotateLeaseKey(ctx context.Context, grace time.Duration) (nodes []string, err error) {
	t, err := r.awaitTopology(ctx)
	if err != nil {
		return nil, err
	}
	longest, err := r.longestTTL(ctx)
	if err != nil {
		return nil, err
	}
	var refusal error
	if ttl := time.Duration(longest.GetTtlMs()) * time.Millisecond; grace < ttl {
		const reason = "must be at least %v, the TTL of the lease %v: its holder may not hear of the new key sooner " +
			"(a long lease counts as an hour)"
		refusal = &api.InvalidError{Field: "grace", Reason: fmt.Sprintf(reason, ttl, lease.IDFromBytes(longest.Lease))}
	}
	rotation := &shardpb.RotateLeaseKey{Number: t.LeaseKeys.Newest.Number + 1, Secret: systemgroup.NewLeaseKey(r.core.RandomSource), GraceMs: grace.Milliseconds()}
	cmd := &shardpb.SystemCommand{Op: &shardpb.SystemCommand_RotateLeaseKey{RotateLeaseKey: rotation}}
	if nodes, err = r.changeOnce(ctx, cmd, refusal); err != nil {
		return nil, err
	}
	// A lease with a longer TTL may have been made with the old key meanwhile.
	if longest, err = r.longestTTL(ctx); err != nil {
		return nodes, err
	}
	// With a key, the second command is sent even if it extends nothing. It marks the rotation as complete, so that a
	// retry does not keep the old key for the sake of leases that were made with the new one.
	rotation.FinalGrace = cmd.IdempotencyKey != nil
	if longest.GetTtlMs() > rotation.GraceMs {
		rotation.GraceMs = longest.TtlMs
		return r.changeAllNodes(ctx, cmd)
	}
	if rotation.FinalGrace {
		_, err = r.applySystemCommand(ctx, cmd)
	}
	return nodes, err
}

// longestTTL returns the id and the TTL of the lease with the longest one, or nil if there is
// no lease. A long lease counts as an hour.
func (r *Router) longestTTL(ctx context.Context) (longest *leasepb.LeaseView, err error) {
	for q := (&shardpb.LeasesQuery{LongestTtl: true}); ; {
		pages, err := r.scanAllGroups[*shardpb.Page](ctx, q)
		if err != nil {
			return nil, err
		}
		var next []byte
		for _, p := range pages {
			if len(p.Leases) != 2 {
				return nil, routing.ErrUnexpectedResponse
			}
			if p.Leases[0].TtlMs > longest.GetTtlMs() {
				longest = p.Leases[0]
			}
			if last := p.Leases[1].Lease; p.More && (next == nil || bytes.Compare(last, next) < 0) {
				next = last
			}
		}
		if next == nil {
			return longest, nil
		}
		q = &shardpb.LeasesQuery{LongestTtl: true, After: next}
	}
}

// restoredSecret is what a backup has of an access.LeaseKey besides its number and its secret.
type restoredSecret struct {
	Leases     access.LeaseSet `json:"leases"`
	HasNoGrace bool            `json:"no_grace,omitempty"`
}

func (m *backupManifest) setLeaseKeys(keys *access.LeaseKeys) {
	m.Secret, m.SecretNumber = keys.Newest.Secret, keys.Newest.Number
	m.OldSecrets = make(map[uint64][]byte)
	m.RestoredSecrets = make(map[uint64]restoredSecret)
	for _, k := range keys.Old {
		m.OldSecrets[k.Number] = k.Secret
		if len(k.Leases) > 0 {
			m.RestoredSecrets[k.Number] = restoredSecret{Leases: k.Leases, HasNoGrace: k.HasNoGrace}
		}
	}
}

// restoredKeyStep separates the number of a restored cluster's new key from those of the keys
// that its original has made since the backup. Nodes refuse these at once, instead of waiting
// to hear of them.
const restoredKeyStep = 1000

// interruptedGrace is the default for keys whose grace was running when the backup was taken.
const interruptedGrace = time.Hour

// restoreLeaseKeys makes the keys of a backup old ones of the restored cluster. Each key proves only the restored
// leases that it proved before, and is left out if there are none. If grace is 0, the keys that had no end get none.
// No grace is shorter than the longest TTL, so that each holder can learn its new secret.
func restoreLeaseKeys(
	r *systemgroup.RestoredCluster, m *backupManifest, leases access.LeaseSet, grace, longestTTL time.Duration,
) {
	add := func(number uint64, secret []byte, proven access.LeaseSet, hasNoGrace bool) {
		if len(proven) == 0 {
			return
		}
		key := &shardpb.LeaseKey{Number: number, Secret: secret, Leases: proven}
		if grace != 0 || !hasNoGrace {
			key.GraceMs = max(cmp.Or(grace, interruptedGrace), longestTTL, time.Millisecond).Milliseconds()
		}
		r.OldLeaseKeys = append(r.OldLeaseKeys, key)
	}
	for _, number := range slices.Sorted(maps.Keys(m.OldSecrets)) {
		if earlier, isRestored := m.RestoredSecrets[number]; isRestored {
			add(number, m.OldSecrets[number], leases.Intersect(earlier.Leases), earlier.HasNoGrace)
		} else {
			add(number, m.OldSecrets[number], leases, false)
		}
	}
	add(m.SecretNumber, m.Secret, leases, true)
	r.LeaseKey = m.SecretNumber + restoredKeyStep
}

// liveLeases returns the ids of all leases of a state.
func liveLeases(all *lease.State) (ids access.LeaseSet) {
	const pageSize = 1000
	var after lease.ID
	for more := true; more; {
		var page []*leasepb.LeaseView
		page, more = all.Leases("", after, pageSize)
		for _, v := range page {
			ids, after = append(ids, v.Lease...), lease.IDFromBytes(v.Lease)
		}
	}
	return ids
}
