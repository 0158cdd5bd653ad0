package transport

import (
	"context"
	"maps"
	"net"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"lockd/internal/links"
)

func TestLinkNeedsBothDirections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfgs := configs(t, newPipes(), 3)
		dial, blocked := cfgs[0].Dialer, cfgs[0].PeerAddresses[3]
		cfgs[0].Dialer = func(ctx context.Context, addr string) (net.Conn, error) {
			if addr == blocked {
				return nil, syscall.ECONNREFUSED
			}
			return dial(ctx, addr)
		}
		var nodes []*Transport
		for _, cfg := range cfgs {
			nodes = append(nodes, startNode(t, cfg, &fakeHandler{}))
		}
		time.Sleep(2 * time.Second)
		for i, want := range []links.View{{2: 2}, {1: 1, 3: 1}, {2: 2}} {
			got, stopped := nodes[i].Links(), nodes[i].StoppedPeers()
			if !maps.Equal(got, want) {
				t.Errorf("node %d has the links %v, want %v", i+1, got, want)
			}
			if want := [][]uint64{{3}, nil, nil}[i]; !slices.Equal(stopped, want) {
				t.Errorf("node %d is refused by %v, want %v", i+1, stopped, want)
			}
		}
	})
}

func TestPongStatus(t *testing.T) {
	for status, want := range map[string]struct {
		flags byte
		links int32
	}{
		"":                         {0, links.Unreported},
		"\x01":                     {0, links.Unreported},
		"\x00\x00":                 {0, 0},
		"\x01\x04later fields":     {pongDiskStalled, 4},
		"\x00\xff\xff\xff\xff\x7f": {0, links.Unreported},
	} {
		if flags, count := parsePongStatus([]byte(status)); flags != want.flags || count != want.links {
			t.Errorf("%q: flags %d and %d links, want %+v", status, flags, count, want)
		}
	}
}
