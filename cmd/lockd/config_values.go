package main

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
)

// PeerAddrs maps node names to peer addresses. Its text form is
// n1=host:port,n2=host:port, sorted by name.
type PeerAddrs map[string]string

// NodeNames returns the names, sorted.
func (p PeerAddrs) NodeNames() []string { return slices.Sorted(maps.Keys(p)) }

// String implements pflag.Value.
func (p *PeerAddrs) String() string {
	pairs := make([]string, 0, len(*p))
	for _, name := range p.NodeNames() {
		pairs = append(pairs, name+"="+(*p)[name])
	}
	return strings.Join(pairs, ",")
}

// Set implements pflag.Value. It replaces all earlier entries, so that a flag is not
// merged with the file.
func (p *PeerAddrs) Set(text string) error {
	peers := PeerAddrs{}
	for pair := range strings.SplitSeq(text, ",") {
		if pair = strings.TrimSpace(pair); pair == "" {
			continue
		}
		name, addr, found := strings.Cut(pair, "=")
		if !found {
			return fmt.Errorf("%q is not of the form name=host:port", pair)
		}
		if _, twice := peers[name]; twice {
			return fmt.Errorf("%s is given twice", name)
		}
		peers[name] = addr
	}
	*p = peers
	return nil
}

// Type implements pflag.Value.
func (p *PeerAddrs) Type() string { return "nodes" }

// ByteSize is a number of bytes. Its text form may have a unit, such as 64MiB.
type ByteSize uint64

var byteUnits = []struct {
	suffix string
	size   uint64
}{{"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}, {"B", 1}, {"", 1}}

// String implements pflag.Value. It uses the largest unit that divides the size.
func (b ByteSize) String() string {
	for _, unit := range byteUnits {
		if b != 0 && uint64(b)%unit.size == 0 {
			return strconv.FormatUint(uint64(b)/unit.size, 10) + unit.suffix
		}
	}
	return "0"
}

// Set implements pflag.Value.
func (b *ByteSize) Set(text string) error {
	for _, unit := range byteUnits {
		digits, found := strings.CutSuffix(text, unit.suffix)
		if !found {
			continue
		}
		n, err := strconv.ParseUint(digits, 10, 64)
		if err != nil || n > ^uint64(0)/unit.size {
			break
		}
		*b = ByteSize(n * unit.size)
		return nil
	}
	return fmt.Errorf("%q is not a size such as 67108864, 65536KiB, 64MiB or 1GiB", text)
}

// Type implements pflag.Value.
func (b *ByteSize) Type() string { return "size" }

// checkAddress checks an address of the form host:port. Only that of a listener may have port 0,
// or an empty or unspecified host.
func checkAddress(addr string, isListener bool) error {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("%q is not of the form host:port", addr)
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil || (n == 0 && !isListener) {
		return fmt.Errorf("%q: the port is not a number from 1 to 65535", addr)
	}
	if isWildcard(host) && !isListener {
		return fmt.Errorf("%q has no host, and other nodes need one to connect to", addr)
	}
	return nil
}

// isWildcard reports whether a listener on host accepts connections on all interfaces.
func isWildcard(host string) bool {
	ip := net.ParseIP(host)
	return host == "" || (ip != nil && ip.IsUnspecified())
}

func portOf(addr string) string {
	_, port, _ := net.SplitHostPort(addr) // "" if addr is invalid
	return port
}
