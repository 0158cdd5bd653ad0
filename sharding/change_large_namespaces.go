package sharding

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/sharding/systemgroup"
)

// A namespace moves as a whole, and none of its leases is renewed meanwhile. So the node that receives a change of the
// groups first has their leaders count what would move, and refuses the change if that would cost holders their locks.
//
// The counts are current and complete. The census adds the namespaces that are large for their metadata, holders or
// waiters, but it is some seconds old, lists only ten namespaces of a group, and a new leader has none.

// largeRecordBytes is the size of a lock or lease with all the metadata that it may have, rounded up.
const largeRecordBytes = 8 << 10

// moveCheck finds the namespaces that a change of the groups must not move without force.
type moveCheck struct {
	router    *Router
	limit     uint64 // of the locks and leases in a namespace
	byteLimit int64
}

func newMoveCheck(r *Router) moveCheck {
	return moveCheck{router: r, limit: systemgroup.MaxMovedRecords, byteLimit: systemgroup.MaxMovedBytes}
}

// largeNamespace is a namespace above a limit. It is the only one in its ranges.
type largeNamespace struct {
	group   consensus.GroupID
	ranges  []*leasepb.HashRange
	records uint64
	bytes   int64 // 0 if no census lists it
}

// pauseSeconds estimates for how long its move would stop renewals.
func (l largeNamespace) pauseSeconds() float64 {
	return max(float64(l.records)/systemgroup.MovedRecordsPerSecond, float64(l.bytes)/systemgroup.MovedBytesPerSecond)
}

func movesNamespaces(kind api.ChangeKind) bool {
	return kind == api.AddGroups || kind == api.RemoveGroup
}

// refusal returns why a request must not be queued, or nil. key is the one under which the change would be stored.
// The error names no namespace, because the right to change the cluster does not include reading their names.
func (c moveCheck) refusal(ctx context.Context, req api.ChangeRequest, key *leasepb.IdempotencyKey) error {
	if !movesNamespaces(req.Kind) || req.Force {
		return nil
	}
	known, err := c.router.queryChanges(ctx)
	if err != nil {
		return err
	}
	hasSameKey := func(o *shardpb.Change) bool { return key != nil && slices.Equal(o.Nonce, key.Hash) }
	if slices.ContainsFunc(known.Changes, hasSameKey) {
		return nil // a retry gets the id of its change, whatever has grown or moved since
	}
	earlier := pendingGroupChanges(known.Changes)
	large, err := c.find(ctx, req, earlier)
	if err != nil || len(large) == 0 {
		return err
	}
	effect, remedy := "would move", "Release locks there"
	if len(earlier) > 0 {
		id := formatChangeID(earlier[len(earlier)-1].Id)
		effect, remedy = "may move", fmt.Sprintf("Wait for change %s, which decides what moves, or release locks", id)
	}
	return &api.RefusedError{Code: api.WouldLoseLocks, Detail: fmt.Sprintf(
		"the change %s a namespace of group %d with %d locks and leases, and pause its renewals for about %.0f s, so "+
			"that holders can lose their locks. The limit is %d locks and leases, or %d MiB; a dry run names the "+
			"namespaces above it. A closed lock counts twice, for its last run. "+
			"%s, or add --force (?force=true) if their TTLs are at least five times that pause",
		effect, large[0].group, large[0].records, math.Ceil(large[0].pauseSeconds()), c.limit, c.byteLimit>>20, remedy)}
}

// describe returns the namespaces for which a change of the groups is refused without force.
func (c moveCheck) describe(ctx context.Context, req api.ChangeRequest) ([]api.LargeNamespace, error) {
	known, err := c.router.queryChanges(ctx)
	if err != nil {
		return nil, err
	}
	large, err := c.find(ctx, req, pendingGroupChanges(known.Changes))
	if err != nil {
		return nil, err
	}
	var views []api.LargeNamespace
	for _, l := range large {
		name, err := c.nameOf(ctx, l)
		if err != nil {
			return nil, err
		}
		view := api.LargeNamespace{Namespace: name, Group: uint64(l.group), Records: l.records, Bytes: l.bytes}
		views = append(views, view)
	}
	return views, nil
}

func pendingGroupChanges(changes []*shardpb.Change) []*shardpb.Change {
	return slices.DeleteFunc(slices.Clone(changes), func(o *shardpb.Change) bool {
		return systemgroup.IsFinished(o) || !movesNamespaces(changeKinds[o.Kind])
	})
}

// find returns the large namespaces that a change may move, the largest first. earlier has the changes of the groups
// that run before it.
func (c moveCheck) find(
	ctx context.Context, req api.ChangeRequest, earlier []*shardpb.Change,
) ([]largeNamespace, error) {
	t, err := c.router.awaitNewestTopology(ctx)
	if err != nil {
		return nil, err
	}
	_, shifts, err := systemgroup.PlanChange(t, changeFromRequest(req), nil)
	if err != nil {
		return nil, err
	}
	// A forced change may have frozen a large namespace, which no group counts then.
	if i := slices.IndexFunc(earlier, (*shardpb.Change).GetForce); i >= 0 && !req.Force {
		return nil, &api.RefusedError{Code: api.ChangeConflict, Detail: fmt.Sprintf(
			"the sizes of the namespaces are unknown until the forced change %s ends; wait for it, or add --force",
			formatChangeID(earlier[i].Id))}
	}
	leaving := make(map[consensus.GroupID][]*leasepb.HashRange)
	for _, s := range shifts {
		leaving[s.From] = append(leaving[s.From], s.Ranges...)
	}
	if len(earlier) > 0 {
		// They may finish, fail or be cancelled, so it is open which ring this change starts from.
		for _, id := range t.Ring.Groups() {
			leaving[id] = t.Ring.GroupRanges(id)
		}
	}
	return c.findInGroups(ctx, t, leaving)
}

// findInGroups fails as soon as one group does not respond: its namespaces must not pass for small.
func (c moveCheck) findInGroups(
	ctx context.Context, t *routing.Topology, leaving map[consensus.GroupID][]*leasepb.HashRange,
) ([]largeNamespace, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	leaders := sync.OnceValue(func() map[uint64]leaderReport { return c.queryLeaders(ctx, t) })
	large := slices.Concat(mapParallel(t.Ring.Groups(), func(id consensus.GroupID) []largeNamespace {
		found, records, err := c.countInGroup(ctx, id, leaving[id])
		// Few records are small whatever their metadata, so a small cluster never waits for a census.
		if err == nil && records*largeRecordBytes > uint64(c.byteLimit) {
			found, err = c.addFromCensus(found, id, leaving[id], leaders()[uint64(id)].totals.GetLargestNamespaces())
		}
		if err != nil {
			fail(unknownSizesError(id, err))
		}
		return found
	})...)
	slices.SortStableFunc(large, func(a, b largeNamespace) int {
		return cmp.Compare(b.pauseSeconds(), a.pauseSeconds())
	})
	return large, context.Cause(ctx)
}

func (c moveCheck) queryLeaders(ctx context.Context, t *routing.Topology) map[uint64]leaderReport {
	monitor := c.router.core.activity.Load()
	if monitor == nil {
		return nil
	}
	return monitor.queryNodes(ctx, t).newestLeaders()
}

// addFromCensus adds the namespaces in ranges that have too many bytes. listed has the group's largest, in order.
func (c moveCheck) addFromCensus(
	large []largeNamespace, id consensus.GroupID, ranges []*leasepb.HashRange, listed []*shardpb.NamespaceSummary,
) ([]largeNamespace, error) {
	for _, s := range listed {
		hash := lease.HashNamespace(s.Name)
		if i := slices.IndexFunc(large, func(l largeNamespace) bool { return lease.InRanges(l.ranges, hash) }); i >= 0 {
			large[i].bytes = s.Bytes
		} else if s.Bytes > c.byteLimit && lease.InRanges(ranges, hash) {
			own := []*leasepb.HashRange{{First: hash, Last: hash}}
			records := uint64(s.Locks + s.Leases)
			large = append(large, largeNamespace{group: id, ranges: own, records: records, bytes: s.Bytes})
		}
	}
	if len(large) > 0 {
		return large, nil
	}
	if len(listed) == 0 {
		return nil, errors.New("its leader has not measured them yet")
	}
	if len(listed) == rankedNamespaces && listed[len(listed)-1].Bytes > c.byteLimit {
		return nil, errors.New("it has more large ones than its leader reports")
	}
	return nil, nil
}

func unknownSizesError(id consensus.GroupID, cause error) error {
	reason := cause.Error()
	if unavailable, ok := errors.AsType[*api.UnavailableError](cause); ok {
		reason = unavailable.Reason
	}
	return &api.UnavailableError{RetryAfter: time.Second, Reason: fmt.Sprintf(
		"cannot check whether the namespaces of group %d are small enough to move (%s); --force skips this check",
		id, reason)}
}

// countInGroup divides ranges as the controller does for its moves, but into larger parts. A part above the requested
// size is a single namespace. Each query reads the totals of a bounded number of namespaces, and none of their locks.
func (c moveCheck) countInGroup(
	ctx context.Context, id consensus.GroupID, ranges []*leasepb.HashRange,
) (large []largeNamespace, records uint64, err error) {
	slices.SortFunc(ranges, func(a, b *leasepb.HashRange) int { return cmp.Compare(a.First, b.First) })
	for len(ranges) > 0 {
		// The count adds some idempotency keys, which must not lift a part of several namespaces above the limit.
		query := &shardpb.CountQuery{Ranges: ranges, MaxRecords: c.limit / 2}
		part, err := c.router.queryGroup[*shardpb.Count](ctx, id, query)
		if err != nil {
			return nil, 0, err
		}
		if len(part.Ranges) == 0 {
			return nil, 0, routing.ErrUnexpectedResponse
		}
		records += part.Records
		if part.Records > c.limit {
			large = append(large, largeNamespace{group: id, ranges: part.Ranges, records: part.Records})
		}
		ranges = rangesAfter(ranges, part.Ranges[len(part.Ranges)-1].Last)
	}
	return large, records, nil
}

func rangesAfter(ranges []*leasepb.HashRange, hash uint64) (rest []*leasepb.HashRange) {
	for _, r := range ranges {
		if r.Last > hash {
			rest = append(rest, &leasepb.HashRange{First: max(r.First, hash+1), Last: r.Last})
		}
	}
	return rest
}

// nameOf finds a namespace in the list of its group, which is read beside the group's other work (R35). It returns ""
// if the namespace has left the group.
func (c moveCheck) nameOf(ctx context.Context, l largeNamespace) (string, error) {
	for after := ""; ; {
		query := &shardpb.NamespacesQuery{After: after, Limit: api.MaxPageItems}
		page, err := c.router.queryGroup[*shardpb.Page](ctx, l.group, query)
		if err != nil {
			return "", err
		}
		for _, name := range page.Namespaces {
			if lease.InRanges(l.ranges, lease.HashNamespace(name)) {
				return name, nil
			}
			after = name
		}
		if !page.More {
			return "", nil
		}
	}
}
