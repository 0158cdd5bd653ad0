package main

import (
	"context"
	"time"

	"github.com/rs/zerolog"

	"lockd/api"
	"lockd/httpapi"
	"lockd/internal/capacity"
	"lockd/internal/ticks"
	"lockd/metrics"
	"lockd/sharding"
)

// tableSource says how full all tables of this node are. It does not block.
type tableSource func() []api.TableUsage

func newTableSource(name string, node *sharding.Node, clients clientListeners, rest *httpapi.Server) tableSource {
	return func() []api.TableUsage {
		fullest := 0.0
		for _, l := range clients {
			fullest = max(fullest, l.Usage())
		}
		connections := capacity.Usage(capacity.Connections, fullest)
		waits := capacity.Usage(capacity.Waits, rest.WaitUsage())
		connections.Node, waits.Node = name, name
		return append(node.TableUsage(), connections, waits)
	}
}

func (read tableSource) samples() (samples []metrics.TableSample) {
	for _, u := range read() {
		samples = append(samples, metrics.TableSample{Table: u.Table, Group: u.Group, Ratio: u.Ratio})
	}
	return samples
}

const (
	tableCheckInterval = time.Second
	// The least time between two warnings about tables of the same name.
	fullWarningInterval       = time.Minute
	nearlyFullWarningInterval = 10 * time.Minute
)

// logWarnings warns of tables that are full or nearly full, until ctx ends.
func (read tableSource) logWarnings(ctx context.Context, grid ticks.Grid, logger zerolog.Logger) {
	warnings := tableWarnings{}
	for range grid.Every(ctx.Done(), tableCheckInterval) {
		warnings.logDue(time.Now(), read(), logger)
	}
}

// tableWarnings has the times of the last warnings by the name of a table.
type tableWarnings map[string]struct{ any, full time.Time }

// logDue logs at most one line for each name of a table, however many groups are full. An earlier warning of a nearly
// full table does not delay the news that it is full.
func (w tableWarnings) logDue(now time.Time, tables []api.TableUsage, logger zerolog.Logger) {
	for _, trouble := range capacity.Troubles(tables) {
		u, last := trouble.Fullest, w[trouble.Fullest.Table]
		switch {
		case trouble.IsFull() && now.Sub(last.full) >= fullWarningInterval:
			last.any, last.full = now, now
		case now.Sub(last.any) >= nearlyFullWarningInterval:
			last.any = now
		default:
			continue
		}
		w[u.Table] = last
		line := logger.Warn().Str("table", u.Table)
		if u.Group != 0 {
			line = line.Uint64("group", u.Group)
		}
		line.Msg(trouble.Summary() + " " + trouble.Advice())
	}
}
