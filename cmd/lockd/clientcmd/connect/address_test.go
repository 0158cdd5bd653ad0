package connect

import (
	"strings"
	"testing"
)

func TestAddresses(t *testing.T) {
	for _, tt := range []struct {
		text, advertised, withCA string
		isHTTPS, isElsewhere     bool
	}{
		{"n1:8080", "n1:8080", "https://n1:8080", false, true},
		{"localhost", "localhost", "https://localhost", false, false},
		{"[::1]:8080", "[::1]:8080", "https://[::1]:8080", false, false},
		{"http://127.0.0.2:8080/", "127.0.0.2:8080", "http://127.0.0.2:8080/", false, false},
		{"HTTPS://n1:8080", "n1:8080", "HTTPS://n1:8080", true, true},
		{"https://localhost:x@proxy/lockd", "localhost:x@proxy/lockd", "https://localhost:x@proxy/lockd", true, true},
	} {
		addrs, err := parseAddresses(tt.text)
		if err != nil {
			t.Fatal(err)
		}
		addr := addrs[0]
		if addr.String() != tt.text || addr.advertised() != tt.advertised ||
			addr.IsHTTPS() != tt.isHTTPS || addr.IsElsewhere() != tt.isElsewhere {
			t.Errorf("%s: got %#v", tt.text, addr)
		}
		preferHTTPS(addrs)
		if got := addrs[0]; got.String() != tt.withCA || !strings.EqualFold(got.URL().String(), tt.withCA) {
			t.Errorf("%s with a CA: got %#v", tt.text, got)
		}
	}
}

func TestReachesListener(t *testing.T) {
	for _, tt := range []struct {
		addr, listen string
		want         bool
	}{
		{"127.0.0.1:9090", "127.0.0.1:9090", true},
		{"https://127.0.0.1:8080", "[::]:8080", true},
		{"https://[::1]:8080", "[::1]:8080", true},
		{"localhost:8080", "127.0.0.1:8080", true},
		{"https://localhost", "0.0.0.0:443", true},
		{"https://127.0.0.1:9090", "[::]:8080", false},
		{"127.0.0.1:8080", "10.0.0.1:8080", false},
		{"localhost:8080", "10.0.0.1:8080", false},
		{"127.0.0.2:8080", "127.0.0.1:8080", false},
		{"127.0.0.1:8080", "", false},
	} {
		addr, err := parseAddress(tt.addr)
		if err != nil {
			t.Fatal(err)
		}
		if got := addr.reaches(tt.listen); got != tt.want {
			t.Errorf("%s reaches a listener at %q: %t, want %t", tt.addr, tt.listen, got, tt.want)
		}
	}
}
