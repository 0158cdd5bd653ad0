package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"lockd/consensus/founding"
)

const (
	// maxJoinBytes limits a join request, which comes from an unknown process, and its
	// answer.
	maxJoinBytes = 64 << 10
	// maxConcurrentJoins limits the join requests that are processed at the same time.
	maxConcurrentJoins = 16
)

// RefusedError means that the peer refuses this process. A retry fails until the cause is
// removed.
type RefusedError struct{ Reason string }

func (e *RefusedError) Error() string { return "refused by the peer: " + e.Reason }

// ErrJoinPostponed means that a node has responded to a request to join, and cannot admit the process yet. The process
// should retry later.
var ErrJoinPostponed = errors.New("the node cannot admit this process yet")

// Postponef returns the error with which Config.ServeJoinRequest makes the process retry later. It matches
// ErrJoinPostponed. Its text is only the reason, which is formatted as by fmt.Errorf.
func Postponef(format string, args ...any) error { return &postponedError{fmt.Errorf(format, args...)} }

type postponedError struct{ reason error }

func (e *postponedError) Error() string { return e.reason.Error() }

func (e *postponedError) Unwrap() error { return e.reason }

func (*postponedError) Is(target error) bool { return target == ErrJoinPostponed }

// SendJoinRequest asks the process at addr to add this process, which has no raft id yet,
// to its cluster (Config.ServeJoinRequest). It returns a *RefusedError after a refusal.
// After ErrJoinPostponed or ErrUnreachable, the caller can retry, or try another address.
// After a wrapped ErrLinkLost the outcome is unknown. A nil dialer means TCP, and without
// certificates the connection is not encrypted. ctx should have a deadline, because an
// address may be silent.
func SendJoinRequest(ctx context.Context, dialer func(ctx context.Context, addr string) (net.Conn, error), certificates *Certificates, addr string, payload []byte) ([]byte, error) {
	if len(payload) > maxJoinBytes {
		return nil, ErrTooLarge
	}
	cc, err := newClientConn(dialer, addr, clientCredentials(certificates, addressee{}))
	if err != nil {
		return nil, fmt.Errorf("join through %s: %w: %w", addr, ErrUnreachable, err)
	}
	defer cc.close()
	defer context.AfterFunc(ctx, cc.close)()
	answer, err := askToJoin(ctx, cc, payload)
	switch refused := (*RefusedError)(nil); {
	case err == nil:
		return answer, nil
	case errors.As(err, &refused):
		return nil, err
	case ctx.Err() != nil:
		return nil, fmt.Errorf("join through %s: %w: %w", addr, ctx.Err(), err)
	}
	return nil, fmt.Errorf("join through %s: %w", addr, err)
}

func askToJoin(ctx context.Context, cc *clientConn, payload []byte) ([]byte, error) {
	stream, err := cc.NewStream(ctx, &streamDesc, methodJoin)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnreachable, plainError(err))
	}
	// If the server has ended the stream, SendMsg returns io.EOF, and only RecvMsg
	// returns the cause.
	if err := sendFrame(stream, payload); err != nil && err != io.EOF {
		return nil, fmt.Errorf("%w: %w", ErrUnreachable, plainError(err))
	}
	var in incomingFrame
	switch err := stream.RecvMsg(&in); status.Code(err) {
	case codes.OK:
		return in.data, nil
	case codes.FailedPrecondition:
		return nil, &RefusedError{Reason: status.Convert(err).Message()}
	case codes.Unimplemented:
		return nil, &RefusedError{Reason: "the node's version cannot accept join requests: " + status.Convert(err).Message()}
	case codes.Aborted:
		return nil, Postponef("%s", status.Convert(err).Message())
	default:
		return nil, fmt.Errorf("%w: %w", ErrLinkLost, plainError(err))
	}
}

// receiveJoinRequest returns the payload if its source may send it. An inquiry changes nothing and precedes each first
// start of a member, so it may come from wherever a member may connect.
func (t *Transport) receiveJoinRequest(stream grpc.ServerStream) ([]byte, error) {
	joinRefusal := t.sourceError(addressOf(stream), true)
	if joinRefusal != nil && t.sourceError(addressOf(stream), false) != nil {
		return nil, t.refuse(stream, codes.FailedPrecondition, joinRefusal)
	}
	payload, err := t.receiveFirstFrame(stream)
	if err != nil {
		return nil, err
	}
	if joinRefusal != nil && !founding.IsInquiry(payload) {
		return nil, t.refuse(stream, codes.FailedPrecondition, joinRefusal)
	}
	return payload, nil
}

// serveJoin answers a join request.
func (t *Transport) serveJoin(_ any, stream grpc.ServerStream) error {
	payload, err := t.receiveJoinRequest(stream)
	if err != nil {
		return err
	}
	select {
	case t.joinSlots <- struct{}{}:
		defer func() { <-t.joinSlots }()
	default:
		return status.Error(codes.Aborted, "too many processes ask to join at once")
	}
	var answer []byte
	switch {
	case t.cfg.ServeJoinRequest == nil:
		err = fmt.Errorf("node %q does not accept join requests", t.currentHello().Name)
	case len(payload) > maxJoinBytes:
		err = ErrTooLarge
	default:
		from := t.identityOfPeer(stream.Context())
		from.Address = addressOf(stream).String()
		answer, err = t.cfg.ServeJoinRequest(stream.Context(), from, payload)
	}
	switch {
	case err == nil && len(answer) > maxJoinBytes:
		return status.Error(codes.Internal, "the answer is too large to send")
	case err == nil:
		return sendFrame(stream, answer)
	case errors.Is(err, ErrJoinPostponed), errors.Is(err, ErrUnreachable): // Config.ServeJoinRequest permits both
		return status.Error(codes.Aborted, err.Error())
	case errors.Is(err, ErrLinkLost) || stream.Context().Err() != nil:
		return status.Error(codes.Unknown, err.Error())
	}
	t.refusals.recordRefusal(addressOf(stream), fmt.Errorf("join: %w", err))
	return status.Error(codes.FailedPrecondition, err.Error())
}
