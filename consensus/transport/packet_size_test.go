package transport

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// narrowConn loses its first write that exceeds the MTU, and so all later ones.
type narrowConn struct {
	net.Conn
	mtu     *atomic.Int64
	isStuck atomic.Bool
}

func (c *narrowConn) Write(p []byte) (int, error) {
	if int64(len(p)) > c.mtu.Load() {
		c.isStuck.Store(true)
	}
	if c.isStuck.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func TestNoLinkOverAPathThatDropsFullPackets(t *testing.T) {
	useRealLimits(t)
	synctest.Test(t, func(t *testing.T) {
		var mtu atomic.Int64
		mtu.Store(1450)
		cfgs := configs(t, newPipes(), 2)
		dial := cfgs[0].Dialer
		cfgs[0].Dialer = func(ctx context.Context, addr string) (net.Conn, error) {
			conn, err := dial(ctx, addr)
			if err != nil {
				return nil, err
			}
			return &narrowConn{Conn: conn, mtu: &mtu}, nil
		}
		startNode(t, cfgs[1], &fakeHandler{})
		one := startNode(t, cfgs[0], &fakeHandler{})
		time.Sleep(5 * time.Second)
		if one.PeerStatuses()[0].Connected {
			t.Fatal("the link is up, although it can carry only small messages")
		}
		mtu.Store(1 << 20)
		waitLinks(t, one)
	})
}
