// Package source decides by its source address what a connection may do at a restricted listener. That is a listener
// that other machines can reach without encryption, although the operator has not allowed it with --insecure.
package source

import (
	"fmt"
	"net/netip"
)

// RefusedError is returned for an address that a restricted listener does not serve.
type RefusedError struct{ rule, address string }

func (e *RefusedError) Error() string {
	return fmt.Sprintf("this listener has no encryption, so it %s, and not %s: connect through 127.0.0.1 on the "+
		"node's machine, or use https:// if the cluster is secured; otherwise %s", e.rule, e.address, Advice)
}

// Advice says how to lift the restrictions. A node of an existing open cluster does not start with --secure alone.
const Advice = "secure the cluster (a new one with --secure, an existing one with \"lockd access enable\"), " +
	"or start the node with --insecure in a network that you trust"

// CheckPrivate returns a *RefusedError unless remote, an IP address with a port, is a loopback, private or link-local
// address.
func CheckPrivate(remote string) error {
	if ip := parseIP(remote); ip.IsLoopback() || ip.IsPrivate() || ip.IsLinkLocalUnicast() {
		return nil
	}
	return &RefusedError{"serves only loopback and private addresses", remote}
}

// CheckLoopback returns a *RefusedError unless remote, an IP address with a port, is a loopback address. A private
// address is not enough to take over a cluster, because a proxy or a NAT can make any client look private.
func CheckLoopback(remote string) error {
	if parseIP(remote).IsLoopback() {
		return nil
	}
	return &RefusedError{"serves backups, access and cluster changes only to loopback addresses", remote}
}

// parseIP returns the zero address, which belongs to no class, if remote is malformed.
func parseIP(remote string) netip.Addr {
	addr, err := netip.ParseAddrPort(remote)
	if err != nil {
		return netip.Addr{}
	}
	return addr.Addr().Unmap()
}
