package datagroup

import (
	"maps"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/internal/formats"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// A lease lists the namespaces of other groups in which it may have locks, so that its end can release them (R11). A
// lease that lives for months would collect every namespace that it has ever used. So the leader of its home group
// regularly queries the other groups, and removes the namespaces in which the lease neither holds nor awaits a lock.
// This file has both sides of that query.

// Limits of trimming. A page is bounded by what fits into an entry, and the pause keeps a group with millions of
// listed namespaces from spending its time on them.
const (
	trimInterval  = 10 * time.Second // between the end of one pass and the next
	trimPageSize  = maxAcksPerEntry
	trimPagePause = 50 * time.Millisecond
)

// trimmer removes namespaces from the lists of this group's leases when they have nothing there (R11). In each pass
// it sends all listed namespaces to their groups, page by page. It works from replicated state alone, so whatever
// fails, in this leader or an earlier one, is made up for by the next pass.
type trimmer struct {
	leader      *shardLeader
	dueAt       time.Duration             // of the next page; 0 if nothing is listed or queries are open
	lastSent    *leasepb.EmptyRemoteLease // nil between two passes
	openQueries int
	// silentGroups have failed to respond in this pass. They are skipped, or each page would wait for its timeout.
	silentGroups []consensus.GroupID
}

// sendNextPage continues the trimming when that is due.
func (t *trimmer) sendNextPage() {
	l := t.leader
	switch {
	case t.openQueries > 0:
		return
	case !l.shard.State.HasListedNamespaces():
		t.dueAt, t.lastSent = 0, nil
		return
	case t.dueAt == 0:
		t.scheduleNextPage()
		return
	case l.now < t.dueAt:
		return
	}
	if t.lastSent == nil {
		t.silentGroups = nil
	}
	page := l.shard.State.ListedNamespaces(t.lastSent, trimPageSize)
	t.dueAt, t.lastSent = 0, nil
	if len(page) == trimPageSize {
		t.lastSent = page[len(page)-1]
	}
	byGroup := t.splitByGroup(page)
	for _, group := range slices.Sorted(maps.Keys(byGroup)) {
		t.queryGroup(group, byGroup[group])
	}
	if t.openQueries == 0 {
		t.scheduleNextPage()
	}
}

func (t *trimmer) scheduleNextPage() {
	t.dueAt = t.leader.now + trimPagePause
	if t.lastSent == nil {
		t.dueAt = t.leader.now + trimInterval
	}
}

// splitByGroup leaves out the namespaces of silent groups.
func (t *trimmer) splitByGroup(page []*leasepb.EmptyRemoteLease) map[consensus.GroupID][]*leasepb.EmptyRemoteLease {
	topology := t.leader.shard.requests.Topology()
	if topology == nil {
		return nil
	}
	byGroup := make(map[consensus.GroupID][]*leasepb.EmptyRemoteLease)
	for _, listed := range page {
		group := topology.Ring.GroupForHash(lease.HashNamespace(listed.Namespace))
		if !slices.Contains(t.silentGroups, group) {
			byGroup[group] = append(byGroup[group], listed)
		}
	}
	return byGroup
}

func (t *trimmer) queryGroup(group consensus.GroupID, listed []*leasepb.EmptyRemoteLease) {
	t.openQueries++
	query := routing.Message{Query: &shardpb.IdleLeasesQuery{Leases: listed}}
	heard := func(_ time.Duration, r *leasepb.Result, err error) {
		t.openQueries--
		if err != nil {
			t.silentGroups = append(t.silentGroups, group)
			return
		}
		t.unlist(r.Trimmed)
	}
	t.leader.sendMessage(lease.HashNamespace(listed[0].Namespace), query, participantTimeout, heard)
}

// unlist proposes to unlist trimmed namespaces. They carry the numbers that were read before the query, and the entry
// compares these once more.
func (t *trimmer) unlist(trimmed []*leasepb.EmptyRemoteLease) {
	// A single lease that has moved away would have the whole entry refused.
	trimmed = slices.DeleteFunc(trimmed, func(d *leasepb.EmptyRemoteLease) bool {
		isListed, isRequested := t.leader.shard.State.Listed(lease.EmptyRemoteLease{
			Lease: lease.IDFromBytes(d.Lease), Namespace: d.Namespace, DecisionNumber: d.DecisionNumber,
		})
		return !isListed || isRequested
	})
	if len(trimmed) > 0 {
		t.leader.proposeCommand(unlistCommand(trimmed), func(error) {}) // after a failure, the next pass finds them
	}
}

// trimRegistrations responds to the query of a home group. It needs an entry only if a registration is idle, but then
// even if the group has no record of it: only an entry can void the ticket of an acquire that is on its way.
func (l *shardLeader) trimRegistrations(q *shardpb.IdleLeasesQuery) queryReply {
	cmd := &leasepb.TrimRegistrations{}
	for _, listed := range q.Leases {
		if l.shard.State.IsIdle(lease.IDFromBytes(listed.Lease), listed.Namespace) {
			cmd.Leases = append(cmd.Leases, listed)
		}
	}
	if len(cmd.Leases) == 0 {
		return queryReply{message: &leasepb.Result{}}
	}
	data := shardpb.MustMarshal(&leasepb.Command{
		Format: formats.Oldest, Term: l.term, AtUnixMs: l.shard.requests.WallClock().UnixMilli(),
		Op: &leasepb.Command_TrimRegistrations{TrimRegistrations: cmd},
	})
	if len(data) > lease.MaxCommandBytes {
		return queryReply{err: routing.ErrTooLarge}
	}
	promise := l.newPromise(routing.ErrLeaderChanged)
	call := &routing.ReplicaCall{Respond: promise.Settle}
	l.proposals = append(l.proposals, consensus.Proposal{Data: data, RequiredTerm: l.term, Done: call.Applied})
	return queryReply{pending: promise}
}

func unlistCommand(leases []*leasepb.EmptyRemoteLease) *leasepb.Command {
	op := &leasepb.RemoteLeasesEmpty{Leases: leases}
	return &leasepb.Command{Op: &leasepb.Command_RemoteLeasesEmpty{RemoteLeasesEmpty: op}}
}
