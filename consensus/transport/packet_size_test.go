package transport

import (
	"context"
	"net"
	"slices"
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

// startBehindMTU starts the nodes. The connections from the first to some of the others have an MTU.
func startBehindMTU(t *testing.T, cfgs []Config, mtu *atomic.Int64, narrowPeers ...uint64) []*Transport {
	dial, addrs := cfgs[0].Dialer, cfgs[0].PeerAddresses
	cfgs[0].Dialer = func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := dial(ctx, addr)
		if err != nil || !slices.ContainsFunc(narrowPeers, func(id uint64) bool { return addrs[id] == addr }) {
			return conn, err
		}
		return &narrowConn{Conn: conn, mtu: mtu}, nil
	}
	nodes := make([]*Transport, len(cfgs))
	for i, cfg := range slices.Backward(cfgs) {
		nodes[i] = startNode(t, cfg, &fakeHandler{})
	}
	return nodes
}

func TestNoLinkOverAPathThatDropsFullPackets(t *testing.T) {
	useRealLimits(t)
	synctest.Test(t, func(t *testing.T) {
		var mtu atomic.Int64
		mtu.Store(1450)
		one := startBehindMTU(t, configs(t, newPipes(), 3), &mtu, 2)[0]
		time.Sleep(5 * time.Second)
		if one.PeerStatuses()[0].Connected {
			t.Fatal("the link is up, although it can carry only small messages")
		}
		mtu.Store(1 << 20)
		waitLinks(t, one)
	})
}

// If the whole network has a wrong MTU, such links still carry the heartbeats and renewals.
func TestPathsThatDropFullPacketsServeIfNoMajorityHasOthers(t *testing.T) {
	useRealLimits(t)
	synctest.Test(t, func(t *testing.T) {
		var mtu atomic.Int64
		mtu.Store(1450)
		one := startBehindMTU(t, configs(t, newPipes(), 3), &mtu, 2, 3)[0]
		time.Sleep(5 * time.Second)
		for _, p := range one.PeerStatuses() {
			if !p.Connected {
				t.Errorf("node %d has no link", p.Node)
			}
		}
	})
}

// An idle link outlives a change of the MTU. If each node relied on one, no two might be linked in both directions.
func TestIdleLinkKeepsNoPeerOutAfterTheMTUHasShrunk(t *testing.T) {
	useRealLimits(t)
	synctest.Test(t, func(t *testing.T) {
		var mtu atomic.Int64
		mtu.Store(1 << 20)
		one := startBehindMTU(t, configs(t, newPipes(), 3), &mtu, 2, 3)[0]
		waitLinks(t, one)
		mtu.Store(1450)
		if _, err := one.lookupPeer(2).startCall(make([]byte, 1500), func([]byte, error) {}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		for _, p := range one.PeerStatuses() {
			if !p.Connected {
				t.Errorf("node %d has no link", p.Node)
			}
		}
	})
}

// A majority of five nodes is not enough: a group may have its three votes on nodes 1, 2 and 3.
func TestPathThatDropsFullPacketsServesOnceAnotherPeerFails(t *testing.T) {
	useRealLimits(t)
	for name, fail := range map[string]func(node *Transport, isDiskStalled *atomic.Bool){
		"stopped":      func(node *Transport, _ *atomic.Bool) { node.Close() },
		"stalled disk": func(_ *Transport, isDiskStalled *atomic.Bool) { isDiskStalled.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var mtu atomic.Int64
				var isDiskStalled atomic.Bool
				mtu.Store(1450)
				cfgs := configs(t, newPipes(), 5)
				cfgs[2].IsDiskStalled = isDiskStalled.Load
				nodes := startBehindMTU(t, cfgs, &mtu, 2)
				time.Sleep(5 * time.Second)
				if nodes[0].lookupPeer(2).status().Connected {
					t.Fatal("node 2 has a link, although all others are healthy")
				}
				fail(nodes[2], &isDiskStalled)
				// Attempts start a second apart. One may begin just before the failure is known, and the next is
				// abandoned if the peer closes the stuck first attempt at that moment.
				time.Sleep(3 * time.Second)
				if !nodes[0].lookupPeer(2).status().Connected {
					t.Error("node 2 has no link, although node 3 has failed")
				}
			})
		})
	}
}

func TestPathThatDropsFullPacketsServesIfItLeadsToTheOnlyPeer(t *testing.T) {
	useRealLimits(t)
	synctest.Test(t, func(t *testing.T) {
		var mtu atomic.Int64
		mtu.Store(1450)
		waitLinks(t, startBehindMTU(t, configs(t, newPipes(), 2), &mtu, 2)[0])
	})
}

func TestPathThatDropsFullPacketsServesIfGroupsHaveOneVoter(t *testing.T) {
	useRealLimits(t)
	synctest.Test(t, func(t *testing.T) {
		var mtu atomic.Int64
		mtu.Store(1450)
		cfgs := configs(t, newPipes(), 3)
		cfgs[0].NeedsAllPeers = func() bool { return true }
		waitLinks(t, startBehindMTU(t, cfgs, &mtu, 2)[0])
	})
}

// Such a link breaks at each large message, and no renewal succeeds until it is back.
func TestNeededLinkOverSuchAPathReturnsAtOnce(t *testing.T) {
	useRealLimits(t)
	synctest.Test(t, func(t *testing.T) {
		var mtu atomic.Int64
		mtu.Store(1450)
		one := startBehindMTU(t, configs(t, newPipes(), 3), &mtu, 2, 3)[0]
		waitLinks(t, one)
		broken := make(chan struct{})
		if _, err := one.lookupPeer(2).startCall(make([]byte, 1500), func([]byte, error) { close(broken) }); err != nil {
			t.Fatal(err)
		}
		<-broken
		time.Sleep(2 * minReconnectPause)
		if !one.lookupPeer(2).status().Connected {
			t.Error("the link waits for a padded handshake")
		}
	})
}

func TestSilentPeerCostsNoOtherLinkAfterTheMTUHasShrunk(t *testing.T) {
	useRealLimits(t)
	synctest.Test(t, func(t *testing.T) {
		var mtu atomic.Int64
		mtu.Store(1 << 20)
		cfgs := configs(t, newPipes(), 3)
		defer cfgs[2].Listener.Close()
		dial := cfgs[0].Dialer
		cfgs[0].Dialer = func(ctx context.Context, addr string) (net.Conn, error) {
			if addr == cfgs[2].Listener.Addr().String() {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return dial(ctx, addr)
		}
		two := startBehindMTU(t, cfgs[:2], &mtu, 2)[0].lookupPeer(2)
		waitFor(t, "a link to node 2", func() bool { return two.status().Connected })
		link := two.activeLink.Load()
		mtu.Store(1450)
		time.Sleep(10 * time.Second)
		if two.activeLink.Load() != link {
			t.Error("the only link of the majority broke, although it had no large message to carry")
		}
	})
}
