package transport

import (
	"bytes"
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"lockd/consensus/founding"
	"lockd/internal/platform"
	"lockd/internal/testing/testca"
)

// The addresses on a namedNetwork. Node 1 stays where it is, and node 2 may move.
const (
	ipOfOne    = "192.0.2.1:7080"
	oldIPOfTwo = "192.0.2.2:7080"
	newIPOfTwo = "192.0.2.3:7080"
)

// lookupFunc resolves the name of node 2.
type lookupFunc func(context.Context) (addr string, err error)

func resolvesTo(addr string, delay time.Duration) lookupFunc {
	return func(ctx context.Context) (string, error) {
		select {
		case <-time.After(delay):
			return addr, nil
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
}

var brokenLookups = map[string]lookupFunc{
	"fails":           func(context.Context) (string, error) { return "", &net.DNSError{Err: "server misbehaving"} },
	"hangs":           resolvesTo(oldIPOfTwo, time.Hour),
	"leads elsewhere": resolvesTo(newIPOfTwo, 0),
}

// namedNetwork is an in-memory network with IP addresses, on which node 1 knows node 2 by a name.
type namedNetwork struct {
	t     *testing.T
	pipes *pipes
	cfgs  []Config

	mu        sync.Mutex
	lookup    lookupFunc
	blackHole string
}

func newNamedNetwork(t *testing.T, issuer network) *namedNetwork {
	n := &namedNetwork{t: t, pipes: newPipes(), lookup: resolvesTo(oldIPOfTwo, 0)}
	n.cfgs = configs(t, securedPipes{n.pipes, issuer}, 2)
	for i := range n.cfgs {
		n.cfgs[i].Dialer, n.cfgs[i].PeerAddresses = n.dial, nil
		n.cfgs[i].OnPeerFound = func(h Hello) bool { return h.ClusterID == "c" }
	}
	n.cfgs[0].PeerAddresses = map[uint64]string{2: "two.test:7080"}
	return n
}

func (n *namedNetwork) set(lookup lookupFunc, blackHole string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lookup, n.blackHole = lookup, blackHole
}

func (n *namedNetwork) dial(ctx context.Context, addr string) (_ net.Conn, err error) {
	n.mu.Lock()
	lookup, blackHole := n.lookup, n.blackHole
	n.mu.Unlock()
	if strings.HasPrefix(addr, "two.test") {
		if addr, err = lookup(ctx); err != nil {
			return nil, err
		}
	}
	if addr == blackHole {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	conn, err := n.pipes.dial(ctx, addr)
	if err != nil {
		return nil, errors.Join(err, platform.ErrConnectionRefused)
	}
	return addressedConn{conn, addr}, nil
}

// start starts a node at an IP address.
func (n *namedNetwork) start(cfg Config, addr string, h Handler) *Transport {
	l := &pipeListener{addr: pipeAddr(addr), conns: make(chan net.Conn), done: make(chan struct{})}
	n.pipes.mu.Lock()
	n.pipes.listeners[addr] = l
	n.pipes.mu.Unlock()
	cfg.Listener = addressedListener{l}
	return startNode(n.t, cfg, h)
}

// startBoth returns when node 1 has its link to node 2.
func (n *namedNetwork) startBoth(first *fakeHandler) (one, two *Transport) {
	first.peerName = func(uint64) string { return "n2" }
	two = n.start(n.cfgs[1], oldIPOfTwo, &fakeHandler{})
	one = n.start(n.cfgs[0], ipOfOne, first)
	waitLinks(n.t, one)
	return one, two
}

type addressedConn struct {
	net.Conn
	remote string
}

func (c addressedConn) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(c.remote))
}

// addressedListener takes every connection to come from the machine of node 2.
type addressedListener struct{ net.Listener }

func (l addressedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return addressedConn{conn, "192.0.2.2:40000"}, err
}

func requireLinkAndSnapshot(t *testing.T, from *Transport) {
	t.Helper()
	if !from.PeerStatuses()[0].Connected {
		t.Fatal("there is no link")
	}
	if stopped := from.StoppedPeers(); len(stopped) > 0 {
		t.Errorf("%v count as stopped", stopped)
	}
	h, data := content(1 << 10)
	done := make(chan error, 1)
	from.SendSnapshot(2, h, bytes.NewReader(data), func(err error) { done <- err })
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestLinkReturnsWithoutDNS(t *testing.T) {
	useRealLimits(t)
	for name, lookup := range brokenLookups {
		t.Run(name, func(t *testing.T) {
			onEachVirtualNetwork(t, func(t *testing.T, issuer network) {
				n := newNamedNetwork(t, issuer)
				one, _ := n.startBoth(&fakeHandler{})
				for range 2 {
					n.set(lookup, oldIPOfTwo)
					n.pipes.cut()
					time.Sleep(3 * time.Second)
					n.set(lookup, "")
					time.Sleep(handshakeTimeout + maxReconnectPause)
					requireLinkAndSnapshot(t, one)
				}
			})
		})
	}
}

// A node that has just started knows no IP address, but its peer calls it.
func TestRestartedNodeCallsBackWithoutDNS(t *testing.T) {
	useRealLimits(t)
	for name, lookup := range brokenLookups {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNamedNetwork(t, encrypted{authority: testca.New(t)})
				n.set(lookup, "")
				one := n.start(n.cfgs[0], ipOfOne, &fakeHandler{})
				time.Sleep(2 * time.Second)
				n.cfgs[1].PeerAddresses = map[uint64]string{1: ipOfOne}
				n.start(n.cfgs[1], oldIPOfTwo, &fakeHandler{})
				time.Sleep(2 * maxReconnectPause)
				requireLinkAndSnapshot(t, one)
			})
		})
	}
}

// Whatever has the last address of a peer that has moved, it delays nothing, and neither side learns anything.
func TestMovedPeerIsFoundByItsName(t *testing.T) {
	useRealLimits(t)
	for name, tt := range map[string]struct {
		blackHole string
		become    func(*Hello)
	}{
		"nothing":                        {},
		"a black hole":                   {blackHole: oldIPOfTwo},
		"another member":                 {become: func(h *Hello) { h.Node, h.Name = 3, "n3" }},
		"a namesake in another cluster":  {become: func(h *Hello) { h.ClusterID = "d" }},
		"a namesake that has no cluster": {become: func(h *Hello) { h.ClusterID = "" }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNamedNetwork(t, loopback{})
				first := &fakeHandler{refused: func(_ uint64, reason string) { t.Error("refused:", reason) }}
				one, two := n.startBoth(first)
				n.set(brokenLookups["fails"], tt.blackHole)
				two.Close()
				if tt.become != nil {
					stranger := n.cfgs[1]
					tt.become(&stranger.LocalHello)
					stranger.OnRefusal = func(_ string, reason error) {
						if errors.As(reason, new(*founding.Call)) {
							t.Error("the stranger is called by name")
						}
					}
					n.start(stranger, oldIPOfTwo, &fakeHandler{checkPeer: func(Hello) error {
						t.Error("the stranger is asked for a link")
						return errors.New("stranger")
					}})
				}
				n.start(n.cfgs[1], newIPOfTwo, &fakeHandler{})
				time.Sleep(5 * time.Second)
				if one.PeerStatuses()[0].Connected || len(one.StoppedPeers()) > 0 {
					t.Errorf("the peer is %+v, and %v count as stopped", one.PeerStatuses(), one.StoppedPeers())
				}

				const slowLookup = 3 * time.Second
				n.set(resolvesTo(newIPOfTwo, slowLookup), tt.blackHole)
				time.Sleep(slowLookup + 2*maxReconnectPause)
				requireLinkAndSnapshot(t, one)

				n.set(brokenLookups["hangs"], tt.blackHole)
				n.pipes.cut()
				time.Sleep(maxReconnectPause)
				requireLinkAndSnapshot(t, one)
			})
		})
	}
}

// The link stays at an address that accepts no new connections, as at a proxy that is being replaced.
func TestSnapshotFollowsTheName(t *testing.T) {
	useRealLimits(t)
	synctest.Test(t, func(t *testing.T) {
		n := newNamedNetwork(t, loopback{})
		one, _ := n.startBoth(&fakeHandler{})
		n.pipes.mu.Lock()
		n.pipes.listeners[newIPOfTwo] = n.pipes.listeners[oldIPOfTwo]
		n.pipes.mu.Unlock()
		n.set(resolvesTo(newIPOfTwo, 0), oldIPOfTwo)
		requireLinkAndSnapshot(t, one)
	})
}
