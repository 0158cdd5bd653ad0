package routing

import (
	"cmp"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// A node has used up its memory budget, --max-node-bytes. Its replicas must still apply what their groups commit, so it
// cannot protect itself by refusing entries. Instead it notifies all nodes of the size up to which its groups may grow.
// Each node writes that limit into the commands that it sends to these groups, and a group that has reached it refuses
// to grow.

// FullNoticeLifetime is how long a node counts as full after its last notice. So a node that has died or is cut off
// does not keep its groups from growing.
const FullNoticeLifetime = 3 * time.Second

// fullNodes are the nodes that have used up their memory budget.
type fullNodes struct {
	mu      sync.Mutex                                      // held by writers
	notices atomic.Pointer[map[consensus.NodeID]fullNotice] // the map is replaced, never changed; nil if empty
}

// GroupLimits are the sizes up to which each group with a replica on a full node may grow. 0 means that the node has room.
type GroupLimits struct {
	RecordBytes int64 // of leases, locks and waits
	KeyBytes    int64 // of remembered idempotency keys
	// IsKeyReserveFull applies KeyBytes to small namespaces too, which may otherwise use a reserve (R36).
	IsKeyReserveFull bool
}

type fullNotice struct {
	GroupLimits
	expiresAt time.Duration
}

// NoteFullNode records the limits of the groups with a replica on a node.
func (rs *Requests) NoteFullNode(node consensus.NodeID, limits GroupLimits) {
	rs.fullNodes.mu.Lock()
	defer rs.fullNodes.mu.Unlock()
	now, notices := rs.Now(), make(map[consensus.NodeID]fullNotice)
	if old := rs.fullNodes.notices.Load(); old != nil {
		maps.Copy(notices, *old)
	}
	notices[node] = fullNotice{GroupLimits: limits, expiresAt: now + FullNoticeLifetime}
	maps.DeleteFunc(notices, func(_ consensus.NodeID, n fullNotice) bool {
		return n.GroupLimits == GroupLimits{} || n.expiresAt <= now
	})
	if len(notices) == 0 {
		rs.fullNodes.notices.Store(nil)
		return
	}
	rs.fullNodes.notices.Store(&notices)
}

// lowerQuotaForFullNodes lowers the group quota of a command if a full node has a replica of a group in which the
// command creates records. The replicas decide by the entry alone, and so all decide alike, whatever their own memory.
func (rs *Requests) lowerQuotaForFullNodes(cmd *leasepb.Command) {
	notices, t := rs.fullNodes.notices.Load(), rs.Topology()
	if notices == nil || t == nil {
		return
	}
	now := rs.Now()
	cmd.MaxKeyBytes = cmp.Or(cmd.MaxGroupBytes, lease.MaxGroupBytes) // it would otherwise sink with MaxGroupBytes
	for _, hash := range growingHashes(cmd) {
		for _, id := range t.Group(t.Ring.GroupForHash(hash)).GetReplicas() {
			node := consensus.NodeID(id)
			notice := (*notices)[node]
			if now >= notice.expiresAt {
				continue
			}
			if notice.RecordBytes > 0 && (cmd.MaxGroupBytes == 0 || notice.RecordBytes < cmd.MaxGroupBytes) {
				cmd.MaxGroupBytes, cmd.FullNode = notice.RecordBytes, t.NodeName(node)
			}
			if notice.KeyBytes > 0 && notice.KeyBytes < cmd.MaxKeyBytes {
				cmd.MaxKeyBytes, cmd.NodeFullOfKeys = notice.KeyBytes, t.NodeName(node)
			}
			cmd.KeyReserveIsFull = cmd.KeyReserveIsFull || notice.IsKeyReserveFull
		}
	}
}

// growingHashes returns the hashes of the namespaces in which a command creates records that have no room reserved.
func growingHashes(cmd *leasepb.Command) (hashes []uint64) {
	if force := cmd.GetForceRelease(); force != nil {
		return []uint64{lease.HashNamespace(force.GetLock().GetNamespace())}
	}
	if clearing := cmd.GetClearRank(); clearing != nil {
		return []uint64{lease.HashNamespace(clearing.GetLock().GetNamespace())}
	}
	if release := cmd.GetRelease(); release != nil {
		for _, namespace := range release.Namespaces {
			hashes = append(hashes, lease.HashNamespace(namespace))
		}
		return append(hashes, lease.IDFromBytes(release.Lease).HomeHash())
	}
	if create := cmd.GetCreateLease(); create != nil {
		return []uint64{lease.HashNamespace(create.Namespace)}
	}
	for _, op := range cmd.GetBatch().GetOperations() {
		if !op.IsRelease {
			hashes = append(hashes, lease.HashNamespace(op.Namespace))
		}
	}
	acquire := cmd.GetAcquire()
	if acquire == nil {
		acquire = cmd.GetPrepare().GetAcquire()
	} else if acquire.OneShot == nil {
		hashes = append(hashes, lease.IDFromBytes(acquire.Lease).HomeHash())
	}
	// The home group can forward an acquire to the group of its locks unchanged, without a Prepare.
	for _, l := range acquire.GetLocks() {
		hashes = append(hashes, lease.HashNamespace(l.Namespace))
	}
	return hashes
}
