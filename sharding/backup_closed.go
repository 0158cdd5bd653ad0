package sharding

import (
	"fmt"
	"io"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
)

// During a grant pause, clients may still be using locks that no group knows. A backup therefore records the rest of
// the pause, and its restore continues it (R26). A group that a reset has closed has no state yet, so the backup
// contains the empty one with which it will open.

// recordGrantPauses notes the pauses of a topology in the manifest, and finds the closed groups.
func (b *clusterBackup) recordGrantPauses(t *routing.Topology) error {
	b.closedGroups = make(map[uint64]*leasepb.Command)
	for _, p := range t.GrantPauses.Open {
		if p.Waits { // a restore could keep a lease that has not learned of its lost locks
			return &api.UnavailableError{RetryAfter: time.Second, Reason: fmt.Sprintf(
				"group %d is closed after a reset, and no backup is possible until all other groups have ended the "+
					"leases that lost locks; that takes seconds once each group has a leader", p.Group)}
		}
		b.manifest.ClosedForMillis = max(b.manifest.ClosedForMillis, p.LeftMs)
	}
	for _, g := range t.DataGroups {
		if !t.IsClosed(consensus.GroupID(g.Group)) {
			continue
		}
		b.manifest.ArchiveFormat = closedGroupFormat
		if len(g.Ranges) > 0 { // a group without namespaces responds as usual
			claim := &leasepb.ClaimInitialRanges{Ranges: g.Ranges, Counter: g.FirstCounter}
			b.closedGroups[g.Group] = &leasepb.Command{
				Format: t.ClusterFormat, Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: claim},
			}
		}
	}
	return nil
}

// writeClosedGroup writes the snapshot that a closed group will have after its first command.
func writeClosedGroup(w io.Writer, claim *leasepb.Command) error {
	state := lease.New()
	if err := lease.ResultError(state.Apply(1, 1, claim).Result); err != nil {
		return err
	}
	return state.Snapshot().Encode(w)
}
