package sharding

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/metrics"
)

// The leader of a group finds its largest namespaces and oldest holds by reading all its leases and locks, every few
// seconds. Scrapes and the status only read the last result, so that no caller can make a group do more work.
// Their lists therefore lag by up to seven seconds, plus about ten for each million locks on the leader's node, or for
// each 100,000 namespaces.
const (
	censusInterval = 2 * time.Second
	// censusStepRecords bounds the time for which a step occupies the group's goroutine, to about half a millisecond.
	censusStepRecords = 2048
	// censusStepPause bounds the census of any number of records to a few percent of one processor.
	censusStepPause = 10 * time.Millisecond
	// censusStepTimeout keeps a group that hangs, or has stopped, from delaying the others for long.
	censusStepTimeout = time.Second
	// rankedNamespaces is the length of the lists of the largest namespaces and the oldest holds.
	rankedNamespaces = 10
)

// census summarizes the namespaces of a group. Its size does not depend on their number.
type census struct {
	term    uint64       // of the leader that has taken it
	stats   *lease.Stats // when it began; the pointer changes with every entry
	largest []lease.NamespaceSummary
	oldest  []lease.NamespaceSummary
	// oldestGrants has Unix milliseconds by the label of the namespace in metrics, and 0 if nothing is held.
	oldestGrants map[string]int64
}

// groupCensuses has the last census of each group that this node leads. It is replaced, never changed.
type groupCensuses map[consensus.GroupID]*census

// newCensus returns an empty census of a group. The labelled namespaces that the group owns have a label of their own.
func newCensus(state *lease.State, labelled []string) *census {
	c := &census{oldestGrants: map[string]int64{"": 0}}
	for _, namespace := range labelled {
		if state.OwnsHash(lease.HashNamespace(namespace)) {
			c.oldestGrants[namespace] = 0
		}
	}
	return c
}

func (c *census) add(s lease.NamespaceSummary) {
	c.largest = addRanked(c.largest, s, func(a, b lease.NamespaceSummary) int { return cmp.Compare(b.Bytes, a.Bytes) })
	if s.OldestGrantUnixMs == 0 {
		return
	}
	c.oldest = addRanked(c.oldest, s, func(a, b lease.NamespaceSummary) int {
		return cmp.Compare(a.OldestGrantUnixMs, b.OldestGrantUnixMs)
	})
	label := s.Name
	if _, isLabelled := c.oldestGrants[label]; !isLabelled {
		label = ""
	}
	c.oldestGrants[label] = min(cmp.Or(c.oldestGrants[label], s.OldestGrantUnixMs), s.OldestGrantUnixMs)
}

// addRanked inserts an item into a sorted list, behind its equals, and keeps the first rankedNamespaces.
func addRanked[T any](list []T, item T, compare func(a, b T) int) []T {
	i := len(list)
	for i > 0 && compare(item, list[i-1]) < 0 {
		i--
	}
	if i == rankedNamespaces {
		return list
	}
	return slices.Insert(list[:min(len(list), rankedNamespaces-1)], i, item)
}

// takeCensuses keeps the censuses of the groups that this node leads up to date, until ctx ends.
func (n *Node) takeCensuses(ctx context.Context) {
	censuses := groupCensuses{}
	for pause(ctx, nil, n.Ticks().Round(censusInterval)) {
		isLed := make(map[consensus.GroupID]bool)
		for _, g := range n.sortedGroups() {
			status, shard := g.Status(), n.core.FindShard(g.ID())
			if !status.IsLeading || shard == nil {
				continue
			}
			isLed[g.ID()] = true
			stats := shard.Metrics.LatestStats.Load()
			if last := censuses[g.ID()]; last != nil && last.term == status.Term && last.stats == stats {
				continue
			}
			if c := n.takeCensus(ctx, g); c != nil {
				c.term, c.stats = status.Term, stats
				censuses[g.ID()] = c
				n.censuses.Store(new(maps.Clone(censuses)))
			}
		}
		maps.DeleteFunc(censuses, func(id consensus.GroupID, _ *census) bool { return !isLed[id] })
	}
}

// takeCensus returns nil if the group does not respond, or ctx ends.
func (n *Node) takeCensus(ctx context.Context, g *consensus.Group) *census {
	var c *census
	var scan lease.NamespaceScan
	for {
		isDone := make(chan bool, 1)
		g.PostTask(func(time.Duration) {
			// While a group's goroutine runs, no other replica has its id.
			shard := n.core.FindShard(g.ID())
			if shard == nil {
				return
			}
			if c == nil {
				c = newCensus(shard.State, n.cfg.MetricsNamespaces)
			}
			isDone <- scan.Continue(shard.State, censusStepRecords, c.add)
		})
		select {
		case done := <-isDone:
			if done {
				return c
			}
		case <-time.After(censusStepTimeout):
			return nil
		case <-ctx.Done():
			return nil
		}
		if !pause(ctx, nil, censusStepPause) {
			return nil
		}
	}
}

// censusOf returns nil unless this node has taken a census of a group in the given term.
func (n *Node) censusOf(group, term uint64) *census {
	if all := n.censuses.Load(); all != nil {
		if c := (*all)[consensus.GroupID(group)]; c != nil && c.term == term {
			return c
		}
	}
	return nil
}

// HoldSamples returns the oldest holds of the groups that this node leads. A new leader has none for a few seconds.
func (n *Node) HoldSamples() (samples []metrics.HoldSample) {
	now := n.core.WallClock()
	for _, g := range n.sortedGroups() {
		status := g.Status()
		c := n.censusOf(uint64(g.ID()), status.Term)
		if !status.IsLeading || c == nil {
			continue
		}
		for label, at := range c.oldestGrants {
			sample := metrics.HoldSample{Group: uint64(g.ID()), Namespace: label, Age: holdAge(now, at)}
			samples = append(samples, sample)
		}
	}
	return samples
}

// holdAge is never negative, although another node's clock may have dated the grant.
func holdAge(now time.Time, grantUnixMs int64) time.Duration {
	if grantUnixMs == 0 {
		return 0
	}
	return max(0, now.Sub(time.UnixMilli(grantUnixMs)))
}
