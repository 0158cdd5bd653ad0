package sharding

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"lockd/internal/testing/soak"
	"lockd/internal/testing/virtualnet"
)

// bubbleHost is the host on which all nodes of one test run.
type bubbleHost struct {
	*virtualnet.Interface
	lastPort atomic.Int32
}

// bubbleHosts maps each running test that inBubble has started to its *bubbleHost.
var bubbleHosts sync.Map

// inBubble runs a test in virtual time, with a network in memory. Time passes only while all
// goroutines wait, so a busy machine causes no elections, timeouts or expiries, and waiting costs almost nothing.
func inBubble(t *testing.T, test func(*testing.T)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(testToday)) // a bubble starts in 2000, and a restore refuses such a clock
		network := virtualnet.New(soak.Seed(1))
		bubbleHosts.Store(t, &bubbleHost{Interface: network.AttachHost("host")})
		t.Cleanup(func() {
			network.Close()
			bubbleHosts.Delete(t)
		})
		test(t)
	})
}

// runInBubble is t.Run for a subtest that needs inBubble.
func runInBubble(t *testing.T, name string, test func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { inBubble(t, test) })
}

func hostOf(t testing.TB) *bubbleHost {
	t.Helper()
	host, ok := bubbleHosts.Load(t)
	if !ok {
		t.Fatal("a test that starts nodes must run in inBubble")
	}
	return host.(*bubbleHost)
}

// listen returns a listener on a free port. Benchmarks measure real time, and get a TCP socket.
func listen(t testing.TB) net.Listener {
	t.Helper()
	if _, isBenchmark := t.(*testing.B); !isBenchmark {
		host := hostOf(t)
		return host.Listen(fmt.Sprint("host:", host.lastPort.Add(1)))
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// dialer returns the Config.Dialer that reaches the listeners of listen.
func dialer(t testing.TB) func(context.Context, string) (net.Conn, error) {
	t.Helper()
	if _, isBenchmark := t.(*testing.B); isBenchmark {
		return nil
	}
	return hostOf(t).Dial
}
