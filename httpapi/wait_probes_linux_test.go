package httpapi

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"lockd/lease/leasepb"
)

// keepAliveOptions are the options of a socket, in the kernel's units.
type keepAliveOptions struct{ enabled, idle, interval, count, userTimeout int }

func readKeepAliveOptions(t *testing.T, conn net.Conn) (o keepAliveOptions) {
	t.Helper()
	if encrypted, ok := conn.(*tls.Conn); ok {
		conn = encrypted.NetConn()
	}
	raw, err := conn.(syscall.Conn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	err = raw.Control(func(descriptor uintptr) {
		read := func(level, option int) int {
			value, err := unix.GetsockoptInt(int(descriptor), level, option)
			if err != nil {
				t.Error(err)
			}
			return value
		}
		o = keepAliveOptions{
			read(unix.SOL_SOCKET, unix.SO_KEEPALIVE), read(unix.IPPROTO_TCP, unix.TCP_KEEPIDLE),
			read(unix.IPPROTO_TCP, unix.TCP_KEEPINTVL), read(unix.IPPROTO_TCP, unix.TCP_KEEPCNT),
			read(unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT),
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func TestR47ConnectionIsProbedOnlyWhileItsRequestWaits(t *testing.T) {
	const multilock = `{"ttl":"5s","wait":"1m","locks":[{"namespace":"a","lock":"x"},{"namespace":"b","lock":"y"}]}`
	for name, tt := range map[string]struct {
		path, body string
		hasTLS     bool
	}{
		"plain":      {acquirePath, `{"ttl":"5s","wait":"1m"}`, false},
		"TLS":        {acquirePath, `{"ttl":"5s","wait":"1m"}`, true},
		"multi-lock": {"/v1/multilock/acquire", multilock, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			mayGrant, grant := context.WithCancel(t.Context())
			defer grant()
			n := prepare(t, &fakeService{do: func(_ context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
				<-mayGrant.Done()
				return fakeResult(cmd), nil
			}})
			accepted := make(chan net.Conn, 1)
			n.http.Config.ConnState = func(conn net.Conn, state http.ConnState) {
				if state == http.StateNew {
					accepted <- conn
				}
			}
			client := startAndDial(t, n, tt.hasTLS)
			conn := <-accepted
			usual := readKeepAliveOptions(t, conn)

			const request = "POST %s HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s"
			if _, err := fmt.Fprintf(client, request, tt.path, len(tt.body), tt.body); err != nil {
				t.Fatal(err)
			}
			want := keepAliveOptions{enabled: 1, idle: 1, interval: 1, count: 8, userTimeout: 8500}
			for began := time.Now(); readKeepAliveOptions(t, conn) != want; time.Sleep(10 * time.Millisecond) {
				if time.Since(began) > time.Minute {
					t.Fatalf("during the wait: %+v, want %+v", readKeepAliveOptions(t, conn), want)
				}
			}
			grant()
			readAnswer(t, client).wantStatus(http.StatusOK)
			if got := readKeepAliveOptions(t, conn); got != usual {
				t.Errorf("after the wait: %+v, want %+v", got, usual)
			}
		})
	}
}

func startAndDial(t *testing.T, n *node, hasTLS bool) net.Conn {
	if hasTLS {
		n.http.StartTLS()
	} else {
		n.http.Start()
	}
	conn, err := net.Dial("tcp", n.http.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if hasTLS {
		return tls.Client(conn, &tls.Config{InsecureSkipVerify: true})
	}
	return conn
}
