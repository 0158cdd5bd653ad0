package overload

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// newSlowTurnstile returns a Turnstile in a process whose other goroutines need some time for their turns.
func newSlowTurnstile(turn time.Duration) *Turnstile {
	return &Turnstile{gate: NewGate(4, maxTurnstileWait), fewRequests: 10, yield: func() { time.Sleep(turn) }}
}

func startTogether(count int, f func()) (returned *atomic.Int64) {
	returned = new(atomic.Int64)
	for range count {
		go func() {
			f()
			returned.Add(1)
		}()
	}
	return returned
}

func wantReturnedAfter(t *testing.T, d time.Duration, returned *atomic.Int64, want int64) {
	t.Helper()
	synctest.Sleep(d)
	if got := returned.Load(); got != want {
		t.Errorf("%d requests have passed, want %d", got, want)
	}
}

func TestR35CrowdPassesAFewInEachTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const turn = time.Millisecond
		turnstile := newSlowTurnstile(turn)
		wantReturnedAfter(t, 0, startTogether(10, turnstile.Enter), 10)

		entered := startTogether(100, turnstile.Enter)
		wantReturnedAfter(t, turn, entered, 4)
		wantReturnedAfter(t, 24*turn, entered, 100) // although none has left

		left := startTogether(100, turnstile.Leave)
		wantReturnedAfter(t, turn, left, 4)
		wantReturnedAfter(t, 24*turn, left, 100)

		wantReturnedAfter(t, 0, startTogether(10, turnstile.Leave), 10)
	})
}

func TestOtherWorkCannotCloseTheTurnstile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const turn = 100 * time.Millisecond
		wantReturnedAfter(t, maxTurnstileWait+turn, startTogether(1000, newSlowTurnstile(turn).Enter), 1000)
	})
}

// Open requests alone are no backlog: they may wait for their locks, or for the disk.
func TestOnlyQueuedRequestsAreABacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const turn = time.Millisecond
		process := &Process{turnstile: newSlowTurnstile(turn)}
		entered := startTogether(100, process.Turnstile().Enter)
		synctest.Wait()
		if !process.HasBacklog() {
			t.Error("a queue is no backlog")
		}
		wantReturnedAfter(t, 25*turn, entered, 100)
		if process.HasBacklog() {
			t.Error("open requests are a backlog")
		}
	})
}
