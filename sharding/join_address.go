package sharding

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strconv"

	"lockd/internal/misconfig"
)

// checkOwnAddress returns an error if the member at an IP address and port is on another machine, and this node would
// give it a loopback address. The check precedes the request, which would add a member that nobody can reach.
func (j *joiner) checkOwnAddress(ctx context.Context, member string) error {
	listen, isTCP := j.cfg.Listener.Addr().(*net.TCPAddr)
	if !isTCP || j.cfg.Dialer != nil || !isOtherMachine(member) {
		return nil
	}
	lookup := func(host string) []netip.Addr {
		ctx, cancel := context.WithTimeout(ctx, j.attemptLimit)
		defer cancel()
		ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
		if err != nil { // as is usual for the name of a new machine
			j.cfg.Logger.Debug().Err(err).Msg("cannot resolve this node's peer address")
		}
		return ips
	}
	ip, isLoopback := advertisedLoopback(j.cfg.Hello.PeerListen, listen.AddrPort(), lookup)
	if !isLoopback {
		return nil
	}
	return misconfig.Errorf("join: the node at %s is on another machine, and cannot reach this node at the loopback "+
		"address %s: set peer-listen to an IP address of this machine's network, and check advertise-peer; if they "+
		"have a name, /etc/hosts may map it to loopback", member, ip)
}

// advertisedLoopback returns the loopback address to which a node's advertised address leads, if there is one. It
// reports none if a proxy may be in between: at another port, or at an address that is not the listener's.
func advertisedLoopback(
	advertised string, listen netip.AddrPort, lookup func(host string) []netip.Addr,
) (ip netip.Addr, isLoopback bool) {
	host, port, err := net.SplitHostPort(advertised)
	if err != nil || port != strconv.Itoa(int(listen.Port())) {
		return netip.Addr{}, false
	}
	if host == "localhost" {
		host = "127.0.0.1"
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip, ip.IsLoopback()
	}
	// Other machines may resolve the name differently. That helps only if the listener is not confined to loopback.
	ip = listen.Addr().Unmap()
	isListener := func(resolved netip.Addr) bool { return resolved.Unmap() == ip }
	return ip, ip.IsLoopback() && slices.ContainsFunc(lookup(host), isListener)
}

// isOtherMachine reports whether an IP address with a port is not one of this machine, which can bind only its own.
// A list of the interfaces would need netlink, which a service may be denied.
func isOtherMachine(addr string) bool {
	parsed, err := netip.ParseAddrPort(addr)
	if err != nil || parsed.Addr().IsLoopback() {
		return false
	}
	socket, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(parsed.Addr(), 0)))
	if err == nil {
		socket.Close()
	}
	return err != nil
}
