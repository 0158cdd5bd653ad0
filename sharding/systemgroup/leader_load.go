package systemgroup

import (
	"fmt"
	"math"
	"slices"
	"time"

	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// Gathered leaders put most of the work, and nearly all clients, on one node. This file decides when that is too much.
//
//   - The leaders spread when a node that leads is strained: it sheds load, or is near a limit of its CPU, connections
//     or waiters. The log records that, so it outlasts the controller, and restarts of all nodes.
//   - The record ends when all nodes together have used less than half of those thresholds for gatherAfter. One node
//     can then take twice the work of all before it is strained again, so a steady load cannot make the leaders
//     oscillate.
//   - Without a record, leaders move to one node only while that could take the load of all. Otherwise they stay where
//     they are. So an upgrade or a failover under load does not first overload a node to find out.
//
// A load that is unknown never counts as low.

const (
	// gatherAfter is how long a cluster that had to spread must be quiet. A new controller counts anew.
	gatherAfter = 10 * time.Minute
	// recentSpan is the time over which the current load is taken.
	recentSpan = 5 * time.Second

	// A node is strained if it uses busyShare of its cores for routing.LoadHistorySpan, or saturatedShare for
	// recentSpan. A saturated node may shed nothing, because its requests queue in sockets and in the scheduler.
	busyShare      = 0.7
	saturatedShare = 0.9
	// crowdedShare is the part of its connections or waiters at which a node is strained. It leaves room for the
	// clients that arrive until the leaders have moved, and until the clients have followed them.
	crowdedShare = 0.5
	// quietShare is the part of these thresholds below which a cluster is quiet.
	quietShare = 0.5
	// minShedMillicores keeps the bound for a quiet cluster above what an idle one uses.
	minShedMillicores = 200
)

// nodeLoad is what the controller knows of a member's load.
type nodeLoad struct {
	*shardpb.Node
	isUp    bool
	samples []*shardpb.NodeLoad // the oldest first; empty if it has not reported lately
}

// resources are amounts of what a node can run out of.
type resources struct{ cores, connections, waits float64 }

func (r resources) isBelow(share float64, of resources) bool {
	return r.cores < share*of.cores && r.connections < share*of.connections && r.waits < share*of.waits
}

// last returns the newest sample, or nil.
func (n nodeLoad) last() *shardpb.NodeLoad {
	if len(n.samples) == 0 {
		return nil
	}
	return n.samples[len(n.samples)-1]
}

// since returns the samples of the last span and the one before them, and whether they cover all of it.
func (n nodeLoad) since(span time.Duration) (samples []*shardpb.NodeLoad, isCovered bool) {
	for i, s := range slices.Backward(n.samples) {
		if s.UptimeMs <= n.last().UptimeMs-span.Milliseconds() {
			return n.samples[i:], true
		}
	}
	return n.samples, false
}

// usedCores returns the mean over two or more samples.
func usedCores(samples []*shardpb.NodeLoad) float64 {
	first, last := samples[0], samples[len(samples)-1]
	return float64(last.CpuMs-first.CpuMs) / float64(last.UptimeMs-first.UptimeMs)
}

// isKnown reports whether the node's usage and limits are.
func (n nodeLoad) isKnown() bool { return len(n.samples) > 1 && n.last().Cores > 0 }

// thresholds returns the lasting usage at which a node is strained.
func (n nodeLoad) thresholds() resources {
	l := n.last()
	return resources{
		cores:       busyShare * l.GetCores(),
		connections: crowdedShare * float64(l.GetMaxConnections()),
		waits:       crowdedShare * float64(l.GetMaxWaits()),
	}
}

// totalUsage returns what the nodes use together, which is more than one of them would use for all groups. ok is false
// if the load of one is unknown.
func totalUsage(nodes []nodeLoad) (total resources, ok bool) {
	for _, n := range nodes {
		if !n.isKnown() {
			return resources{}, false
		}
		recent, _ := n.since(recentSpan)
		total.cores += usedCores(recent)
		total.connections += float64(n.last().Connections)
		total.waits += float64(n.last().Waits)
	}
	return total, true
}

// strain returns why the leaders must spread because of this node, or nil. A node without data groups to lead would
// only get more work.
func (n nodeLoad) strain() *shardpb.LeaderSpread {
	last := n.last()
	if !n.isUp || len(n.samples) < 2 || last.LedGroups == 0 {
		return nil
	}
	because := func(format string, args ...any) *shardpb.LeaderSpread {
		return &shardpb.LeaderSpread{Reason: n.Name + " " + fmt.Sprintf(format, args...)}
	}
	recent, hasRecent := n.since(recentSpan)
	long, hasLong := n.since(routing.LoadHistorySpan)
	hasCores := func(s *shardpb.NodeLoad) bool { return s.Cores > 0 }
	switch limit := n.thresholds(); {
	case last.Shed > recent[0].Shed:
		spread := because("has refused work")
		latest, _ := n.since(livenessInterval) // a longer mean would hide the peak that has just begun
		spread.ShedMillicores = uint32(max(1000*usedCores(latest), minShedMillicores))
		return spread
	case float64(last.Connections) >= limit.connections:
		return because("has %d of at most %d connections", last.Connections, last.MaxConnections)
	case float64(last.Waits) >= limit.waits:
		return because("has %d of at most %d waiting requests", last.Waits, last.MaxWaits)
	case hasLong && !slices.ContainsFunc(long, hasCores):
		return because("cannot measure its CPU")
	case !hasCores(last):
		return nil
	case hasRecent && usedCores(recent) >= saturatedShare*last.Cores:
		return because("uses %.2f of its %g cores", usedCores(recent), last.Cores)
	case hasLong && usedCores(long) >= limit.cores:
		return because("uses %.2f of its %g cores", usedCores(long), last.Cores)
	}
	return nil
}

// canTakeAll reports whether a node could take the load of all that are up without being strained.
func canTakeAll(nodes []nodeLoad, node uint64) bool {
	up := slices.DeleteFunc(slices.Clone(nodes), func(n nodeLoad) bool { return !n.isUp })
	total, ok := totalUsage(up)
	i := slices.IndexFunc(up, func(n nodeLoad) bool { return n.Id == node })
	return ok && i >= 0 && total.isBelow(1, up[i].thresholds())
}

// isQuiet reports whether any node that may lead could easily take the load of all. A node that is down or restarts
// makes that unknown, because its clients may be on their way to another.
func isQuiet(nodes []nodeLoad, spread *shardpb.LeaderSpread) bool {
	total, ok := totalUsage(nodes)
	// A node can shed load with idle cores, because of its disk or its neighbors. The same load would do it again.
	shedAt := math.Inf(1)
	if spread.ShedMillicores > 0 {
		shedAt = float64(spread.ShedMillicores) / 1000
	}
	return ok && total.cores < quietShare*shedAt && !slices.ContainsFunc(nodes, func(n nodeLoad) bool {
		isTooSmall := IsLeaderEligible(n.Node) && !total.isBelow(quietShare, n.thresholds())
		return !n.isUp || isTooSmall || n.strain() != nil
	})
}

// spreadPolicy decides when the record of spread leaders begins and ends. It is a plain value.
type spreadPolicy struct {
	quietSince time.Duration // the last time at which the cluster was not known to be quiet
}

// decide returns the record that the log should have, which is current unless that should change. Nil means none. It
// must be called about once a second.
func (p *spreadPolicy) decide(
	now time.Duration, current *shardpb.LeaderSpread, nodes []nodeLoad,
) *shardpb.LeaderSpread {
	if current == nil {
		p.quietSince = now
		for _, n := range nodes {
			if strain := n.strain(); strain != nil {
				return strain
			}
		}
		return nil
	}
	if !isQuiet(nodes, current) {
		p.quietSince = now
	}
	if now >= p.quietSince+gatherAfter {
		return nil
	}
	return current
}
