package sharding

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/sharding/systemgroup"
)

// ResetGroup implements the Service of the REST API.
func (r *Router) ResetGroup(ctx context.Context, req api.GroupReset, key *leasepb.IdempotencyKey) (string, error) {
	if _, err := r.awaitFormat(ctx); err != nil {
		return "", err
	}
	t, err := r.awaitNewestTopology(ctx) // an older one may lack the longest TTL (R26)
	if err != nil {
		return "", err
	}
	change := &shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_RESET_GROUP, Group: req.Group, Lost: req.Lost, ClosedMs: req.ClosedFor.Milliseconds()}
	if change.ClosedMs == 0 {
		change.ClosedMs = longestPossibleTTL(t).Milliseconds()
		change.FollowsTtlBound = true
	}
	up, err := r.checkLost(ctx, t, req)
	if err != nil {
		return "", err
	}
	change.Founders = chooseFounders(t, req, up)
	if change.FirstCounter, err = r.firstResetCounter(t); err != nil {
		return "", err
	}
	if key, err = r.changeKey(ctx, key); err != nil {
		return "", err
	}
	e, answer, err := r.core.newChange(change, key)
	id, err := finishRequest(ctx, r, e, answer, err)
	if err != nil {
		return "", err
	}
	return id, r.removeLost(ctx, req.Lost, change.Nonce)
}

// longestPossibleTTL returns a bound for the TTLs of all leases.
func longestPossibleTTL(t *routing.Topology) time.Duration {
	if t.CountedAllTTLs {
		return t.LongestTTL
	}
	return systemgroup.MaxTTLBound
}

// checkLost returns the nodes that are up. It refuses the reset if one of them is said to be
// lost, or if the group can have a majority without the lost ones.
func (r *Router) checkLost(ctx context.Context, t *routing.Topology, req api.GroupReset) (up []uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, r.core.ScaleTimeout(routing.LeaderTimeout))
	defer cancel()
	answers := mapParallel(t.Nodes, func(n *shardpb.Node) *shardpb.Adopted {
		return r.askNode(ctx, consensus.NodeID(n.Id), consensus.GroupID(req.Group))
	})
	replicas := t.Group(consensus.GroupID(req.Group)).GetReplicas()
	hasReplica := slices.ContainsFunc(answers, func(a *shardpb.Adopted) bool { return len(a.GetVoters()) > 0 })
	isLost := func(id uint64) bool {
		n := t.Node(consensus.NodeID(id))
		return n == nil || slices.Contains(req.Lost, n.Name)
	}
	for i, n := range t.Nodes {
		if answers[i] == nil {
			continue
		}
		if isLost(n.Id) {
			return nil, &api.RefusedError{Code: api.StillUp, Detail: fmt.Sprintf("node %s is up: a group must not be reset while one of its lost nodes runs", n.Name)}
		}
		up = append(up, n.Id)
		voters := answers[i].Voters
		if !hasReplica { // no node that is up knows the voters
			voters = replicas
		}
		if left := slices.DeleteFunc(slices.Clone(voters), isLost); len(left) > len(voters)/2 {
			return nil, &api.RefusedError{Code: api.StillUp, Detail: fmt.Sprintf(
				"group %d has %d voters, and only %d of them are lost: it has a majority when %s run", req.Group, len(voters), len(voters)-len(left), strings.Join(nodeNames(t, routing.NodeIDs(left)), ", "))}
		}
	}
	return up, nil
}

// chooseFounders returns the first voters of the group that replaces another one: an odd number of
// nodes with few replicas. Most of them are up. A node that does not answer, and is not lost, takes
// part if there would be fewer than three without it: a group with one voter ends with its node.
func chooseFounders(t *routing.Topology, req api.GroupReset, up []uint64) []uint64 {
	load := make(map[uint64]int)
	for _, g := range t.DataGroups {
		for _, n := range g.Replicas {
			if g.Group != req.Group {
				load[n]++
			}
		}
	}
	var able, silent []uint64
	for _, n := range t.Nodes {
		switch {
		case !systemgroup.IsLeaderEligible(n) || slices.Contains(req.Lost, n.Name):
		case slices.Contains(up, n.Id):
			able = append(able, n.Id)
		default:
			silent = append(silent, n.Id)
		}
	}
	if len(able) == 2 && t.ReplicationFactor >= 3 {
		able = append(able, silent[:min(len(silent), 1)]...)
	}
	slices.SortFunc(able, func(a, b uint64) int { return cmp.Or(cmp.Compare(load[a], load[b]), cmp.Compare(a, b)) })
	able = able[:min(len(able), t.ReplicationFactor)]
	if len(able) > 0 && len(able)%2 == 0 {
		able = able[:len(able)-1]
	}
	slices.Sort(able)
	return able
}

// firstResetCounter returns a number above all tokens of the lost group (R16).
func (r *Router) firstResetCounter(t *routing.Topology) (uint64, error) {
	known := greatestFirstCounter(t)
	for _, sh := range *r.core.shards.Load() {
		known = max(known, sh.Metrics.LastToken.Load())
	}
	counter, err := resetCounter(r.core.WallClock(), known)
	if err != nil {
		return 0, &api.RefusedError{Code: api.ChangeConflict, Detail: fmt.Sprintf(
			"on node %s, %v: correct it, or send the request to another node", t.NodeName(r.core.Self), err)}
	}
	return counter, nil
}

// greatestFirstCounter returns the greatest counter with which a reset or a restore has started one of the current
// groups. It is known even if all replicas of that group are lost.
func greatestFirstCounter(t *routing.Topology) (greatest uint64) {
	for _, g := range t.DataGroups {
		greatest = max(greatest, g.FirstCounter)
	}
	return greatest
}

// removeLost queues the removal of the lost nodes. If the reset is requested again, they are
// not queued twice.
func (r *Router) removeLost(ctx context.Context, lost []string, nonce []byte) error {
	for _, name := range lost {
		sum := sha256.Sum256(append(slices.Clone(nonce), name...))
		removal := &shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_REMOVE_NODE, Name: name, Force: true, Nonce: sum[:nonceBytes]}
		e, answer, err := r.core.newChange(removal, nil)
		_, err = finishRequest(ctx, r, e, answer, err)
		gone, refused := (*api.NotFoundError)(nil), (*api.RefusedError)(nil)
		if err != nil && !errors.As(err, &gone) && !(errors.As(err, &refused) && refused.Code == api.ChangeConflict) { // it is removed already
			return fmt.Errorf("the group was reset, but node %s must still be removed: %w", name, err)
		}
	}
	return nil
}
