package listener

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"testing"

	"lockd/cmd/lockd/listener/handshake"
	"lockd/internal/testing/proc"
)

// The only slot is taken by a handshake that computes for as long as the test wants.
func TestWaitingHandshakeGivesWayToEstablishedConnections(t *testing.T) {
	c, computing, finish := newCertificateTest(t), make(chan struct{}), make(chan struct{})
	defer close(finish)
	config := admitHandshakes(func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if hello.ServerName == "slow" {
			computing <- struct{}{}
			<-finish
		}
		return c.currentConfig(hello)
	}, handshake.NewGate()).listenerConfig()
	s := startLimited(t, 3, func(l net.Listener) net.Listener { return tls.NewListener(l, config) })
	addr, holder := s.listener.Addr().String(), c.httpClient()
	renew := func() {
		resp, err := holder.Get("https://" + addr)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.Copy(io.Discard, resp.Body); errors.Join(err, resp.Body.Close()) != nil {
			t.Fatal("the response is incomplete")
		}
	}
	connect := func(name string) <-chan error {
		failure := make(chan error, 1)
		go func() {
			_, err := tls.Dial("tcp", addr, &tls.Config{ServerName: name}) // the certificate is never trusted
			failure <- err
		}()
		return failure
	}

	renew()
	s.waitForIdle(1)
	nextToClose := func() any {
		s.listener.mu.Lock()
		defer s.listener.mu.Unlock()
		return s.listener.idleConns.Front().Value
	}
	first := nextToClose()
	connect("slow")
	<-computing
	waiter := connect("waits")
	proc.Eventually(t, proc.Patience, "the holder is not the first to be closed", func() bool { return nextToClose() != first })
	connect("replaces")
	if err := <-waiter; !errors.Is(err, io.EOF) {
		t.Errorf("the waiter got %v, want the end of its connection", err)
	}
	renew() // a new connection would wait for ever
}
