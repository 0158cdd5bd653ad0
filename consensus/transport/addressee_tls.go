package transport

import (
	"net"
	"strings"

	"lockd/consensus/founding"
)

// The first node of a secured cluster that restarts without its data creates a new CA. Its former peers then end each
// handshake before they can name their addressee in a stream. So they name it in the handshake too, as an application
// protocol (ALPN) that no server selects. That tells their calls from a port scan, curl or a wrong invitation.
//
// Nothing proves such a claim. Its only effect is to stop a founder that is new and alone (R34), or to
// delay one that waits for a permission (R51).
const addresseeProtocolPrefix = "lockd-to/"

// offeredProtocols returns the application protocols of a handshake with a, or nil for gRPC's default.
func (a addressee) offeredProtocols() []string {
	if a.cluster == "" || a.name == "" {
		return nil
	}
	return []string{"h2", addresseeProtocolPrefix + a.cluster + "/" + a.name}
}

// addresseeAmong is the inverse of offeredProtocols. It returns the zero value if the client has named none.
func addresseeAmong(protocols []string) addressee {
	for _, protocol := range protocols {
		rest, hasPrefix := strings.CutPrefix(protocol, addresseeProtocolPrefix)
		cluster, name, hasName := strings.Cut(rest, "/")
		if hasPrefix && hasName {
			return addressee{name: name, cluster: cluster}
		}
	}
	return addressee{}
}

// callBehindFailedHandshake returns the call of another cluster's member that a failed handshake stands for, or nil.
// The call's Cluster is empty if this node has none yet.
// A node with the operator's certificates keeps them when it loses its data, so it can insist on proof.
func (t *Transport) callBehindFailedHandshake(from net.Addr, to addressee) *founding.Call {
	own := t.currentHello()
	isOfOtherCluster := to.cluster != "" && to.cluster != own.ClusterID
	if !isOfOtherCluster || to.name != own.Name || t.cfg.Certificates.ProveNames() {
		return nil
	}
	if t.sourceError(from, false) != nil {
		return nil
	}
	return &founding.Call{Name: own.Name, Cluster: own.ClusterID, CallerCluster: to.cluster, Source: from.String()}
}
