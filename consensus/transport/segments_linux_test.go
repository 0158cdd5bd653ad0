package transport

import (
	"context"
	"net"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// The accepted end of a connection sends no larger segments than the dialer has announced.
func TestConnectionsBetweenNodesHaveSmallSegments(t *testing.T) {
	for name, connect := range map[string]func(ctx context.Context, t *testing.T, addr string){
		"link": func(ctx context.Context, t *testing.T, addr string) {
			cfg := configs(t, loopback{}, 1)[0]
			cfg.Dialer, cfg.PeerAddresses = nil, map[uint64]string{2: addr}
			startNode(t, cfg, &fakeHandler{})
		},
		// The listener never responds, so these calls can only fail.
		"join":     func(ctx context.Context, _ *testing.T, addr string) { SendJoinRequest(ctx, nil, nil, addr, nil) },
		"identify": func(ctx context.Context, _ *testing.T, addr string) { Identify(ctx, Config{}, addr) },
		"probe":    func(ctx context.Context, _ *testing.T, addr string) { HasCertificate(ctx, nil, addr) },
	} {
		t.Run(name, func(t *testing.T) {
			l := loopback{}.listen(t, 0)
			defer l.Close()
			var caller sync.WaitGroup
			defer caller.Wait()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			caller.Go(func() { connect(ctx, t, l.Addr().String()) })
			conn, err := l.Accept()
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			if size := segmentBytes(t, conn.(*net.TCPConn)); size > 1220 {
				t.Errorf("segments have %d bytes, want at most 1,220", size)
			}
		})
	}
}

func segmentBytes(t *testing.T, conn *net.TCPConn) int {
	t.Helper()
	socket, err := conn.File()
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	size, err := unix.GetsockoptInt(int(socket.Fd()), unix.IPPROTO_TCP, unix.TCP_MAXSEG)
	if err != nil {
		t.Fatal(err)
	}
	return size
}
