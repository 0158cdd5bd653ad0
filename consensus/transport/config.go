package transport

import (
	"context"
	"net"
	"time"

	"github.com/rs/zerolog"

	"lockd/internal/ticks"
)

// Limits of the queues for one peer. If a queue is full, Call returns an error, and
// SendMessages drops the message and reports that to Handler.PeerUnreachable.
const (
	// frameBytes is the size at which a frame is full. Only a single larger record
	// exceeds it.
	frameBytes = 1 << 20
	// maxRecordBytes limits one message, request or answer. The largest ones are appends
	// of one very large entry, and pages of a listing.
	maxRecordBytes = 16 << 20
	// MaxResponseBytes limits the payload of an answer. If an answer is longer, the caller
	// gets ErrLinkLost instead.
	MaxResponseBytes = maxRecordBytes - maxRecordHeaderBytes
	// maxFrameBytes limits a received gRPC message.
	maxFrameBytes = frameBytes + maxRecordBytes
	// maxMessageBytes limits the queued raft messages. Raft repeats dropped messages, and
	// a longer queue would only delay the heartbeats in it.
	maxMessageBytes = 2 * maxRecordBytes
	// maxRequestBytes limits the queued requests.
	maxRequestBytes = 2 * maxRecordBytes
	// maxReplyBytes limits the queued answers. A peer that exceeds this limit does not
	// read its answers, and is disconnected.
	maxReplyBytes = 4 * maxRecordBytes
	// maxPendingCalls limits the calls without an answer. Each waiting acquire is such a
	// call.
	maxPendingCalls = 1 << 18
	// maxStreamsPerConn limits the streams of a connection; nodes use two. maxHeaderBytes
	// limits the headers of a stream; nodes send less than 1 KiB.
	maxStreamsPerConn = 8
	maxHeaderBytes    = 16 << 10
	// chunkBytes is the size of the parts in which a snapshot is sent.
	chunkBytes = 256 << 10
)

// The flow-control windows are large enough for most frames. The window of a connection
// is larger than that of a stream, so that a stream that is not read does not block the
// others.
const (
	streamWindowBytes = 4 << 20
	connWindowBytes   = 16 << 20
	socketBufferBytes = 64 << 10
)

// Config configures a Transport.
type Config struct {
	// LocalHello describes this process to its peers.
	LocalHello Hello
	// Listener accepts connections of peers. It must already listen; Close closes it. It may
	// be a ConnectionKeeper. If it has a method CheckSource(remote net.Addr, isJoin bool) error,
	// an error of that method refuses a stream.
	Listener net.Listener
	// PeerAddresses contains the addresses of the other nodes by raft id. An entry for
	// this node is its last known address, where another node may be now.
	PeerAddresses map[uint64]string
	// ElectionTimeout is that of the raft groups. Timeouts grow with it; 0 gives the shortest ones.
	ElectionTimeout time.Duration
	// Ticks are the moments at which periodic work should run.
	Ticks ticks.Grid
	// OnPeerFound, if set, turns on the search for peers at other addresses than expected. It gets
	// the Hello of each process that a search finds, or that finds this one, and reports whether
	// that is a member. It may call SetPeerAddr.
	OnPeerFound func(Hello) bool
	// OnCallOfMember, if set, gets the Hello of each member of a cluster that calls this node by name while this node
	// has no cluster. It must not block.
	OnCallOfMember func(Hello)
	// OnLinkUp, if set, is called when messages can be sent to a peer again. It must not block.
	OnLinkUp func(node uint64)
	// Dialer connects to an address; nil means TCP.
	Dialer func(ctx context.Context, addr string) (net.Conn, error)
	// Certificates, if set, encrypt all connections, and prove the names of both nodes.
	Certificates *Certificates
	// ServeJoinRequest answers a process that wants to join the cluster
	// (SendJoinRequest). It must refuse names that from does not prove, and return when ctx
	// ends. The process receives the error. One of Postponef makes it retry later, as does
	// a wrapped ErrUnreachable. A wrapped ErrLinkLost means that the join may have happened,
	// and any other error is a refusal. ServeJoinRequest may be called concurrently, and
	// before Start has returned. Nil refuses all processes.
	ServeJoinRequest func(ctx context.Context, from PeerIdentity, payload []byte) ([]byte, error)
	// OnRefusal, if set, is called for each refused process, with its address. It must not
	// block.
	OnRefusal func(from string, reason error)
	Logger    zerolog.Logger
	// IsDiskStalled and HasLostData, if set, are called for each ping, and must not block. Peers see the results in
	// their PeerStatus.
	IsDiskStalled, HasLostData func() bool
}

// ConnectionKeeper is a listener that closes idle connections to make room for new ones.
type ConnectionKeeper interface {
	// KeepConnection is called for each stream of an accepted peer, with the remote address of
	// its connection. The connection must stay open, however many strangers connect.
	KeepConnection(remote net.Addr)
}
