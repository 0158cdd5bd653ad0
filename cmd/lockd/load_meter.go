package main

import (
	"runtime"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"lockd/cmd/lockd/listener"
	"lockd/internal/platform"
	"lockd/sharding/shardpb"
)

// cpuWarningInterval is long, because the cause lasts until somebody changes the node's environment.
const cpuWarningInterval = time.Hour

// loadMeter implements routing.LoadMeter.
type loadMeter struct {
	clients   clientListeners
	waitUsage func() float64
	readLimit func() (cores float64, err error)
	log       zerolog.Logger
	cores     atomic.Pointer[float64] // nil while they are unknown
}

func newLoadMeter(clients clientListeners, waitUsage func() float64, logger zerolog.Logger) *loadMeter {
	m := &loadMeter{
		clients: clients, waitUsage: waitUsage, readLimit: newCPULimitReader(),
		log: logger.Sample(&zerolog.BurstSampler{Burst: 1, Period: cpuWarningInterval}),
	}
	m.Refresh()
	return m
}

// Refresh reads the cores again, because a container's limit can change while it runs.
func (m *loadMeter) Refresh() {
	limit, err := m.readLimit()
	if err != nil {
		m.cores.Store(nil)
		m.log.Warn().Err(err).Msg("cannot read the CPU limit, so the Raft leaders do not gather on one node")
		return
	}
	// GOMAXPROCS alone would not do, because Go rounds a limit up, and to at least 2.
	m.cores.Store(new(min(limit, float64(runtime.NumCPU()), float64(runtime.GOMAXPROCS(0)))))
}

func (m *loadMeter) Read() *shardpb.NodeLoad {
	// The listeners have equal limits. Each waiting request of Consul's API counts as its connection.
	maxConns := m.clients[0].MaxConns()
	maxWaits := listener.MaxWaits(maxConns)
	load := &shardpb.NodeLoad{
		MaxConnections: uint32(maxConns), MaxWaits: uint32(maxWaits), Waits: uint32(m.waitUsage() * float64(maxWaits)),
	}
	for _, l := range m.clients {
		load.Connections = max(load.Connections, uint32(l.OpenConns()))
	}
	used, err := platform.ProcessCPUTime()
	if err != nil {
		m.log.Warn().Err(err).Msg("cannot read the CPU time, so the Raft leaders do not gather on one node")
		return load
	}
	load.CpuMs = used.Milliseconds()
	if cores := m.cores.Load(); cores != nil {
		load.Cores = *cores
	}
	return load
}
