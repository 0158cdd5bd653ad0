package transport

import "time"

// The least values of the fields of timeouts, which are those of the default election timeout. They are variables,
// so that tests in real time can raise them. Nothing else changes them.
var (
	maxSilentTicks    = 4
	handshakeTimeout  = time.Second
	unusedConnTimeout = 5 * time.Second
)

const (
	// stallTimeout and slowHandshakeTimeout are least values too.
	stallTimeout         = 30 * time.Second
	slowHandshakeTimeout = 30 * time.Second
	// grpcConnectTimeout is so long that the owner of a clientConn decides when to give up.
	grpcConnectTimeout = 10 * time.Minute

	// pingInterval does not depend on the election timeout, because the peer may have a shorter one.
	pingInterval = 250 * time.Millisecond
	// The pause between two attempts to connect grows from minReconnectPause to
	// maxReconnectPause. If the peer connects to this node, the next attempt starts at
	// once.
	minReconnectPause = 20 * time.Millisecond
	maxReconnectPause = 500 * time.Millisecond
)

// timeouts end slow and silent connections. Raft needs a round trip that is shorter than the election timeout, so
// they are derived from that.
type timeouts struct {
	// Every pingInterval, each side of a link checks whether the other one has sent any data. After silentTicks
	// checks in a row without data, the link is dead. Checks are counted instead of time, so that a process that
	// was paused does not blame its peers.
	silentTicks int
	// handshake is the server's limit for each step of a client that is not known yet: the exchange of
	// certificates, and the hello. For the client it is the usual time for all steps together.
	handshake time.Duration
	// slowHandshake is the client's limit for all steps, including name resolution.
	slowHandshake time.Duration
	// unusedConn ends a connection on which the client has no stream. Nodes open one immediately.
	unusedConn time.Duration
	// stall ends the transfer of a snapshot that makes no progress. The time in which the receiver syncs the
	// snapshot to disk counts too.
	stall time.Duration
}

func newTimeouts(election time.Duration) timeouts {
	return timeouts{
		silentTicks:   max(maxSilentTicks, int(2*election/pingInterval)),
		handshake:     max(handshakeTimeout, 2*election),
		slowHandshake: max(slowHandshakeTimeout, handshakeTimeout, 8*election),
		unusedConn:    max(unusedConnTimeout, 2*election),
		stall:         max(stallTimeout, 4*election),
	}
}
