package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

var errStalled = errors.New("transfer stalled")

// sendSnapshot sends a snapshot over its own connection, and waits until it is durable at
// the receiver.
//
// The link shows where the peer is, without DNS. The name comes second, because a proxy may keep its connections at an
// address at which it accepts no new ones.
func (p *peer) sendSnapshot(h SnapshotHeader, r io.Reader) error {
	limit := p.snapshotHandshakeLimit()
	if p.activeLink.Load() != nil {
		if addr := p.lastIPAddr.Load(); addr != nil {
			err := p.sendSnapshotTo(*addr, limit, h, r)
			if !errors.Is(err, ErrUnreachable) {
				return err
			}
			p.log.Debug().Err(err).Str("ip", *addr).Msg("cannot send a snapshot to the IP address of the link")
		}
	}
	return p.sendSnapshotTo(p.addr, limit, h, r)
}

// sendSnapshotTo returns ErrUnreachable if it has no stream within limit. It has then not read from r.
func (p *peer) sendSnapshotTo(addr string, limit time.Duration, h SnapshotHeader, r io.Reader) error {
	cc, err := p.newClientConn(addr)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(p.ctx)
	context.AfterFunc(ctx, cc.close)
	defer cc.close()
	defer cancel(nil)
	stallLimit := p.transport.timeouts.stall
	stall := time.AfterFunc(limit, func() { cancel(errStalled) })
	defer stall.Stop()
	stream, _, err := p.openStream(ctx, cc, methodSnapshots)
	if errors.Is(err, errStalled) {
		p.handshakeTime.Store(int64(limit)) // the next attempt gets twice as long
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnreachable, err)
	}
	stall.Reset(stallLimit)
	err = sendChunks(stream, h, r, func() { stall.Reset(stallLimit) })
	if cause := context.Cause(ctx); err != nil && cause != nil {
		return cause
	}
	return err
}

// sendChunks sends the header and the content, and returns the receiver's error. It calls
// progress after each sent chunk.
func sendChunks(stream grpc.ClientStream, h SnapshotHeader, r io.Reader, progress func()) error {
	head, err := appendSnapshotHeader(nil, h)
	if err != nil {
		return err
	}
	f := &outgoingFrame{frameBuffer: &head}
	for {
		err := stream.SendMsg(f)
		if err == io.EOF {
			break // the receiver has ended the stream, and RecvMsg returns the cause
		}
		if err != nil {
			return plainError(err)
		}
		progress()
		chunk := framePool.Get(chunkBytes)
		n, err := io.ReadFull(r, (*chunk)[:chunkBytes])
		if n == 0 && err == io.EOF {
			if err := stream.CloseSend(); err != nil {
				return plainError(err)
			}
			break
		}
		if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF {
			return err
		}
		*chunk = (*chunk)[:n]
		f.frameBuffer = chunk
	}
	err = stream.RecvMsg(&incomingFrame{})
	if err == io.EOF {
		return nil
	}
	if err == nil {
		return errBadFrame
	}
	return plainError(err)
}

// serveSnapshot passes a received snapshot to the handler.
func (t *Transport) serveSnapshot(stream grpc.ServerStream, from Hello) error {
	var in incomingFrame
	if err := stream.RecvMsg(&in); err != nil {
		return err
	}
	h, err := decodeSnapshotHeader(in.data)
	if err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	if err := t.handler.ReceiveSnapshot(from.Node, h, &snapshotReader{stream: stream}); err != nil {
		return status.Error(codes.Aborted, err.Error())
	}
	return nil
}

// snapshotReader returns the chunks of a snapshot as one stream.
type snapshotReader struct {
	stream        grpc.ServerStream
	incomingFrame incomingFrame
	unreadBytes   []byte // rest of the data in incomingFrame
}

func (r *snapshotReader) Read(b []byte) (int, error) {
	for len(r.unreadBytes) == 0 {
		if err := r.stream.RecvMsg(&r.incomingFrame); err == io.EOF {
			return 0, err
		} else if err != nil {
			return 0, plainError(err)
		}
		r.unreadBytes = r.incomingFrame.data
	}
	n := copy(b, r.unreadBytes)
	r.unreadBytes = r.unreadBytes[n:]
	return n, nil
}
