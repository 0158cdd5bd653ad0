package transport

import (
	"context"
	"math/bits"
	"sync/atomic"
	"time"
)

// A node that lacks CPU time waits longer for a silent peer. That peer is probably as slow, and would have to spend the
// time that it lacks on the handshakes of a new link, while no renewal can be confirmed.
const (
	// A node lacks CPU time if starvedTicks of the last eight ticks were handled more than lateTick after their time.
	lateTick     = 40 * time.Millisecond
	starvedTicks = 3
	// starvedPatience multiplies the limit then.
	starvedPatience = 3
)

// watchdog counts consecutive ticks without received data.
type watchdog struct {
	heardSinceTick atomic.Bool
	silentTicks    int
	lateTicks      uint8 // one bit for each recent tick
}

func (w *watchdog) noteActivity() { w.heardSinceTick.Store(true) }

// run ends the work of ctx when the other side is dead, and returns when it has ended. It calls
// onTick every pingInterval.
func (w *watchdog) run(ctx context.Context, t *Transport, end context.CancelCauseFunc, onTick func()) {
	for dueAt := range t.cfg.Ticks.Every(ctx.Done(), pingInterval) {
		w.noteDelay(time.Since(dueAt))
		if w.tick(t.timeouts.silentTicks) {
			end(errSilent)
			return
		}
		onTick()
	}
}

// noteDelay records how long a tick has waited for the CPU.
func (w *watchdog) noteDelay(delay time.Duration) {
	w.lateTicks <<= 1
	if delay > lateTick {
		w.lateTicks |= 1
	}
}

// tick is called every pingInterval, and reports whether the other side is dead.
func (w *watchdog) tick(maxSilent int) (dead bool) {
	if w.heardSinceTick.Swap(false) {
		w.silentTicks = 0
		return false
	}
	w.silentTicks++
	if bits.OnesCount8(w.lateTicks) >= starvedTicks {
		maxSilent *= starvedPatience
	}
	return w.silentTicks >= maxSilent
}
