package listener

import (
	"container/list"
	"errors"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"lockd/cmd/lockd/listener/handshake"
	"lockd/consensus/transport"
	"lockd/httpapi/guard"
)

// MaxWaits returns how many connections may have a waiting request. The others are for renewals, releases and other
// short requests: a sixteenth, and up to a quarter if that would be fewer than 256.
func MaxWaits(maxConns int) int {
	return maxConns - max(maxConns/16, min(maxConns/4, 256))
}

// acceptPatience returns the patience of a listener for clients. It is shorter for a small listener, so that silent
// connections cannot slow it to fewer than 1,000 new ones a second.
func acceptPatience(maxConns int) time.Duration {
	return min(time.Duration(maxConns-MaxWaits(maxConns))*time.Millisecond, time.Second)
}

const (
	// roomPollInterval is how often a full listener looks for room.
	roomPollInterval = time.Millisecond
	// maxRoomWait is how long a new connection waits for a request to complete. It outlasts an election.
	maxRoomWait = 5 * time.Second
	// evictionLogInterval is long, because a fleet that overfills a node does so until somebody reconfigures it.
	evictionLogInterval = time.Minute
)

// Listener limits the number of open connections, because each needs memory, and the store ends the
// process if it cannot open a file. At the limit, a new connection replaces the one that
// has been idle for the longest time. If none becomes idle, the new connection is refused.
//
// Serve serves clients. For other nodes, package transport uses it as a net.Listener.
type Listener struct {
	net.Listener
	maxConns       int
	patience       time.Duration  // see mustWaitForRoom; 0: new connections never wait
	refusals       zerolog.Logger // has one line in each interval
	slowHandshakes zerolog.Logger // likewise
	evictions      zerolog.Logger // likewise
	servesClients  bool           // set by Serve
	isClosed       atomic.Bool
	acceptsLeft    int // see yieldIfDue; belongs to the goroutine that accepts

	mu        sync.Mutex
	openConns int
	idleConns list.List // *limitedConn values, the longest idle first
}

// limitedConn counts as idle unless http.Server is answering a request on it, or it belongs
// to another node.
//
// It also counts as idle while the request waits for the client: for the rest of its body, or for room to write the
// response. Otherwise a few hundred broken clients would occupy the connections that are kept for renewals.
type limitedConn struct {
	net.Conn
	listener    *Listener
	closed      bool
	sparedUntil time.Time     // zero between two requests
	idleElement *list.Element // in listener.idleConns; nil while a request is answered

	hasRequest      atomic.Bool // http.Server has read a header, and not yet completed the response
	hasReadDeadline atomic.Bool
	awaitsBody      atomic.Bool

	admission handshake.Admission
}

var (
	_ transport.ConnectionKeeper = (*Listener)(nil)
	_ guard.ResettableConn       = (*limitedConn)(nil)
	_ guard.ProbedConn           = (*limitedConn)(nil)
)

// Listen listens on a TCP address, and keeps at most maxConns connections open.
func Listen(addr string, maxConns int, logger zerolog.Logger) (*Listener, error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	sampled := func(interval time.Duration) zerolog.Logger {
		return logger.Sample(&zerolog.BurstSampler{Burst: 1, Period: interval})
	}
	return &Listener{
		Listener: l, maxConns: maxConns,
		refusals: sampled(10 * time.Second), slowHandshakes: sampled(10 * time.Second),
		evictions: sampled(evictionLogInterval),
	}, nil
}

// MaxConns returns the limit of open connections.
func (l *Listener) MaxConns() int { return l.maxConns }

// OpenConns returns the number of open connections, including idle ones.
func (l *Listener) OpenConns() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.openConns
}

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	for {
		if l.patience > 0 { // other nodes never wait
			l.yieldIfDue()
		}
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if c := l.admitConn(conn); c != nil {
			return c, nil
		}
		conn.Close()
	}
}

// Close implements net.Listener.
func (l *Listener) Close() error {
	l.isClosed.Store(true)
	return l.Listener.Close()
}

// Usage returns the part of the limit that busy connections take. Idle ones do not count, because new ones replace
// them.
func (l *Listener) Usage() float64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return float64(l.openConns-l.idleConns.Len()) / float64(max(l.maxConns, 1))
}

// mustWaitForRoom reports whether a full listener should leave new connections in the kernel's backlog for a moment.
// Accepting is much faster than serving. Without the wait, a burst of clients would close each other's connections
// before their requests are read, or be refused while short requests complete, and renewals would be among them.
// The caller holds l.mu.
func (l *Listener) mustWaitForRoom(arrivedAt time.Time) bool {
	if l.openConns < l.maxConns || l.patience == 0 || l.isClosed.Load() {
		return false
	}
	if longest := l.idleConns.Front(); longest != nil {
		return time.Now().Before(longest.Value.(*limitedConn).sparedUntil)
	}
	return time.Since(arrivedAt) < maxRoomWait
}

// admitConn returns nil if conn must be refused.
func (l *Listener) admitConn(conn net.Conn) net.Conn {
	l.mu.Lock()
	defer l.mu.Unlock()
	for arrivedAt := time.Now(); l.mustWaitForRoom(arrivedAt); {
		l.mu.Unlock()
		time.Sleep(roomPollInterval)
		l.mu.Lock()
	}
	if l.openConns >= l.maxConns {
		longest := l.idleConns.Front()
		if longest == nil {
			l.refusals.Warn().Stringer("address", l.Addr()).Int("limit", l.maxConns).
				Msg("connections are refused: raise the limit of open files (ulimit -n, LimitNOFILE=), " +
					"or of memory (--max-node-bytes)")
			return nil
		}
		l.evict(longest.Value.(*limitedConn))
	}
	c := &limitedConn{Conn: conn, listener: l, sparedUntil: time.Now().Add(l.patience)}
	c.idleElement = l.idleConns.PushBack(c)
	l.openConns++
	return c
}

// evict closes an idle connection to make room for a new one. Only the log shows that: Usage ignores idle connections,
// and their clients reconnect silently, perhaps for each renewal. The caller holds l.mu.
func (l *Listener) evict(c *limitedConn) {
	c.Conn.Close()
	l.noteClosed(c)
	if l.servesClients { // the idle connections at the port for peers are those of strangers
		l.evictions.Warn().Stringer("address", l.Addr()).Int("limit", l.maxConns).
			Msg("idle connections are closed to make room for new ones, so clients must reconnect: " +
				"spread the clients over the nodes by setting LOCKD_SHUFFLE_ADDRS=1 for them, or raise the limit " +
				"of open files (ulimit -n, LimitNOFILE=), or of memory (--max-node-bytes)")
	}
}

// noteClosed removes a connection from the counts. Later calls for it have no effect. The
// caller holds l.mu.
func (l *Listener) noteClosed(c *limitedConn) {
	if c.closed {
		return
	}
	c.closed = true
	l.openConns--
	l.setConnIdle(c, false)
}

func (l *Listener) setConnIdle(c *limitedConn, idle bool) {
	switch {
	case c.idleElement != nil && !idle:
		l.idleConns.Remove(c.idleElement)
		c.idleElement = nil
		c.sparedUntil = time.Time{}
	case c.idleElement == nil && idle && !c.closed:
		c.idleElement = l.idleConns.PushBack(c)
	}
}

// trackConnState is the http.Server.ConnState hook. Without it, the connection of a
// waiting acquire would seem idle, because it receives no bytes. A connection stays idle
// during its TLS handshake, so that clients which never finish one keep nobody out.
func (l *Listener) trackConnState(conn net.Conn, state http.ConnState) {
	c := limitedConnBelow(conn)
	c.admission.End() // no state changes during a handshake
	l.mu.Lock()
	defer l.mu.Unlock()
	c.hasRequest.Store(state == http.StateActive)
	c.awaitsBody.Store(false)
	l.setConnIdle(c, state == http.StateNew || state == http.StateIdle)
}

// setAwaitsClient makes the connection of a request idle, or busy again. The client gets the listener's patience.
func (c *limitedConn) setAwaitsClient(awaits bool) {
	l := c.listener
	l.mu.Lock()
	defer l.mu.Unlock()
	if awaits {
		c.sparedUntil = time.Now().Add(l.patience)
	}
	l.setConnIdle(c, awaits)
}

// Read implements net.Conn. During a request, http.Server reads the body with a deadline. At the end of the body it
// removes the deadline, and reads only to notice that the client leaves. The connection stays idle between two reads
// of the body, so that a client gains nothing by sending single bytes.
func (c *limitedConn) Read(b []byte) (int, error) {
	if c.hasRequest.Load() && c.hasReadDeadline.Load() && !c.awaitsBody.Swap(true) {
		c.setAwaitsClient(true)
	}
	return c.admission.Read(c.Conn, b)
}

// SetReadDeadline implements net.Conn. See Read.
func (c *limitedConn) SetReadDeadline(deadline time.Time) error {
	c.hasReadDeadline.Store(!deadline.IsZero())
	if deadline.IsZero() && c.awaitsBody.Swap(false) {
		c.setAwaitsClient(false)
	}
	return c.Conn.SetReadDeadline(deadline)
}

// Write implements net.Conn.
func (c *limitedConn) Write(b []byte) (int, error) {
	c.admission.Pause()
	if c.hasRequest.Load() && !c.awaitsBody.Load() {
		c.setAwaitsClient(true)
		defer c.setAwaitsClient(false)
	}
	return c.Conn.Write(b)
}

// KeepConnection implements transport.ConnectionKeeper. A connection that is kept does not
// count as idle.
func (l *Listener) KeepConnection(remote net.Addr) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for e := l.idleConns.Front(); e != nil; e = e.Next() {
		if c := e.Value.(*limitedConn); c.RemoteAddr().String() == remote.String() {
			l.setConnIdle(c, false)
			return
		}
	}
}

// SyscallConn implements syscall.Conn, so that package httpapi can ask the kernel about the
// connection.
func (c *limitedConn) SyscallConn() (syscall.RawConn, error) {
	conn, ok := c.Conn.(syscall.Conn)
	if !ok {
		return nil, errors.ErrUnsupported
	}
	return conn.SyscallConn()
}

// SetLinger is that of net.TCPConn, so that package httpapi can reset the connection.
func (c *limitedConn) SetLinger(seconds int) error {
	conn, ok := c.Conn.(*net.TCPConn)
	if !ok {
		return errors.ErrUnsupported
	}
	return conn.SetLinger(seconds)
}

// SetKeepAliveConfig implements guard.ProbedConn.
func (c *limitedConn) SetKeepAliveConfig(config net.KeepAliveConfig) error {
	conn, ok := c.Conn.(*net.TCPConn)
	if !ok {
		return errors.ErrUnsupported
	}
	return conn.SetKeepAliveConfig(config)
}

// Close implements net.Conn.
func (c *limitedConn) Close() error {
	err := c.Conn.Close()
	c.listener.mu.Lock()
	defer c.listener.mu.Unlock()
	c.listener.noteClosed(c)
	return err
}

// RefuseConns closes each new connection until resume is called. Nobody else may accept meanwhile.
func (l *Listener) RefuseConns() (resume func() error) {
	socket, done := l.Listener.(*net.TCPListener), make(chan struct{})
	go func() {
		defer close(done)
		for {
			conn, err := socket.Accept()
			if err != nil {
				return // the deadline has passed; any other error recurs for the next caller of Accept
			}
			conn.Close()
		}
	}()
	return func() error {
		if err := socket.SetDeadline(time.Now()); err != nil {
			return err
		}
		<-done
		return socket.SetDeadline(time.Time{})
	}
}
