package virtualnet

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// wire creates a network with one connection from a to b.
func wire(t *testing.T) (n *Network, a, b *Interface, near, far net.Conn) {
	t.Helper()
	n = New(1)
	t.Cleanup(n.Close)
	a, b = n.AttachHost("a"), n.AttachHost("b")
	l := b.Listen("b:1")
	var accepted sync.WaitGroup
	accepted.Go(func() {
		var err error
		if far, err = l.Accept(); err != nil {
			t.Error(err)
		}
	})
	near, err := a.Dial(t.Context(), "b:1")
	if err != nil {
		t.Fatal(err)
	}
	accepted.Wait()
	return n, a, b, near, far
}

func send(t *testing.T, c net.Conn, text string) {
	t.Helper()
	if _, err := c.Write([]byte(text)); err != nil {
		t.Fatal(err)
	}
}

// receive reads count bytes and returns them, and how long that took.
func receive(t *testing.T, c net.Conn, count int) (string, time.Duration) {
	t.Helper()
	began := time.Now()
	b := make([]byte, count)
	if _, err := io.ReadFull(c, b); err != nil {
		t.Fatal(err)
	}
	return string(b), time.Since(began)
}

func TestNetworkDeliversInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, _, _, near, far := wire(t)
		for _, text := range []string{"one ", "two ", "three"} {
			send(t, near, text)
		}
		if got, took := receive(t, far, 13); got != "one two three" || took < minLatency || took > maxLatency {
			t.Errorf("got %q after %v", got, took)
		}
		near.Close()
		if _, err := far.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("after the other end was closed: %v", err)
		}
	})
}

func TestNetworkDelaysDataOverACutRoute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _, _, near, far := wire(t)
		n.SetCondition("a", "b", RouteCondition{IsCut: true})
		send(t, near, "held")
		near.Close()
		send(t, far, "the other direction works")
		if err := far.SetReadDeadline(time.Now().Add(time.Hour)); err != nil {
			t.Fatal(err)
		}
		if _, err := far.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("over a cut route arrived %v", err)
		}
		if err := far.SetReadDeadline(time.Time{}); err != nil {
			t.Fatal(err)
		}
		n.HealRoutes()
		if got, took := receive(t, far, 4); got != "held" || took > 0 {
			t.Errorf("after it was healed: %q after %v", got, took)
		}
		if _, err := far.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("then %v", err)
		}
	})
}

func TestNetworkOverASlowRoute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _, _, near, far := wire(t)
		n.SetCondition("a", "b", RouteCondition{ExtraDelay: time.Second})
		send(t, near, "slow")
		n.SetCondition("a", "b", RouteCondition{})
		send(t, near, "fast")
		if got, took := receive(t, far, 8); got != "slowfast" || took < time.Second || took > 2*time.Second+maxLatency {
			t.Errorf("got %q after %v", got, took)
		}
	})
}

func TestNetworkAfterAKill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, b, near, far := wire(t)
		const sent = "sent before the kill"
		send(t, far, sent)
		b.DetachHost(false)
		if _, err := far.Write([]byte("sent after the kill")); err == nil {
			t.Error("a dead process can send")
		}
		if got, _ := receive(t, near, len(sent)); got != sent {
			t.Errorf("got %q", got)
		}
		if _, err := near.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("the other end sees %v", err)
		}
		if _, err := a.Dial(t.Context(), "b:1"); !errors.Is(err, errRefused) {
			t.Errorf("a new connection: %v", err)
		}
		if _, err := b.Dial(t.Context(), "a:1"); err == nil {
			t.Error("a dead process can dial")
		}
	})
}

// After a power loss the peer of a connection gets no sign, until the host is attached
// again and does not know the connection.
func TestNetworkAfterAPowerLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, a, b, near, far := wire(t)
		send(t, far, "on its way, and lost")
		b.DetachHost(true)
		began := time.Now()
		dialed := make(chan error, 1)
		go func() {
			_, err := a.Dial(t.Context(), "b:1")
			dialed <- err
		}()
		time.AfterFunc(time.Minute, func() { n.AttachHost("b") })
		send(t, near, "to a node without power")
		time.Sleep(time.Second)
		send(t, near, "to a node without power")
		if _, err := near.Read(make([]byte, 1)); err != io.EOF || time.Since(began).Truncate(time.Second) != time.Minute {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		if err := <-dialed; !errors.Is(err, errRefused) || time.Since(began).Truncate(time.Second) != time.Minute {
			t.Errorf("a new connection after %v: %v", time.Since(began), err)
		}
	})
}
