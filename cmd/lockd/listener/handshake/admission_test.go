package handshake

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"lockd/internal/overload"
)

// The hellos of two TLS libraries.
var (
	library = &tls.ClientHelloInfo{CipherSuites: make([]uint16, 13)}
	curl    = &tls.ClientHelloInfo{CipherSuites: make([]uint16, 31), SupportedProtos: []string{"h2", "http/1.1"}}
)

// fixture is a gate with one slot, which the connection "first" has taken.
type fixture struct {
	t        *testing.T
	gate     *Gate
	first    *connection
	admitted chan *connection
}

type connection struct {
	net.Conn
	name      string
	client    net.Conn
	remote    net.Addr
	admission Admission
	staleness []bool
	err       error // of Begin
}

func (c *connection) RemoteAddr() net.Addr { return c.remote }

func runAtGate(t *testing.T, test func(*fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t, gate: NewGate(), admitted: make(chan *connection, 1)}
		f.connect("first", "10.0.0.1", library)
		f.first = <-f.admitted
		test(f)
		if g := f.gate; g.taken+g.rotation.Len()+g.resuming.Len()+len(g.queues)+len(g.bySource) > 0 {
			t.Errorf("the gate is not idle: %+v", g)
		}
	})
}

func (f *fixture) connect(name, ip string, hello *tls.ClientHelloInfo) *connection {
	c := &connection{name: name, remote: &net.TCPAddr{IP: net.ParseIP(ip)}}
	c.Conn, c.client = net.Pipe()
	f.t.Cleanup(func() { c.Close() })
	go func() {
		c.err = c.admission.Begin(f.gate, hello, c, func(isStale bool) { c.staleness = append(c.staleness, isStale) })
		if c.err == nil {
			f.admitted <- c
		}
	}()
	synctest.Wait()
	return c
}

// drain completes all handshakes, and returns the order in which they were admitted.
func (f *fixture) drain() (names []string) {
	for c := f.first; ; names = append(names, c.name) {
		c.admission.End()
		synctest.Wait()
		select {
		case c = <-f.admitted:
		default:
			return names
		}
	}
}

func (f *fixture) wantOrder(want ...string) {
	f.t.Helper()
	if got := f.drain(); !slices.Equal(got, want) {
		f.t.Errorf("admitted %v, want %v", got, want)
	}
}

func TestTurnsSetTheNumberOfSlots(t *testing.T) {
	g := NewGate()
	turn := overload.Turn{Work: overload.Span{Elapsed: time.Millisecond, CPU: time.Millisecond}}
	for range 1000 {
		g.resume()
		g.leave(turn)
	}
	slots := 0
	for g.enter(library, nil) == nil {
		slots++
	}
	if slots != 5 {
		t.Errorf("turns of 1 ms on one processor have %d slots, want 5", slots)
	}
}

func TestShortQueueIsServedInOrder(t *testing.T) {
	runAtGate(t, func(f *fixture) {
		f.connect("a", "10.0.0.2", library)
		f.connect("b", "10.0.0.3", library)
		f.wantOrder("a", "b")
	})
}

func TestOverloadedQueueServesTheNewestFirst(t *testing.T) {
	runAtGate(t, func(f *fixture) {
		old := f.connect("old", "10.0.0.2", library)
		time.Sleep(time.Second)
		f.connect("a", "10.0.0.3", library)
		newest := f.connect("b", "10.0.0.4", library)
		f.wantOrder("b", "a", "old")
		if !slices.Equal(old.staleness, []bool{true, false}) || newest.staleness != nil {
			t.Errorf("staleness of the oldest: %v; of the newest: %v", old.staleness, newest.staleness)
		}
	})
}

func TestNobodyWaitsBehindAFleet(t *testing.T) {
	ownAddress := func(i int) string { return fmt.Sprintf("10.1.%d.%d", i/256, i%256) }
	oneAddress := func(int) string { return "10.0.0.9" }
	for name, tt := range map[string]struct {
		fleetIP func(int) string
		ip      string
		hello   *tls.ClientHelloInfo
		ahead   int
	}{
		"curl among many hosts":       {ownAddress, "10.0.0.2", curl, 1},
		"curl behind the same proxy":  {oneAddress, "10.0.0.9", curl, 2},
		"a local health check":        {ownAddress, "127.0.0.1", library, 1},
		"a host beside a broken host": {oneAddress, "10.0.0.2", library, 2 * crowdSize},
	} {
		runAtGate(t, func(f *fixture) {
			const hosts = 200
			for i := range hosts {
				if i == hosts/2 {
					f.connect("other", tt.ip, tt.hello)
				}
				f.connect("fleet", tt.fleetIP(i), library)
			}
			order := f.drain()
			if ahead := slices.Index(order, "other"); ahead > tt.ahead || len(order) != hosts+1 {
				t.Errorf("%s: %d of %d went first, want at most %d", name, ahead, len(order), tt.ahead)
			}
		})
	}
}

func TestClientThatLeavesGetsNoSlot(t *testing.T) {
	for want, leave := range map[error]func(*connection) error{
		io.EOF:                 func(c *connection) error { return c.client.Close() },
		io.ErrClosedPipe:       func(c *connection) error { return c.Close() },
		os.ErrDeadlineExceeded: func(c *connection) error { return c.SetReadDeadline(time.Now()) },
		errEarlyData: func(c *connection) error {
			_, err := c.client.Write([]byte{21}) // an alert
			return err
		},
	} {
		runAtGate(t, func(f *fixture) {
			c := f.connect("leaves", "10.0.0.2", library)
			f.connect("stays", "10.0.0.3", library)
			if err := leave(c); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if !errors.Is(c.err, want) {
				t.Errorf("got %v, want %v", c.err, want)
			}
			f.wantOrder("stays")
		})
	}
}

func TestSlotOfAClientThatLeavesIsPassedOn(t *testing.T) {
	runAtGate(t, func(f *fixture) {
		w := f.gate.enter(library, nil)
		f.connect("next", "10.0.0.3", library)
		f.first.admission.End()
		f.gate.abandon(w)
		f.wantOrder("next")
	})
}

// The client's next flight may have a certificate to verify.
func TestLaterFlightsNeedASlotAndGoFirst(t *testing.T) {
	runAtGate(t, func(f *fixture) {
		c := f.connect("begun", "10.0.0.2", library)
		f.first.admission.Pause()
		<-f.admitted
		flight := make([]byte, len("certificate"))
		go func() {
			for read := 0; read < len(flight); {
				n, err := c.admission.Read(c, flight[read:])
				if err != nil {
					t.Error(err)
					return
				}
				read += n
			}
			f.admitted <- c
		}()
		f.connect("computes", "10.0.0.3", library) // while the other one waits for its client
		f.first = <-f.admitted
		f.connect("new", "10.0.0.4", library)
		if _, err := io.WriteString(c.client, "certificate"); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if len(f.admitted) > 0 {
			t.Fatal("two handshakes compute at a time")
		}
		f.wantOrder("begun", "new")
		if string(flight) != "certificate" {
			t.Errorf("read %q", flight)
		}
	})
}

func TestEstablishedConnectionNeedsNoSlot(t *testing.T) {
	runAtGate(t, func(f *fixture) {
		established := f.first
		established.admission.End()
		f.connect("computes", "10.0.0.2", library)
		f.first = <-f.admitted
		go io.WriteString(established.client, "x")
		if n, err := established.admission.Read(established, make([]byte, 1)); n != 1 || err != nil {
			t.Errorf("read %d bytes: %v", n, err)
		}
		f.wantOrder()
	})
}
