package transport

import (
	"net"
	"strings"
	"testing"
)

func TestValidateReportsAllErrors(t *testing.T) {
	good := Config{LocalHello: Hello{Node: 1, Boot: 1}, Listener: new(net.TCPListener)}
	if err := good.Validate(); err != nil {
		t.Error(err)
	}
	bad := Config{PeerAddresses: map[uint64]string{0: "a"}}
	for _, want := range []string{"LocalHello.Node", "LocalHello.Boot", "Listener", "raft id 0"} {
		if err := bad.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v says nothing of %s", err, want)
		}
	}
}
