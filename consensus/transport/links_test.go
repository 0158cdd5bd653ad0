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

	"lockd/consensus/links"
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
	nothing := pongStatus{linkCount: links.Unreported}
	for status, want := range map[string]pongStatus{
		"":                         nothing,
		"\x01":                     nothing,
		"\x00\x00":                 {},
		"\x01\x04":                 {flags: pongDiskStalled, linkCount: 4},
		"\x02\x04\x0elater fields": {flags: pongDataLost, linkCount: 4, timeOfDay: time.UnixMilli(7)},
		"\x00\xff\xff\xff\xff\x7f": nothing,
	} {
		if got := parsePongStatus([]byte(status)); got != want {
			t.Errorf("%q: got %+v, want %+v", status, got, want)
		}
	}
}

func TestOnlyAPromptPongTellsTheTime(t *testing.T) {
	noon := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	if r := newClockReading(noon, 2*time.Second); r == nil || !r.timeOfDay.Equal(noon.Add(time.Second)) {
		t.Errorf("a prompt pong: got %v", r)
	}
	if r := newClockReading(noon, 2*time.Minute); r != nil {
		t.Errorf("a late pong: got %v", r)
	}
	if r := newClockReading(time.Time{}, 0); r != nil {
		t.Errorf("a pong without a time: got %v", r)
	}
}
