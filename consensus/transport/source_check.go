package transport

import (
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
)

// SourceChecker is a listener that does not serve every source address. The transport refuses streams instead of
// closing connections, so that the other process can show the reason.
type SourceChecker interface {
	// CheckSource returns an error if a process at remote may not open a stream, which may be a request to join.
	CheckSource(remote net.Addr, isJoin bool) error
}

// checkSource returns the error that ends a stream if the listener does not serve its client.
func (t *Transport) checkSource(stream grpc.ServerStream, isJoin bool) error {
	if err := t.sourceError(addressOf(stream), isJoin); err != nil {
		return t.refuse(stream, codes.FailedPrecondition, err)
	}
	return nil
}

// sourceError returns why the listener does not serve a client, or nil.
func (t *Transport) sourceError(client net.Addr, isJoin bool) error {
	if checker, ok := t.cfg.Listener.(SourceChecker); ok {
		return checker.CheckSource(client, isJoin)
	}
	return nil
}
