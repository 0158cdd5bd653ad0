package transport

import (
	"testing"
	"time"
)

// patience is the longest time that a test waits for an event.
const patience = time.Minute

// limits are the values of the variables that end a slow or silent connection.
type limits struct {
	silentTicks           int
	handshake, unusedConn time.Duration
}

var (
	realLimits = limits{maxSilentTicks, handshakeTimeout, unusedConnTimeout}
	// With the real limits, a busy machine would break the links of tests. These are longer than patience, so that no
	// test passes because of a timeout.
	generousLimits = limits{int(2 * patience / pingInterval), 2 * patience, 2 * patience}
)

func (l limits) use() {
	maxSilentTicks, handshakeTimeout, unusedConnTimeout = l.silentTicks, l.handshake, l.unusedConn
}

// useRealLimits is for tests of the limits themselves. They must not run beside other tests.
func useRealLimits(t *testing.T) {
	realLimits.use()
	t.Cleanup(generousLimits.use)
}

func TestMain(m *testing.M) {
	generousLimits.use()
	m.Run()
}

// waitFor waits until holds returns true.
func waitFor(t testing.TB, what string, holds func() bool) {
	t.Helper()
	deadline := time.After(patience)
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for !holds() {
		select {
		case <-tick.C:
		case <-deadline:
			t.Fatalf("waited in vain: %s", what)
		}
	}
}

// receive returns the next value from a channel.
func receive[T any](t testing.TB, what string, c <-chan T) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(patience):
		t.Fatalf("waited in vain: %s", what)
		panic("unreachable")
	}
}

func waitLinks(t testing.TB, node *Transport) {
	t.Helper()
	waitFor(t, "links to all peers", func() bool {
		for _, p := range node.PeerStatuses() {
			if !p.Connected {
				return false
			}
		}
		return true
	})
}
