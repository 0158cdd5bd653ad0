package sharding

import (
	"context"
	"math"
	"slices"
	"time"

	"lockd/api"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/sharding/systemgroup"
)

// closures describes the grant pauses of a topology (R26).
func (c *Core) closures(t *routing.Topology) (closures []api.Closure) {
	for _, p := range t.GrantPauses.Open {
		closures = append(closures, c.closure(t, p))
	}
	return closures
}

func (c *Core) closure(t *routing.Topology, p *shardpb.GrantPause) api.Closure {
	left := systemgroup.PauseLeft(p, c.Now()-t.GrantPauses.LearnedAt)
	left = max(left, time.Second) // it is over only when the log says so
	return api.Closure{
		Group: p.Group, ClosedForMillis: left.Milliseconds(), Until: api.Time{Time: c.WallClock().Add(left)},
		Waiting: p.Waits,
	}
}

// reportClosures logs each grant pause when this node learns of it, when its time starts to run, and when it is over.
func (n *Node) reportClosures(ctx context.Context) {
	var known []*shardpb.GrantPause
	for t := range topologies(ctx, n.core.AdoptedTopology, math.MaxInt64) {
		open := t.GrantPauses.Open
		for _, p := range open {
			isSame := func(k *shardpb.GrantPause) bool { return k.Number == p.Number && k.Waits == p.Waits }
			if !slices.ContainsFunc(known, isSame) {
				closure := n.core.closure(t, p)
				n.cfg.Logger.Warn().Time("until", closure.Until.Time).Msg(closure.Summary())
			}
		}
		if len(known) > 0 && len(open) == 0 {
			n.cfg.Logger.Info().Msg("the cluster is no longer closed, and grants locks again")
		}
		known = open
	}
}
