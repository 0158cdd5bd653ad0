package datagroup

import (
	"maps"
	"slices"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
)

// A one-shot lease ends with its last lock. If that lock is in another group than the lease, the lease's home group
// does not see the release, and the lease would linger. So a group reports to the home group when such a lease has no
// locks left in a namespace (R11). A lost report is not repeated: trimming makes up for it (lease_trim.go).

// reportDelay is how long a leader collects reports. No client waits for them, and those for one group share an entry.
const reportDelay = 20 * time.Millisecond

func (l *shardLeader) noteUnusedNamespaces(unused []lease.EmptyRemoteLease) {
	p := &l.participant
	if len(unused) > 0 && len(p.unusedRemoteNamespaces) == 0 {
		l.scheduleTask(reportDelay, l.reportUnusedNamespaces)
	}
	p.unusedRemoteNamespaces = append(p.unusedRemoteNamespaces, unused...)
}

func (l *shardLeader) reportUnusedNamespaces() {
	unused := l.participant.unusedRemoteNamespaces
	l.participant.unusedRemoteNamespaces = nil
	l.sendReports(unused, func(home uint64) uint64 { return uint64(l.groupForHash(home)) })
}

// sendReports sends one command for all reports whose home hashes have the same batch number. During a move, a group
// may serve only some of the homes of a command. It then refuses all, and each home gets a command of its own.
func (l *shardLeader) sendReports(unused []lease.EmptyRemoteLease, batchOf func(home uint64) uint64) {
	batches := make(map[uint64][]lease.EmptyRemoteLease)
	for _, d := range unused {
		batch := batchOf(d.Lease.HomeHash())
		batches[batch] = append(batches[batch], d)
	}
	for _, batch := range slices.Sorted(maps.Keys(batches)) {
		for part := range slices.Chunk(batches[batch], maxAcksPerEntry) {
			l.sendReport(part)
		}
	}
}

// sendReport sends reports in one command to the home group of the first. If their homes turn out to be in several
// groups, it sends them again, home by home.
func (l *shardLeader) sendReport(unused []lease.EmptyRemoteLease) {
	reports := make([]*leasepb.EmptyRemoteLease, len(unused))
	for i, d := range unused {
		reports[i] = &leasepb.EmptyRemoteLease{Lease: d.Lease[:], Namespace: d.Namespace, DecisionNumber: d.DecisionNumber}
	}
	cmd := unlistCommand(reports)
	cmd.AtUnixMs = l.shard.requests.WallClock().UnixMilli()
	onResult := func(_ time.Duration, r *leasepb.Result, _ error) {
		if r.GetCode() == leasepb.Code_SPANS_GROUPS {
			l.sendReports(unused, func(home uint64) uint64 { return home })
		}
	}
	l.sendMessage(unused[0].Lease.HomeHash(), routing.Message{Command: cmd}, routing.GoneWithin, onResult)
}
