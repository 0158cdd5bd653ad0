package guard

import (
	"errors"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// An interruption that begins just before the first probe is the worst. Several probes must still follow it.
func TestR47ProbesOutlastAnInterruption(t *testing.T) {
	for ttl := time.Second; ttl <= time.Minute; ttl += 250 * time.Millisecond {
		silence, interruption := ttl+3*time.Second, min(ttl/2, 10*time.Second)
		p := probesFor(silence)
		if closedAt := p.Idle + time.Duration(p.Count)*p.Interval; closedAt > silence {
			t.Errorf("TTL %v: %+v close the connection only after %v", ttl, p, closedAt)
		}
		if lost := 1 + int(interruption/p.Interval); p.Count-lost < 2 {
			t.Errorf("TTL %v: an interruption swallows %d of %+v", ttl, lost, p)
		}
	}
}

// touchedConn counts the calls that would reach the kernel.
type touchedConn struct {
	net.Conn
	calls int
}

func (c *touchedConn) SetKeepAliveConfig(net.KeepAliveConfig) error {
	c.calls++
	return nil
}

func (c *touchedConn) SyscallConn() (syscall.RawConn, error) {
	c.calls++
	return nil, errors.ErrUnsupported
}

func TestR47RequestThatDoesNotWaitCostsNoSystemCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for took, isProbed := range map[time.Duration]bool{100 * time.Millisecond: false, time.Second: true} {
			conn := new(touchedConn)
			stop := new(Guard).ProbeConnection(connectionContext(t.Context(), conn), time.Minute)
			time.Sleep(took)
			stop()
			time.Sleep(time.Hour)
			if isTouched := conn.calls > 0; isTouched != isProbed {
				t.Errorf("a request of %v has made %d calls", took, conn.calls)
			}
		}
	})
}
