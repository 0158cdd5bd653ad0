package datagroup

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// Below lease.RegistrationFormat, a group removes its idle remote leases itself. Current home groups trim them
// instead (lease_trim.go).

// idleLeaseTime is the longest time for which a group keeps a remote lease that has no locks in a
// namespace.
const idleLeaseTime = 10 * time.Second

// idleLeases are remote leases that have lost their last lock in a namespace since their records were
// last removed. Those that an earlier leader has found stay until they are used again, or end.
type idleLeases struct {
	found     map[leaseInNamespace]bool
	removalAt time.Duration // 0: none was found
}

func (i *idleLeases) noteIdle(now time.Duration, leases []lease.EmptyRemoteLease) {
	for _, idle := range leases {
		i.found[leaseInNamespace{idle.Lease, idle.Namespace}] = true
		i.removalAt = consensus.EarlierTime(i.removalAt, now+idleLeaseTime)
	}
}

// proposeRemoval proposes to remove the records when their time is over. Leases that have a lock again
// keep theirs.
func (i *idleLeases) proposeRemoval(l *shardLeader) {
	if i.removalAt == 0 || l.now < i.removalAt {
		return
	}
	all := slices.SortedFunc(maps.Keys(i.found), func(a, b leaseInNamespace) int {
		return cmp.Or(bytes.Compare(a.lease[:], b.lease[:]), cmp.Compare(a.namespace, b.namespace))
	})
	clear(i.found)
	i.removalAt = 0
	for batch := range slices.Chunk(all, maxAcksPerEntry) {
		cmd := &leasepb.RemoveIdleLeases{}
		for _, idle := range batch {
			cmd.Leases = append(cmd.Leases, &leasepb.EmptyRemoteLease{Lease: idle.lease[:], Namespace: idle.namespace})
		}
		l.proposeCommand(&leasepb.Command{Op: &leasepb.Command_RemoveIdleLeases{RemoveIdleLeases: cmd}}, func(error) {})
	}
}
