package transport

import (
	"errors"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	grpcpeer "google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

// These are the streams of the service. The client sends a Hello first. The server
// answers with its own Hello, or refuses with codes.FailedPrecondition. The service name
// contains the version of the format.
const (
	serviceName     = "lockd.transport.v1.Peer"
	methodMessages  = "/" + serviceName + "/Messages"
	methodRequests  = "/" + serviceName + "/Requests"
	methodSnapshots = "/" + serviceName + "/Snapshot"

	// methodJoin exchanges no hellos, because the client has no raft id yet. Each side
	// sends one frame.
	methodJoin = "/" + serviceName + "/Join"
	// methodLocate exchanges hellos and nothing else (searchPeers, Identify). Releases before v0.3.0 lack it.
	methodLocate = "/" + serviceName + "/Locate"
)

var streamDesc = grpc.StreamDesc{ClientStreams: true, ServerStreams: true}

func newGRPCServer(t *Transport) *grpc.Server {
	maxSilence := time.Duration(t.timeouts.silentTicks) * pingInterval
	s := grpc.NewServer(
		grpc.ForceServerCodecV2(rawCodec{}),
		grpc.MaxRecvMsgSize(maxFrameBytes),
		grpc.MaxSendMsgSize(maxFrameBytes),
		grpc.StaticStreamWindowSize(streamWindowBytes),
		grpc.StaticConnWindowSize(connWindowBytes),
		grpc.ReadBufferSize(socketBufferBytes),
		grpc.WriteBufferSize(socketBufferBytes),
		grpc.Creds(&inboundCredentials{
			TransportCredentials: credentials.NewTLS(t.cfg.Certificates.serverConfig()),
			certificates:         t.cfg.Certificates, refusals: t.refusals, identifyCall: t.callBehindFailedHandshake,
		}),
		grpc.ConnectionTimeout(t.timeouts.handshake),
		grpc.MaxConcurrentStreams(maxStreamsPerConn),
		grpc.MaxHeaderListSize(maxHeaderBytes),
		// Pings detect a dead link only on request streams. These keepalives also end
		// other streams of a dead peer, such as an incomplete snapshot.
		grpc.KeepaliveParams(keepalive.ServerParameters{
			Time: maxSilence, Timeout: maxSilence, MaxConnectionIdle: t.timeouts.unusedConn,
		}),
		grpc.WaitForHandlers(true))
	stream := func(name string, serve func(grpc.ServerStream, Hello) error) grpc.StreamDesc {
		d := streamDesc
		d.StreamName = name
		d.Handler = func(_ any, stream grpc.ServerStream) error {
			to := addresseeOf(stream)
			if err := t.checkAddressee(stream, to); err != nil {
				return err
			}
			if err := t.checkSource(stream, false); err != nil {
				return err
			}
			h, err := t.receiveClientHello(stream)
			if err != nil {
				return err
			}
			if err := t.checkAddressee(stream, addressee{cluster: h.ClusterID}); err != nil {
				return err
			}
			t.noteCall(h, to)
			// Before the cluster has an id, a client that expects another raft id here passes checkAddressee.
			h.MayBeMisdirected = to.node != t.currentHello().Node
			// RemovePeer closes the connections of a node. So the connection gets its node before
			// the check: if the node is removed at the same time, one of the two finds it.
			if c := connectionOf(stream); !c.node.CompareAndSwap(0, h.Node) && c.node.Load() != h.Node {
				return status.Error(codes.InvalidArgument, "two nodes on one connection")
			}
			if err := t.answerHello(stream, h); err != nil {
				return err
			}
			return serve(stream, h)
		}
		return d
	}
	join := streamDesc
	join.StreamName, join.Handler = "Join", t.serveJoin
	locate := streamDesc
	locate.StreamName, locate.Handler = "Locate", t.serveLocate
	s.RegisterService(&grpc.ServiceDesc{
		ServiceName: serviceName,
		HandlerType: (*any)(nil),
		Streams: []grpc.StreamDesc{
			stream("Messages", t.serveMessages),
			stream("Requests", t.serveRequests),
			stream("Snapshot", t.serveSnapshot),
			join,
			locate,
		},
	}, t)
	return s
}

// receiveClientHello returns the Hello of a client. If the client has a certificate, the
// Hello must name the node for which it stands.
func (t *Transport) receiveClientHello(stream grpc.ServerStream) (Hello, error) {
	frame, err := t.receiveFirstFrame(stream)
	if err != nil {
		return Hello{}, err
	}
	h, err := parseHello(frame)
	if err != nil {
		return Hello{}, t.refuse(stream, codes.InvalidArgument, err)
	}
	if err := t.identityOfPeer(stream.Context()).CheckNode(h.Name, h.Node); err != nil {
		return Hello{}, t.refuse(stream, codes.Unauthenticated, err)
	}
	return h, nil
}

// receiveFirstFrame returns the first frame of a stream. The time for it is limited,
// because the client may be unknown and never send one.
func (t *Transport) receiveFirstFrame(stream grpc.ServerStream) ([]byte, error) {
	var in incomingFrame
	received := make(chan error, 1)
	t.wg.Go(func() { received <- stream.RecvMsg(&in) }) // ends when the handler of the stream returns
	select {
	case err := <-received:
		return in.data, err
	case <-time.After(t.timeouts.handshake):
		return nil, t.refuse(stream, codes.Aborted, errNoFirstFrame)
	}
}

var errNoFirstFrame = errors.New("the client has opened a stream and sent nothing")

// answerHello checks the Hello of a client, and answers with the Hello of this process.
func (t *Transport) answerHello(stream grpc.ServerStream, h Hello) error {
	switch err := t.handler.AcceptPeer(h); {
	case errors.Is(err, ErrNotKnownYet):
		return status.Error(codes.Aborted, err.Error())
	case err != nil:
		return t.refuse(stream, codes.FailedPrecondition, err)
	}
	t.noteCaller(h.Node, stream)
	if keeper, ok := t.cfg.Listener.(ConnectionKeeper); ok {
		keeper.KeepConnection(addressOf(stream))
	}
	return sendFrame(stream, appendHello(nil, t.helloForNode(h.Node)))
}

// maxReusedMessages is the number of messages in a frame for which a stream keeps memory.
const maxReusedMessages = 256

// serveMessages passes received raft messages to the handler until the stream ends.
func (t *Transport) serveMessages(stream grpc.ServerStream, from Hello) error {
	var in incomingFrame
	buffer := make([]GroupMessage, maxReusedMessages)
	for {
		if err := stream.RecvMsg(&in); err != nil {
			return nil
		}
		msgs, commit, err := decodeMessages(buffer[:0], in.data)
		if err != nil {
			return t.refuse(stream, codes.InvalidArgument, err)
		}
		if commit > 0 {
			t.handler.PeerSynced(from, commit)
		}
		t.handler.ReceiveMessages(from.Node, msgs)
		clear(buffer[:min(len(msgs), len(buffer))])
	}
}

// sendFrame sends a copy of data as one frame.
func sendFrame(stream interface{ SendMsg(any) error }, data []byte) error {
	buffer := framePool.Get(len(data))
	*buffer = append(*buffer, data...)
	return stream.SendMsg(&outgoingFrame{frameBuffer: buffer})
}

// parseHello decodes a Hello, and refuses one without the ids of its sender.
func parseHello(frame []byte) (Hello, error) {
	h, err := decodeHello(frame)
	if err == nil && (h.Node == 0 || h.Boot == 0) {
		err = errors.New("transport: hello without ids")
	}
	return h, err
}

// refuse records a refusal, and returns the error that ends the stream.
func (t *Transport) refuse(stream grpc.ServerStream, code codes.Code, reason error) error {
	t.refusals.recordRefusal(addressOf(stream), reason)
	return status.Error(code, reason.Error())
}

// addressOf returns the address from which a client has opened a stream.
func addressOf(stream grpc.ServerStream) net.Addr {
	return connectionOf(stream).RemoteAddr()
}

func connectionOf(stream grpc.ServerStream) *inboundConnection {
	p, _ := grpcpeer.FromContext(stream.Context()) // gRPC sets the peer of every stream
	return p.AuthInfo.(inboundAuth).connection
}

// connectionCounter counts the request streams that each process has opened to this node.
// It reports the first and the last one to the handler.
type connectionCounter struct {
	handler Handler

	// mu is held during calls of the handler, so that the calls for one boot are in
	// order.
	mu            sync.Mutex
	streamsByBoot map[uint64]int
}

func (c *connectionCounter) streamOpened(h Hello) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.streamsByBoot[h.Boot]++
	if c.streamsByBoot[h.Boot] == 1 {
		c.handler.PeerConnected(h)
	}
}

func (c *connectionCounter) streamClosed(h Hello) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.streamsByBoot[h.Boot]--
	if c.streamsByBoot[h.Boot] == 0 {
		delete(c.streamsByBoot, h.Boot)
		c.handler.PeerDisconnected(h)
	}
}
