package clientcmd

import "testing"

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
		if got := reachesListener(tt.addr, tt.listen); got != tt.want {
			t.Errorf("%s reaches a listener at %q: %t, want %t", tt.addr, tt.listen, got, tt.want)
		}
	}
}
