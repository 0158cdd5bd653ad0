package overload

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
)

// Kind is a kind of work that can be refused.
type Kind string

// The kinds, as the metric and the log name them.
const (
	Acquire Kind = "acquire" // also in a batch
	Lease   Kind = "lease"
	List    Kind = "list"
)

// Host is what a group needs of its process. Its methods do not block.
type Host interface {
	// RunScan calls scan later, and not on the group's goroutine.
	RunScan(scan func())
	// NoteShed records that some operations were refused.
	NoteShed(group uint64, kind Kind, count int)
	// HasBacklog reports whether clients' requests wait for the CPU.
	HasBacklog() bool
}

const (
	// logInterval is the least time between two warnings.
	logInterval = 10 * time.Second
	// maxScanRest bounds the pause after a scan, during which the process may have been stopped.
	maxScanRest = 500 * time.Millisecond
)

// Process is the Host of all groups of a real node. It is safe for concurrent use.
type Process struct {
	log        zerolog.Logger
	shedCounts map[Kind]*atomic.Uint64
	scanSlots  chan struct{}
	scans      sync.WaitGroup
	turnstile  *Turnstile
}

// NewProcess returns a Process whose scans use at most half of its processors, and of its CPU time.
func NewProcess(log zerolog.Logger) *Process {
	return &Process{
		log:        log.Sample(&zerolog.BurstSampler{Burst: 1, Period: logInterval}),
		shedCounts: map[Kind]*atomic.Uint64{Acquire: {}, Lease: {}, List: {}},
		scanSlots:  make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)),
		turnstile:  NewTurnstile(),
	}
}

// Turnstile returns the one Turnstile of the process.
func (p *Process) Turnstile() *Turnstile { return p.turnstile }

// HasBacklog implements Host.
func (p *Process) HasBacklog() bool { return p.turnstile.HasQueue() }

// RunScan implements Host. Each group bounds the number of its scans that wait here.
func (p *Process) RunScan(scan func()) {
	p.scans.Go(func() {
		p.scanSlots <- struct{}{}
		defer func() { <-p.scanSlots }()
		turn := BeginTurn()
		scan()
		// If the process has had less than one processor, as in a small container, the scan has used up its limit. The
		// others then get as much time without a scan.
		work := turn.End().Work
		time.Sleep(min(work.Elapsed-work.CPU, maxScanRest))
	})
}

// NoteShed implements Host.
func (p *Process) NoteShed(group uint64, kind Kind, count int) {
	total := p.shedCounts[kind].Add(uint64(count))
	p.log.Warn().Uint64("group", group).Str("kind", string(kind)).Uint64("total", total).
		Msg("overload: refusing new work, so that holders keep their locks")
}

// ShedCounts returns the number of refused operations by Kind.
func (p *Process) ShedCounts() map[string]uint64 {
	counts := make(map[string]uint64)
	for kind, count := range p.shedCounts {
		counts[string(kind)] = count.Load()
	}
	return counts
}

// Close waits for the scans of groups that have stopped.
func (p *Process) Close() { p.scans.Wait() }
