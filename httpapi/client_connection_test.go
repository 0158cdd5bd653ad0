package httpapi

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"testing"
	"time"

	"lockd/lease/leasepb"
)

// A client closes its connection, and its waiting request is granted before net/http has
// noticed. The client has left, so the grant must be taken back.
func TestGrantRightAfterTheClientHasClosed(t *testing.T) {
	t.Run("plain", func(t *testing.T) {
		loseGrants(t, func(svc Service) *node { return start(t, svc) }, func(addr string) (net.Conn, error) { return net.Dial("tcp", addr) })
	})
	// A TLS client sends an alert before it closes its connection.
	t.Run("TLS", func(t *testing.T) {
		loseGrants(t, func(svc Service) *node { return startTLS(t, svc, nil) }, func(addr string) (net.Conn, error) {
			return tls.Dial("tcp", addr, &tls.Config{InsecureSkipVerify: true})
		})
	})
}

func loseGrants(t *testing.T, start func(Service) *node, dial func(addr string) (net.Conn, error)) {
	rounds := 200
	if testing.Short() {
		rounds = 20
	}
	clients, commands := make(chan net.Conn, 1), make(chan *leasepb.Command, 2)
	n := start(&fakeService{do: func(_ context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
		if cmd.GetAcquire() != nil {
			(<-clients).Close()
		}
		commands <- cmd
		return fakeResult(cmd), nil
	}})
	for range rounds {
		client, err := dial(n.http.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		clients <- client
		const body = `{"wait":"1m"}`
		if _, err := fmt.Fprintf(client, "POST %s HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s", acquirePath, len(body), body); err != nil {
			t.Fatal(err)
		}
		<-commands
		select {
		case cmd := <-commands:
			if cmd.GetEndLease() == nil {
				t.Fatalf("command %v, want the end of the lease", cmd)
			}
		case <-time.After(time.Minute):
			t.Fatal("the grant stays")
		}
	}
}
