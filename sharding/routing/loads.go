package routing

import (
	"maps"
	"slices"
	"sync"
	"time"

	"lockd/consensus"
	"lockd/sharding/shardpb"
)

const (
	// LoadHistorySpan is how far the history of a node's load reaches back, once the node has reported for that long.
	LoadHistorySpan = 30 * time.Second
	// loadLifetime is how long a history counts without a new sample. Nodes report every five seconds.
	loadLifetime = 12 * time.Second
)

// LoadMeter measures this process. Any goroutine may call its methods.
type LoadMeter interface {
	// Refresh reads the limits that may have changed. It may block, and is called every few seconds.
	Refresh()
	// Read returns a new message with the process's CPU time, usage and limits. It must not block.
	Read() *shardpb.NodeLoad
}

// Loads has the recent load of each node, by which the controller decides whether the leaders gather. Every node keeps
// it, so that a new controller does not begin blind. The zero value is empty, and safe for concurrent use.
type Loads struct {
	mu        sync.Mutex
	meter     LoadMeter
	histories map[consensus.NodeID]loadHistory
}

type loadHistory struct {
	samples []*shardpb.NodeLoad // of one process, the oldest first
	notedAt time.Duration
}

// SetMeter makes this node report its load.
func (l *Loads) SetMeter(m LoadMeter) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.meter = m
}

// Meter returns nil if this node does not measure its load.
func (l *Loads) Meter() LoadMeter {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.meter
}

// Note adds a sample, which must not be modified afterwards. It ignores nil, and a sample that another has overtaken.
func (l *Loads) Note(now time.Duration, node consensus.NodeID, sample *shardpb.NodeLoad) {
	if sample == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.histories == nil {
		l.histories = make(map[consensus.NodeID]loadHistory)
	}
	maps.DeleteFunc(l.histories, func(_ consensus.NodeID, h loadHistory) bool { return now > h.notedAt+loadLifetime })

	samples, spanBeginsAt := l.histories[node].samples, sample.UptimeMs-LoadHistorySpan.Milliseconds()
	switch isSameProcess := len(samples) > 0 && samples[0].Boot == sample.Boot; {
	case isSameProcess && sample.UptimeMs <= samples[len(samples)-1].UptimeMs:
		return
	case !isSameProcess && spanBeginsAt < 0 && sample.UptimeMs > 0:
		samples = []*shardpb.NodeLoad{{Boot: sample.Boot}} // its counters have begun at 0
	case !isSameProcess:
		samples = nil
	}
	for len(samples) > 1 && samples[1].UptimeMs <= spanBeginsAt {
		samples = samples[1:]
	}
	l.histories[node] = loadHistory{append(samples, sample), now}
}

// History returns the samples of a node's current process, the oldest first, or nil if it has not reported lately.
func (l *Loads) History(now time.Duration, node consensus.NodeID) []*shardpb.NodeLoad {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.histories[node]; now <= h.notedAt+loadLifetime {
		return slices.Clone(h.samples)
	}
	return nil
}

// OwnLoad returns a sample of this node's load, or nil if it has no meter. It does not block.
func (rs *Requests) OwnLoad() *shardpb.NodeLoad {
	meter, t := rs.Loads.Meter(), rs.Topology()
	if meter == nil || t == nil {
		return nil
	}
	load := meter.Read()
	load.Boot, load.UptimeMs, load.LedGroups = rs.Boot, rs.Now().Milliseconds(), 0
	for _, g := range t.DataGroups {
		if replica := rs.LocalReplica(consensus.GroupID(g.Group)); replica != nil && replica.Status().IsLeading {
			load.LedGroups++
		}
	}
	return load
}
