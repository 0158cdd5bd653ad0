// Package nodesetup has what lockd init and lockd join need from the machine: its address, the service's user, and
// systemd. The commands themselves, which know a node's settings, are in cmd/lockd.
package nodesetup

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
)

// Link is an address of one of the machine's network interfaces that are up.
type Link struct {
	Interface string
	Addr      netip.Addr
}

// Links returns the addresses at which other machines may be able to reach this one.
func Links() ([]Link, error) {
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, fmt.Errorf("list the network interfaces: %w", err)
	}
	var links []Link
	for _, i := range interfaces {
		addrs, err := i.Addrs()
		if err != nil {
			return nil, fmt.Errorf("list the addresses of %s: %w", i.Name, err)
		}
		for _, addr := range addrs {
			prefix, err := netip.ParsePrefix(addr.String())
			if err == nil && i.Flags&net.FlagUp != 0 && prefix.Addr().IsGlobalUnicast() {
				links = append(links, Link{i.Name, prefix.Addr()})
			}
		}
	}
	return links, nil
}

// containerBridge matches the interfaces that only the machine's own containers and virtual machines can reach.
var containerBridge = regexp.MustCompile(`^(docker|br-[0-9a-f]{12}$|virbr|lxcbr|lxdbr|incusbr|podman|cni|flannel)`)

// OnlyPrivateAddr returns the machine's private address, if it has exactly one apart from container bridges. It never
// chooses a public address, which would expose the peer port to the internet.
func OnlyPrivateAddr(links []Link) (netip.Addr, error) {
	private := slices.DeleteFunc(slices.Clone(links), func(l Link) bool {
		return !l.Addr.IsPrivate() || containerBridge.MatchString(l.Interface)
	})
	if len(private) != 1 {
		return netip.Addr{}, fmt.Errorf(
			"choose with --address where the other nodes will reach this machine; it has %s", describeLinks(links))
	}
	return private[0].Addr, nil
}

// ParseOwnAddr parses the value of --address, which must be the address of one of the links.
func ParseOwnAddr(text string, links []Link) (netip.Addr, error) {
	addr, err := netip.ParseAddr(strings.Trim(text, "[] "))
	if err != nil || !slices.ContainsFunc(links, func(l Link) bool { return l.Addr == addr }) {
		return netip.Addr{}, fmt.Errorf(
			"--address: %q is not among the IP addresses of this machine that others can reach; it has %s\n"+
				"behind NAT, or for a DNS name, set advertise-peer in /etc/lockd/lockd.yaml instead",
			text, describeLinks(links))
	}
	return addr, nil
}

// PrivateSourceAddr returns the address from which the machine reaches the first of the peers to which it has a route.
// Like OnlyPrivateAddr, it never chooses a public address.
func PrivateSourceAddr(ctx context.Context, peers []string) (netip.Addr, error) {
	var problems []error
	for _, peer := range peers {
		conn, err := new(net.Dialer).DialContext(ctx, "udp", peer) // only looks up the route
		if err != nil {
			problems = append(problems, fmt.Errorf("cannot reach %s: %w", peer, err))
			continue
		}
		source := conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
		if !source.IsPrivate() {
			err = fmt.Errorf("this machine reaches %s from %s, which is not a private address; "+
				"choose with --address where the other nodes will reach this machine", peer, source)
		}
		return source, errors.Join(err, conn.Close())
	}
	return netip.Addr{}, errors.Join(problems...)
}

func describeLinks(links []Link) string {
	if len(links) == 0 {
		return "no such address"
	}
	var texts []string
	for _, l := range links {
		texts = append(texts, fmt.Sprintf("%s (%s)", l.Addr, l.Interface))
	}
	return strings.Join(texts, ", ")
}
