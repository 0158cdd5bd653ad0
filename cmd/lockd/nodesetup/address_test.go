package nodesetup

import (
	"net/netip"
	"strings"
	"testing"
)

// parseLinks parses pairs such as "eth0=10.0.0.1".
func parseLinks(text string) (links []Link) {
	for _, pair := range strings.Fields(text) {
		name, addr, _ := strings.Cut(pair, "=")
		links = append(links, Link{name, netip.MustParseAddr(addr)})
	}
	return links
}

func TestOnlyPrivateAddr(t *testing.T) {
	for links, want := range map[string]string{ // "" is a refusal
		"eth0=10.0.0.1":    "10.0.0.1",
		"eth0=fd00::1":     "fd00::1",
		"br-lan=10.0.0.1":  "10.0.0.1",
		"":                 "",
		"eth0=203.0.113.1": "",
		"eth0=2001:db8::1": "",

		"eth0=10.0.0.1 eth0=2001:db8::1":                              "10.0.0.1",
		"eth0=10.0.0.1 docker0=172.17.0.1 br-0123456789ab=172.18.0.1": "10.0.0.1",
		"eth0=203.0.113.1 wg0=10.8.0.1":                               "10.8.0.1",
		"eth0=203.0.113.1 docker0=172.17.0.1":                         "",
		"eth0=203.0.113.1 tailscale0=100.64.0.1":                      "",
		"eth0=10.0.0.1 wg0=10.8.0.1":                                  "",
		"eth0=10.0.0.1 eth0=fd00::1":                                  "",
	} {
		got, err := OnlyPrivateAddr(parseLinks(links))
		if want == "" && (err == nil || !strings.Contains(err.Error(), "--address")) {
			t.Errorf("%s: got %v, %v, want a refusal that names --address", links, got, err)
		}
		if want != "" && (err != nil || got.String() != want) {
			t.Errorf("%s: got %v, %v, want %s", links, got, err, want)
		}
	}
}

func TestParseOwnAddr(t *testing.T) {
	links := parseLinks("eth0=203.0.113.1 eth0=fd00::1")
	for text, want := range map[string]string{"203.0.113.1": "203.0.113.1", "[FD00::1]": "fd00::1"} {
		if got, err := ParseOwnAddr(text, links); err != nil || got.String() != want {
			t.Errorf("%s: got %v, %v, want %s", text, got, err, want)
		}
	}
	for _, text := range []string{"203.0.113.2", "203.0.113.1:7080", "127.0.0.1", "0.0.0.0", "n1"} {
		if _, err := ParseOwnAddr(text, links); err == nil || !strings.Contains(err.Error(), "203.0.113.1 (eth0)") {
			t.Errorf("%s: got %v, want a refusal with the machine's addresses", text, err)
		}
	}
}

func TestPrivateSourceAddrRefusesOtherSources(t *testing.T) {
	_, err := PrivateSourceAddr(t.Context(), []string{"127.0.0.1:99999", "127.0.0.1:7080"})
	if err == nil || !strings.Contains(err.Error(), "from 127.0.0.1, which is not a private address") {
		t.Errorf("got %v, want a refusal of the route to the second peer", err)
	}
}
