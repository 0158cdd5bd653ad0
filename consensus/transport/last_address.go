package transport

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"time"

	"google.golang.org/grpc"
	grpcpeer "google.golang.org/grpc/peer"
)

// A link breaks whenever the network drops packets for a second, and DNS may be failing just then. So a node remembers
// the IP address of each peer that has a DNS name. While there is no link, it dials both the name and that address.
// The two do not wait for each other, because either can hang: the name at a silent name server, and the address in a
// black hole after the peer has moved.
//
// The address may belong to any process by now. Only a connection counts there, never a failure or a refusal.

// nameHeadStart is how long only the name is dialed. It spares a healthy network the second connection.
const nameHeadStart = 250 * time.Millisecond

// fallback dials the last address of a peer until it has handed over a connection, or is stopped.
type fallback struct {
	connected chan *peerConnection
	stop      context.CancelFunc
}

func (p *peer) startFallback() *fallback {
	needed, stop := context.WithCancel(p.ctx)
	f := &fallback{connected: make(chan *peerConnection), stop: stop}
	p.transport.wg.Go(func() {
		c := p.connectToLastAddress(needed)
		if c == nil {
			return
		}
		p.notePeerAlive()
		select {
		case f.connected <- c:
			p.log.Info().Str("ip", c.ipAddr).Msg("reached the peer at its last IP address, and not by its name")
		case <-needed.Done():
			c.close()
		}
	})
	return f
}

// connectToLastAddress retries until it has a connection. It returns nil when needed ends.
func (p *peer) connectToLastAddress(needed context.Context) *peerConnection {
	for pause := nameHeadStart; ; pause = maxReconnectPause {
		select {
		case <-time.After(pause):
		case <-needed.Done():
			return nil
		}
		addr := p.lastIPAddr.Load()
		if addr == nil {
			continue
		}
		c, err := p.connectTo(needed, *addr, nil)
		if err == nil {
			return c
		}
		p.log.Debug().Err(err).Str("ip", *addr).Msg("cannot connect to the last IP address of a peer")
	}
}

// confirmIdentity returns an error unless the peer is at the other end of a connection. The streams of a link would
// find that out too, but they call the peer by name. That can stop a new cluster whose nodes have the same names and
// have inherited the address (R34).
func (p *peer) confirmIdentity(ctx context.Context, cc *clientConn) error {
	stream, err := cc.NewStream(ctx, &streamDesc, methodLocate)
	var other Hello
	own := p.transport.currentHello()
	if err == nil {
		other, err = p.transport.greet(stream, own)
	}
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	if err != nil {
		return plainError(err)
	}
	if own.ClusterID == "" || other.ClusterID != own.ClusterID || other.Node != p.node {
		return fmt.Errorf("%w: node %q (raft id %d)", errOtherNode, other.Name, other.Node)
	}
	return nil
}

// noteCaller gives a peer that this node has never reached the IP address from which it calls. That lets a node
// return that restarts while DNS fails: it has forgotten the addresses of its peers, but they know its own.
func (t *Transport) noteCaller(node uint64, stream grpc.ServerStream) {
	p := t.lookupPeer(node)
	if p == nil {
		return
	}
	port, isName := portOfName(p.addr)
	if source, isTCP := addressOf(stream).(*net.TCPAddr); isName && isTCP {
		ip := source.AddrPort().Addr().Unmap()
		p.lastIPAddr.CompareAndSwap(nil, new(net.JoinHostPort(ip.String(), port)))
	}
}

// resolvedAddr returns the IP address and port at which a stream has reached the peer, or "" if the peer has no name.
func (p *peer) resolvedAddr(stream grpc.ClientStream) string {
	server, ok := grpcpeer.FromContext(stream.Context())
	if _, isName := portOfName(p.addr); !isName || !ok {
		return ""
	}
	if remote, isTCP := server.Addr.(*net.TCPAddr); isTCP {
		return remote.String()
	}
	return ""
}

// portOfName returns the port of an address, and whether its host is a name.
func portOfName(addr string) (port string, isName bool) {
	host, port, err := net.SplitHostPort(addr)
	_, notIP := netip.ParseAddr(host)
	return port, err == nil && notIP != nil
}
