package overload

import (
	"context"
	"slices"
	"time"

	"github.com/rs/zerolog"
)

const (
	// probeInterval is no multiple of the period of a container's limit, so that the probes meet all its phases.
	probeInterval = 230 * time.Millisecond
	// calmProbeInterval applies until a probe is late, because each one wakes an idle node.
	calmProbeInterval = 1230 * time.Millisecond
	// probesPerVerdict makes one pause of the process count for little.
	probesPerVerdict = 13
	// starvedDelay is half of the default heartbeat interval.
	starvedDelay = 50 * time.Millisecond
)

// WarnOfStarvation logs a warning whenever goroutines keep waiting for the CPU, until ctx is done. In such an overload,
// requests queue in the scheduler and in sockets, so no group sees a queue, and none refuses anything.
func WarnOfStarvation(ctx context.Context, log zerolog.Logger) {
	log = log.Sample(&zerolog.BurstSampler{Burst: 1, Period: logInterval})
	warnOfStarvation(ctx, log, func() { BeginTurn() })
}

func warnOfStarvation(ctx context.Context, log zerolog.Logger, yield func()) {
	probe := func(pause time.Duration) (delay time.Duration) {
		dueAt := time.Now().Add(pause)
		select {
		case <-ctx.Done():
			return 0
		case <-time.After(pause):
		}
		yield()
		return time.Since(dueAt)
	}
	delays := make([]time.Duration, probesPerVerdict)
	for ctx.Err() == nil {
		if probe(calmProbeInterval) < starvedDelay {
			continue
		}
		for i := range delays {
			delays[i] = probe(probeInterval)
		}
		slices.Sort(delays)
		if median := delays[len(delays)/2]; median >= starvedDelay {
			log.Warn().Stringer("delay", median.Round(time.Millisecond)).
				Msg("overload: all work waits for the CPU; if this lasts, give the node more CPU, or send it fewer requests")
		}
	}
}
