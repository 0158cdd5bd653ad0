package sharding

import (
	"lockd/internal/capacity"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// crowdedRatio is the use of a group's quota from which the rest is kept for the neighbors of a large namespace.
const crowdedRatio = 7.0 / 8

// groupContent is what is known of the size of a data group.
type groupContent struct {
	largest []*shardpb.NamespaceSummary
	ratio   float64 // of the group's quota that all namespaces use
}

// namespaceSizes has the last known content of each data group.
type namespaceSizes map[uint64]groupContent

// updated returns the contents after a sample. A group keeps its list while its leader is silent, or is new and has no
// census yet. Otherwise every election would lift the quota of its namespaces.
func (old namespaceSizes) updated(groups []*shardpb.Group, reports nodeReports) namespaceSizes {
	sizes, leaders := make(namespaceSizes, len(groups)), reports.newestLeaders()
	for _, g := range groups {
		totals := leaders[g.Group].totals
		isEmpty := totals != nil && totals.Leases == 0 && totals.HeldLocks == 0
		if largest := totals.GetLargestNamespaces(); len(largest) > 0 || isEmpty {
			sizes[g.Group] = groupContent{largest, reports.usedRatio(g.Group)}
		} else {
			sizes[g.Group] = old[g.Group]
		}
	}
	return sizes
}

// usedRatio returns how much of its quota a group uses in its fullest replica. The sum of the largest namespaces would
// miss the many small ones.
func (reports nodeReports) usedRatio(group uint64) (ratio float64) {
	for _, r := range reports {
		for _, table := range r.GetTables() {
			if table.Group == group && table.Name == capacity.Locks {
				ratio = max(ratio, table.Ratio)
			}
		}
	}
	return ratio
}

// full returns the namespaces that must not grow: those that have reached their quota, and one that has over half of a
// crowded group. The latter holds even if it is alone there, because a neighbor without a lock is invisible. One that
// has just moved still counts with its size in the old group, because the new group may not have measured it yet.
func (sizes namespaceSizes) full(q routing.Quotas) map[string]bool {
	names := make(map[string]bool)
	for _, group := range sizes {
		isCrowded := q.GroupBytes > 0 && group.ratio >= crowdedRatio
		for _, s := range group.largest {
			hasReachedQuota := q.NamespaceBytes > 0 && s.Bytes >= q.NamespaceBytes
			if hasReachedQuota || isCrowded && s.Bytes > q.GroupBytes/2 {
				names[s.Name] = true
			}
		}
	}
	return names
}
