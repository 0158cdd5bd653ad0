package virtual

import (
	"sync"
	"time"

	"lockd/sharding/shardpb"
)

// virtualLimit is a virtual node's limit of connections and of waiting requests.
const virtualLimit = 1000

// virtualMeter is the routing.LoadMeter of a process with one core. Computing takes no time, so the process is idle
// unless a test says otherwise.
type virtualMeter struct {
	mu        sync.Mutex
	usedCores float64
	cpuTime   time.Duration // until changedAt
	changedAt time.Time
}

// useCores sets the CPU that the process uses from now on.
func (m *virtualMeter) useCores(cores float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.cpuTime, m.changedAt, m.usedCores = m.currentCPUTime(), time.Now(), cores
}

func (m *virtualMeter) currentCPUTime() time.Duration {
	return m.cpuTime + time.Duration(m.usedCores*float64(time.Since(m.changedAt)))
}

func (m *virtualMeter) Refresh() {}

func (m *virtualMeter) Read() *shardpb.NodeLoad {
	m.mu.Lock()
	defer m.mu.Unlock()
	return &shardpb.NodeLoad{
		CpuMs: m.currentCPUTime().Milliseconds(), Cores: 1, MaxConnections: virtualLimit, MaxWaits: virtualLimit,
	}
}
