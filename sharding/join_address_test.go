package sharding

import (
	"net/netip"
	"testing"
)

func TestAdvertisedLoopback(t *testing.T) {
	hosts := map[string][]netip.Addr{
		"debian.test": {netip.MustParseAddr("::ffff:127.0.1.1")},
		"pod.test":    {netip.MustParseAddr("192.0.2.1")},
	}
	for name, tt := range map[string]struct{ advertised, listen, want string }{
		"the default":                        {"127.0.0.1:7080", "127.0.0.1:7080", "127.0.0.1"},
		"IPv6":                               {"[::1]:7080", "[::1]:7080", "::1"},
		"localhost":                          {"localhost:7080", "[::]:7080", "127.0.0.1"},
		"a name in peer-listen":              {"127.0.1.1:7080", "127.0.1.1:7080", "127.0.1.1"},
		"a name in both settings":            {"debian.test:7080", "127.0.1.1:7080", "127.0.1.1"},
		"a name, and all interfaces":         {"debian.test:7080", "[::]:7080", ""},
		"an address of the network":          {"192.0.2.1:7080", "192.0.2.1:7080", ""},
		"a sidecar":                          {"192.0.2.1:7080", "127.0.0.1:7080", ""},
		"a sidecar with a name":              {"pod.test:7080", "127.0.0.1:7080", ""},
		"a sidecar with a name in the hosts": {"debian.test:7080", "127.0.0.1:7080", ""},
		"a sidecar with an unknown name":     {"new.test:7080", "127.0.0.1:7080", ""},
		"a tunnel on each machine":           {"127.0.0.1:7003", "127.0.0.1:7080", ""},
	} {
		lookup := func(host string) []netip.Addr { return hosts[host] }
		got := ""
		if ip, isLoopback := advertisedLoopback(tt.advertised, netip.MustParseAddrPort(tt.listen), lookup); isLoopback {
			got = ip.String()
		}
		if got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
