package load

import (
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

const (
	// maxLatency is more than any wait takes.
	maxLatency = 20 * time.Minute
	// clientsPerRecorder is how many clients share their histograms. With a set for each client, the cache misses and
	// page faults of hundreds of them would be a noticeable part of what is measured.
	clientsPerRecorder = 32
)

// latencyRecorder has a histogram for each operation of a workload. It is safe for concurrent use.
type latencyRecorder struct {
	mu         sync.Mutex
	histograms []*hdrhistogram.Histogram // by index in workloadKind.operationNames
}

// recorderFor returns the recorder of a client. It must not be called concurrently.
func (r *benchRun) recorderFor(client int) *latencyRecorder {
	for len(r.recorders) <= client/clientsPerRecorder {
		r.recorders = append(r.recorders, &latencyRecorder{histograms: newHistograms(len(r.workloadKind.operationNames))})
	}
	return r.recorders[client/clientsPerRecorder]
}

func (l *latencyRecorder) record(operation int, latency time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_ = l.histograms[operation].RecordValue(int64(min(latency, maxLatency))) // fails only above it
}

// newHistograms returns histograms of nanoseconds. Their errors are below 1 %.
func newHistograms(count int) (all []*hdrhistogram.Histogram) {
	for range count {
		all = append(all, hdrhistogram.New(1, int64(maxLatency), 2))
	}
	return all
}
