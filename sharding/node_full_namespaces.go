package sharding

import (
	"lockd/sharding/shardpb"
)

// namespaceSizes has the last known list of the largest namespaces of each data group.
type namespaceSizes map[uint64][]*shardpb.NamespaceSummary

// updated returns the lists after a sample. A group keeps its list while its leader is silent, or is new and has no
// census yet. Otherwise every election would lift the quota of its namespaces.
func (old namespaceSizes) updated(groups []*shardpb.Group, reports nodeReports) namespaceSizes {
	sizes, leaders := make(namespaceSizes, len(groups)), reports.newestLeaders()
	for _, g := range groups {
		totals := leaders[g.Group].totals
		isEmpty := totals != nil && totals.Leases == 0 && totals.HeldLocks == 0
		if largest := totals.GetLargestNamespaces(); len(largest) > 0 || isEmpty {
			sizes[g.Group] = largest
		} else {
			sizes[g.Group] = old[g.Group]
		}
	}
	return sizes
}

// atLeast returns the namespaces with at least so many bytes. One that has just moved still counts with its size in
// the old group, because the new group may not have measured it yet.
func (sizes namespaceSizes) atLeast(bytes int64) map[string]bool {
	names := make(map[string]bool)
	for _, largest := range sizes {
		for _, s := range largest {
			if s.Bytes >= bytes {
				names[s.Name] = true
			}
		}
	}
	return names
}
