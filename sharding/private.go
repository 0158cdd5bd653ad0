package sharding

import (
	"lockd/api"
	"lockd/consensus"
	"lockd/internal/links"
	"lockd/internal/nodemetrics"
	"lockd/internal/private"
)

type configAccess = private.Access[*Config, configView]

var _ = Config{}.configAccess

// configView has the methods of Config that only this module may call.
type configView struct{ Owner *Config }

func (v configView) SetMetricsNamespaces(names []string) { v.Owner.metricsNamespaces = names }

type nodeAccess = private.Access[*Node, nodeView]

var _ = Node{}.nodeAccess

// nodeView has the methods of Node that only this module may call.
type nodeView struct{ Owner *Node }

// LinkMonitor returns the monitor of this node's links, for the Config of its HTTP servers.
func (v nodeView) LinkMonitor() *links.Monitor { return v.Owner.core.linkMonitor() }

// ShedCounts returns how many operations of each kind this node has refused because of overload.
func (v nodeView) ShedCounts() map[string]uint64 { return v.Owner.load.ShedCounts() }

func (v nodeView) HoldSamples() []nodemetrics.HoldSample { return v.Owner.holdSamples() }

func (v nodeView) TableUsage() []api.TableUsage { return v.Owner.tableUsage() }

type coreAccess = private.Access[*Core, coreView]

var _ = Core{}.coreAccess

// coreView has the methods of Core that only this module may call.
type coreView struct{ Owner *Core }

func (v coreView) ObserveLinks(view links.View, stopped []uint64) (transferred []consensus.GroupID) {
	return v.Owner.observeLinks(view, stopped)
}

type activityAccess = private.Access[*ActivityMonitor, activityView]

var _ = ActivityMonitor{}.activityAccess

// activityView has the methods of ActivityMonitor that only this module may call.
type activityView struct{ Owner *ActivityMonitor }

func (v activityView) ReportTables(source func() []api.TableUsage) { v.Owner.reportTables(source) }
