package transport

import (
	"context"
	"errors"
	"strconv"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"lockd/consensus/founding"
)

// Any process can be at the address of a node: another member, a removed one, or a node of another cluster. A Hello
// that is meant for another node says nothing about the process that receives it, and that process's opinion says
// nothing about the sender. So a client names its addressee in the headers of each stream, and a server that is
// someone else responds with codes.NotFound. That is no refusal: the client retries, as if nobody were there.
const (
	headerToNode    = "lockd-to-node"
	headerToName    = "lockd-to-name-bin"
	headerToCluster = "lockd-to-cluster-bin"
)

var (
	errOtherNode    = errors.New("another node has this address now")
	errOtherCluster = errors.New("a node of another cluster has this address now")
)

// addressee is the node that a client wants to reach. The client may not know its name or its cluster.
type addressee struct {
	node          uint64
	name, cluster string
}

func (a addressee) appendTo(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx,
		headerToNode, strconv.FormatUint(a.node, 10), headerToName, a.name, headerToCluster, a.cluster)
}

// addresseeOf returns the zero value if the client has named none.
func addresseeOf(stream grpc.ServerStream) addressee {
	header := func(key string) string {
		return strings.Join(metadata.ValueFromIncomingContext(stream.Context(), key), "")
	}
	node, err := strconv.ParseUint(header(headerToNode), 10, 64)
	if err != nil {
		return addressee{}
	}
	return addressee{node: node, name: header(headerToName), cluster: header(headerToCluster)}
}

// check returns an error if the process that h describes is not the addressee.
func (a addressee) check(h Hello) error {
	switch {
	case a.cluster != "" && h.ClusterID != "" && a.cluster != h.ClusterID:
		return errOtherCluster
	case a.name != "" && a.name != h.Name:
		return errOtherNode
	case a.cluster == "" && a.name != "":
		// The first nodes of a cluster compute raft ids from their flags. If they disagree, they must be told.
		return nil
	case a.node != 0 && a.node != h.Node:
		return errOtherNode
	}
	return nil
}

// checkAddressee returns the error that ends a stream if it is meant for another node.
func (t *Transport) checkAddressee(stream grpc.ServerStream, to addressee) error {
	switch err := to.check(t.currentHello()); {
	case err == nil:
		return nil
	case errors.Is(err, errOtherCluster):
		return t.refuse(stream, codes.NotFound, t.identifyForeignCaller(stream, to))
	default:
		t.identifyCallerOfNamesake(stream, to)
		return status.Error(codes.NotFound, err.Error())
	}
}

// identifyCallerOfNamesake learns from a stream that is meant for a node with this name and another raft id. One of
// the two has lost its data or its place, and the caller may be the only member that this node ever hears from.
func (t *Transport) identifyCallerOfNamesake(stream grpc.ServerStream, to addressee) {
	if to.name != t.currentHello().Name || t.sourceError(addressOf(stream), false) != nil {
		return
	}
	caller, err := t.receiveClientHello(stream) // which logs its error
	if err != nil || caller.ClusterID != to.cluster {
		return
	}
	t.noteCall(caller, to)
	if t.cfg.OnPeerFound != nil {
		t.cfg.OnPeerFound(caller)
	}
}

// noteCall reports a caller that has passed the checks of a peer to OnCallOfMember, if that applies.
func (t *Transport) noteCall(caller Hello, to addressee) {
	own := t.currentHello()
	if own.ClusterID == "" && caller.ClusterID != "" && to.name == own.Name && t.cfg.OnCallOfMember != nil {
		t.cfg.OnCallOfMember(caller)
	}
}

// identifyForeignCaller returns the reason to refuse a stream that is meant for another cluster. If a member of that
// cluster calls this node by name, the reason is a *founding.Call. Such a call can stop the node (R34), so the caller
// must pass the same checks as a peer.
func (t *Transport) identifyForeignCaller(stream grpc.ServerStream, to addressee) error {
	own := t.currentHello()
	if to.name != own.Name || t.sourceError(addressOf(stream), false) != nil {
		return errOtherCluster
	}
	caller, err := t.receiveClientHello(stream) // which logs its error
	if err != nil || caller.ClusterID != to.cluster {
		return errOtherCluster
	}
	return &founding.Call{
		Name: own.Name, Cluster: own.ClusterID,
		CallerName: caller.Name, CallerCluster: caller.ClusterID, CallerAddr: caller.PeerListen,
	}
}
