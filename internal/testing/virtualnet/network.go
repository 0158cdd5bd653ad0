// Package virtualnet is a network in memory for tests that run in a bubble of testing/synctest, where sockets would
// keep virtual time from passing. Its routes have a latency and can be cut.
package virtualnet

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// The normal latency of a segment.
const (
	minLatency = 200 * time.Microsecond
	maxLatency = 500 * time.Microsecond
)

// Network carries connections between hosts. Segments arrive in order. On a cut
// route they wait until the route is whole again, as with TCP's retransmissions.
type Network struct {
	mu                sync.Mutex
	random            *rand.Rand
	routeConditions   map[networkRoute]RouteCondition
	hostsWithoutPower map[string]bool
	routesChanged     chan struct{} // closed and replaced at every change of a route or a host
	listeners         map[string]*virtualListener
	lifetime          context.Context // of all interfaces, listeners and connections
	endLifetime       context.CancelFunc
	runningStreams    sync.WaitGroup
}

// networkRoute is one direction between two hosts.
type networkRoute struct{ from, to string }

// RouteCondition describes a route. The zero value is a good route.
type RouteCondition struct {
	IsCut      bool
	ExtraDelay time.Duration
	Jitter     time.Duration // each segment is delayed by up to this much more
}

// New returns a network whose latencies are drawn from seed. Create and close it inside the bubble.
func New(seed uint64) *Network {
	n := &Network{
		random:            rand.New(rand.NewPCG(seed, 0)),
		routeConditions:   make(map[networkRoute]RouteCondition),
		hostsWithoutPower: make(map[string]bool),
		routesChanged:     make(chan struct{}),
		listeners:         make(map[string]*virtualListener),
	}
	n.lifetime, n.endLifetime = context.WithCancel(context.Background())
	return n
}

// SetCondition changes the condition of one direction.
func (n *Network) SetCondition(from, to string, c RouteCondition) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.routeConditions[networkRoute{from, to}] = c
	n.announceChange()
}

// HealRoutes makes all routes good again.
func (n *Network) HealRoutes() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.routeConditions)
	n.announceChange()
}

func (n *Network) announceChange() {
	close(n.routesChanged)
	n.routesChanged = make(chan struct{})
}

// arrivalTime returns the earliest arrival of a segment that is sent now.
func (n *Network) arrivalTime(r networkRoute) time.Time {
	n.mu.Lock()
	defer n.mu.Unlock()
	jitter := time.Duration(n.random.Int64N(int64(maxLatency - minLatency + n.routeConditions[r].Jitter)))
	return time.Now().Add(n.routeConditions[r].ExtraDelay + minLatency + jitter)
}

// awaitRoute waits until a route is not cut, and both of its hosts have power.
func (n *Network) awaitRoute(ctx context.Context, r networkRoute) error {
	for {
		n.mu.Lock()
		isCut, changed := n.routeConditions[r].IsCut || n.hostsWithoutPower[r.from] || n.hostsWithoutPower[r.to], n.routesChanged
		n.mu.Unlock()
		if !isCut {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Close breaks all connections and waits for the goroutines of the network.
func (n *Network) Close() {
	n.mu.Lock()
	clear(n.hostsWithoutPower)
	n.mu.Unlock()
	n.HealRoutes()
	n.endLifetime()
	n.runningStreams.Wait()
}

// Interface connects one process to the network.
type Interface struct {
	network      *Network
	host         string
	lifetime     context.Context // of its listeners and connections
	endLifetime  context.CancelFunc
	hasLostPower atomic.Bool
}

const errRefused = syscall.ECONNREFUSED

// AttachHost connects a new process, and gives its host power.
func (n *Network) AttachHost(host string) *Interface {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.hostsWithoutPower, host)
	n.announceChange()
	lifetime, end := context.WithCancel(n.lifetime)
	return &Interface{network: n, host: host, lifetime: lifetime, endLifetime: end}
}

// DetachHost disconnects the process for good. The connections of a killed process break
// at once. After a power loss, their far ends notice nothing until the host is attached
// again.
func (c *Interface) DetachHost(powerLoss bool) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	c.network.hostsWithoutPower[c.host] = powerLoss
	c.hasLostPower.Store(powerLoss)
	c.endLifetime()
}

// Listen opens an address, such as "n1:80". It may be one that another host had.
func (c *Interface) Listen(addr string) net.Listener {
	l := &virtualListener{networkInterface: c, addr: hostAddress(addr), acceptQueue: make(chan net.Conn)}
	l.lifetime, l.endLifetime = context.WithCancel(c.lifetime)
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	c.network.listeners[addr] = l
	return l
}

// Dial connects to an address. It waits while a route to or from that host is cut.
func (c *Interface) Dial(ctx context.Context, addr string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	n := c.network
	n.mu.Lock()
	if l := n.listeners[addr]; l != nil {
		host = l.networkInterface.host // routes lead to hosts, whichever address they have now
	}
	n.mu.Unlock()
	for _, r := range []networkRoute{{c.host, host}, {host, c.host}} {
		if err := n.awaitRoute(ctx, r); err != nil {
			return nil, err
		}
		select {
		case <-time.After(time.Until(n.arrivalTime(r))):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	n.mu.Lock()
	l := n.listeners[addr]
	n.mu.Unlock()
	if l == nil || l.lifetime.Err() != nil || c.lifetime.Err() != nil {
		return nil, fmt.Errorf("dial %s: %w", addr, errRefused)
	}
	nearRead, nearWrite := net.Pipe()
	farRead, farWrite := net.Pipe()
	near, far := c.newConn(host, nearRead, farWrite), l.networkInterface.newConn(c.host, farRead, nearWrite)
	select {
	case l.acceptQueue <- far:
		return near, nil
	case <-l.lifetime.Done():
		err = fmt.Errorf("dial %s: %w", addr, errRefused)
	case <-ctx.Done():
		err = ctx.Err()
	}
	near.Close()
	far.Close()
	return nil, err
}

// newConn creates one end of a connection with a host.
func (c *Interface) newConn(host string, ownPipe, farPipe net.Conn) *virtualConn {
	conn := &virtualConn{Conn: ownPipe, networkInterface: c, route: networkRoute{c.host, host}, farPipe: farPipe, segments: make(chan streamSegment, maxSegmentsInTransit)}
	conn.lifetime, conn.endLifetime = context.WithCancel(c.lifetime)
	context.AfterFunc(conn.lifetime, func() { ownPipe.Close() })
	c.network.runningStreams.Go(conn.deliverSegments)
	return conn
}

// maxSegmentsInTransit bounds the data that a connection has sent and that has not arrived.
// A Write beyond it waits, as with TCP.
const maxSegmentsInTransit = 4096

// virtualConn is one end of a connection. It reads from a pipe, which the other end fills.
type virtualConn struct {
	net.Conn
	networkInterface *Interface
	route            networkRoute // to the other end
	segments         chan streamSegment
	farPipe          net.Conn // from which the other end reads
	lifetime         context.Context
	endLifetime      context.CancelFunc
}

// streamSegment is the data of one Write.
type streamSegment struct {
	data      []byte
	arrivesAt time.Time
}

func (c *virtualConn) Write(b []byte) (int, error) {
	if c.lifetime.Err() != nil {
		return 0, net.ErrClosed
	}
	select {
	case c.segments <- streamSegment{slices.Clone(b), c.networkInterface.network.arrivalTime(c.route)}:
		return len(b), nil
	case <-c.lifetime.Done():
		return 0, net.ErrClosed
	}
}

func (c *virtualConn) LocalAddr() net.Addr              { return hostAddress(c.route.from) }
func (c *virtualConn) RemoteAddr() net.Addr             { return hostAddress(c.route.to) }
func (c *virtualConn) SetWriteDeadline(time.Time) error { return nil } // Close ends a Write that waits
func (c *virtualConn) SetDeadline(t time.Time) error    { return c.Conn.SetReadDeadline(t) }

func (c *virtualConn) Close() error {
	c.endLifetime()
	return c.Conn.Close()
}

// deliverSegments passes data to the other end until this end is closed and all of its data
// has arrived.
func (c *virtualConn) deliverSegments() {
	for {
		select {
		case s := <-c.segments:
			c.deliver(s)
		case <-c.lifetime.Done():
			if len(c.segments) == 0 {
				c.deliver(streamSegment{arrivesAt: c.networkInterface.network.arrivalTime(c.route)})
				c.farPipe.Close()
				return
			}
		}
	}
}

// deliver waits for the arrival of a segment. What a host has sent before it lost its power
// is lost too.
func (c *virtualConn) deliver(s streamSegment) {
	n := c.networkInterface.network
	time.Sleep(time.Until(s.arrivesAt))
	_ = n.awaitRoute(context.Background(), c.route)
	if !c.networkInterface.hasLostPower.Load() && len(s.data) > 0 {
		_, _ = c.farPipe.Write(s.data) // fails if the other end is closed
	}
}

// virtualListener accepts the connections to one address.
type virtualListener struct {
	networkInterface *Interface
	addr             hostAddress
	acceptQueue      chan net.Conn
	lifetime         context.Context
	endLifetime      context.CancelFunc
}

func (l *virtualListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.acceptQueue:
		return c, nil
	case <-l.lifetime.Done():
		return nil, net.ErrClosed
	}
}

func (l *virtualListener) Close() error {
	l.endLifetime()
	return nil
}

func (l *virtualListener) Addr() net.Addr { return l.addr }

type hostAddress string

func (hostAddress) Network() string  { return "virtual" }
func (a hostAddress) String() string { return string(a) }
