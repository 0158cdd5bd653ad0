package overload

import (
	"runtime"
	"time"
)

var processStart = time.Now()

// Span is a stretch of time, with the CPU time that the whole process has used in it. A container's limit can make that
// far less than the number of processors suggests.
type Span struct{ Elapsed, CPU time.Duration }

// Stopwatch measures a Span.
type Stopwatch struct{ start Span }

// StartStopwatch returns a running Stopwatch.
func StartStopwatch() Stopwatch { return Stopwatch{Span{time.Since(processStart), cpuTime()}} }

// Lap returns the time since the start or the last lap, and begins the next one.
func (w *Stopwatch) Lap() Span {
	previous := w.start
	*w = StartStopwatch()
	return Span{w.start.Elapsed - previous.Elapsed, w.start.CPU - previous.CPU}
}

// Turn is one run of a goroutine that has let all others go first.
type Turn struct {
	Wait, Work Span
	watch      Stopwatch
}

// BeginTurn returns when the goroutines that are runnable now have run. Without that, the users of a gate would pass a
// processor on among themselves, because a goroutine that another has woken runs next.
func BeginTurn() *Turn {
	t := &Turn{watch: StartStopwatch()}
	runtime.Gosched()
	t.Wait = t.watch.Lap()
	return t
}

// End sets Work, and returns the Turn.
func (t *Turn) End() Turn {
	t.Work = t.watch.Lap()
	return *t
}

const (
	// maxDelay is for how long the turns of one Share may keep other goroutines waiting, if those are few.
	maxDelay = 5 * time.Millisecond
	// busyShare is the part of all waiting work that the turns may be, if that allows more. What they cause later, such
	// as the request after a handshake, counts as waiting work too, so a greater part would feed itself.
	busyShare = 0.2
	// The bounds of a turn's cost. Cheap turns must not open a gate wide for the expensive ones that may follow.
	minTurnCost, maxTurnCost = 200 * time.Microsecond, 100 * time.Millisecond
	// smoothing is the number of turns over which their figures are averaged.
	smoothing = 8
	// cpuWindow is the time over which the available CPU is measured. It spans several periods of a container's limit.
	cpuWindow = 300 * time.Millisecond
)

// Share says how many turns of expensive work, such as TLS handshakes, may wait for the processor at the same time.
// Go's scheduler has no priorities, so that number decides both how long raft waits behind them, and which part of a
// busy node they get. No fixed number would do: a few turns delay raft if they are costly or the node has little CPU,
// while a busy node, where each turn waits for all other goroutines, needs many to admit anybody in time.
//
// The zero value allows one turn at a time. A Share is not safe for concurrent use.
type Share struct {
	turnCost  time.Duration // CPU time, as a moving average
	workAhead time.Duration // likewise: what the process does while a turn waits
	cpus      float64       // that the process has lately used while there were turns; 0: unknown
	window    Span          // of the next value of cpus
}

// Note records a turn.
func (s *Share) Note(t Turn) {
	cost := min(t.Work.Elapsed, t.Work.CPU) // the first includes pauses, and the second other threads
	cost = min(max(cost, minTurnCost), maxTurnCost)
	if s.turnCost == 0 {
		s.turnCost = cost
	}
	s.turnCost += (cost - s.turnCost) / smoothing
	s.workAhead += (t.Wait.CPU - s.workAhead) / smoothing

	s.window.Elapsed += t.Wait.Elapsed + t.Work.Elapsed
	s.window.CPU += t.Wait.CPU + t.Work.CPU
	if s.window.Elapsed >= cpuWindow {
		s.cpus, s.window = float64(s.window.CPU)/float64(s.window.Elapsed), Span{}
	}
}

// Slots returns the number of turns, which is at least one.
func (s *Share) Slots() int {
	if s.turnCost == 0 {
		return 1
	}
	budget := max(s.cpus*float64(maxDelay), busyShare*float64(s.workAhead))
	return max(1, int(budget/float64(s.turnCost)))
}
