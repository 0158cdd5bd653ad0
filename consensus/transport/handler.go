package transport

import (
	"errors"
	"io"
	"time"

	"go.etcd.io/etcd/raft/v3/raftpb"
)

// GroupMessage is a raft message of one group.
type GroupMessage struct {
	Group   uint64
	Message raftpb.Message
}

// SnapshotHeader is sent before the content of a snapshot.
type SnapshotHeader struct {
	Group     uint64
	Message   raftpb.Message // the MsgSnap of this snapshot
	SizeBytes uint64
	Checksum  uint64 // xxhash64 of the content
}

// Handler processes the received data. Its methods are called from many goroutines. Only
// ReceiveSnapshot may block.
type Handler interface {
	// AcceptPeer returns an error if the process must not connect to this node, for
	// example because it belongs to another cluster. It is called for each stream, also
	// for those that this node opens. The refused process receives the text of the error,
	// except after ErrNotKnownYet.
	AcceptPeer(h Hello) error
	// PeerName returns the name of a node, empty if it is not known. With certificates, no
	// other node can answer in its place.
	PeerName(node uint64) string
	// LastHeardCommit returns the last known commit of another node's store, and the boot
	// id of the process that made it. The Hello to that node contains both.
	LastHeardCommit(of uint64) (commit, boot uint64)
	// LastSyncedCommit returns the number of the last durable commit of this node's
	// store. Peers receive it with raft messages and with the answers to their pings. So
	// a leader that counts an acknowledgment usually knows the commit with its entries.
	LastSyncedCommit() uint64
	// PeerSynced reports the LastSyncedCommit of another process.
	PeerSynced(by Hello, commit uint64)
	// PingAnswered reports that a process has answered a ping, which was sent the given
	// time ago.
	PingAnswered(by Hello, ago time.Duration)
	// ReceiveMessages processes a batch in the order in which it was sent. It may keep
	// the messages, but not the slice.
	ReceiveMessages(from uint64, msgs []GroupMessage)
	// ReceiveRequest processes a forwarded request. Requests of one link arrive one after
	// another, in the order in which they were sent. The handler may keep payload, but
	// payload shares memory with the other requests of its batch, so long-lived parts
	// should be copied. The handler calls reply at most once, from any goroutine; reply
	// copies its argument. cancel, if not nil, is called when the caller gives up, or,
	// with linkLost, when the link breaks before the reply. In that case the caller may
	// still need the answer, and send the request again.
	ReceiveRequest(from Hello, payload []byte, reply func(payload []byte)) (cancel func(linkLost bool))
	// ReceiveSnapshot reads r to the end, compares its size and checksum with h, and returns
	// when the snapshot is durable. The sender receives the error.
	ReceiveSnapshot(from uint64, h SnapshotHeader, r io.Reader) error
	// PeerConnected is called when a process opens its first request stream to this node,
	// and PeerDisconnected when it has closed the last one. Calls for one Boot are in
	// order.
	PeerConnected(h Hello)
	PeerDisconnected(h Hello)
	// PeerUnreachable reports that raft messages to a node were dropped. One call may
	// stand for many drops.
	PeerUnreachable(to uint64)
	// RefusedByPeer reports that a peer has refused this process, and the reason. It is
	// called after each attempt to connect; the attempts continue.
	RefusedByPeer(by uint64, reason string)
}

var (
	// ErrUnreachable means that the request was not sent, because there is no link to the
	// node.
	ErrUnreachable = errors.New("node unreachable")

	// ErrLinkLost means that the request was sent, but the link broke before the answer
	// arrived. The outcome is unknown.
	ErrLinkLost = errors.New("link lost before the answer arrived")

	// ErrOverloaded means that the request was not sent, because too many bytes or calls
	// wait for this node. The caller can retry after a moment.
	ErrOverloaded = errors.New("overloaded: too many messages wait for this node")

	// ErrNotKnownYet is returned, wrapped, by Handler.AcceptPeer for a process that may
	// be a member of which this node has not heard yet. The stream is closed without a
	// refusal, and the process tries again.
	ErrNotKnownYet = errors.New("not a known member yet")

	// ErrTooLarge means that the request was not sent, because it is longer than the
	// limit.
	ErrTooLarge = errors.New("request too large")
)
