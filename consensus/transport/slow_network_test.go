package transport

import (
	"bytes"
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"lockd/internal/testing/testca"
	"lockd/internal/testing/virtualnet"
)

// Links must come up, stay up and carry snapshots on every network on which raft can work.
func TestSlowNetworks(t *testing.T) {
	useRealLimits(t)
	for name, tt := range map[string]struct{ roundTrip, lookup, election time.Duration }{
		"round trip of 300 ms": {roundTrip: 300 * time.Millisecond},
		"round trip of 3 s":    {roundTrip: 3 * time.Second, election: 5 * time.Second},
		"lookup of 1.1 s":      {lookup: 1100 * time.Millisecond},
		"lookup of 10 s":       {lookup: 10 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := virtualnet.New(1)
				t.Cleanup(network.Close)
				network.SetCondition("n1", "n2", virtualnet.RouteCondition{ExtraDelay: tt.roundTrip / 2})
				network.SetCondition("n2", "n1", virtualnet.RouteCondition{ExtraDelay: tt.roundTrip / 2})
				server := &fakeHandler{}
				told := tellPeers(server)
				var nodes []*Transport
				for i, cfg := range configs(t, securedPipes{newPipes(), encrypted{authority: testca.New(t)}}, 2) {
					host := network.AttachHost(cfg.LocalHello.Name)
					cfg.Listener, cfg.ElectionTimeout = host.Listen(cfg.LocalHello.Name+":1"), tt.election
					cfg.PeerAddresses = map[uint64]string{1: "n1:1", 2: "n2:1"}
					cfg.Dialer = func(ctx context.Context, addr string) (net.Conn, error) {
						select {
						case <-time.After(tt.lookup):
						case <-ctx.Done():
						}
						return host.Dial(ctx, addr)
					}
					nodes = append(nodes, startNode(t, cfg, []Handler{&fakeHandler{}, server}[i]))
				}
				expect(t, told, "up 1")
				h, data := content(1 << 10)
				done := make(chan error, 1)
				nodes[0].SendSnapshot(2, h, bytes.NewReader(data), func(err error) { done <- err })
				if err := <-done; err != nil {
					t.Error(err)
				}
				time.Sleep(time.Minute)
				if len(told) > 0 {
					t.Error("the link has broken:", <-told)
				}
			})
		})
	}
}

// An attempt that a partition has swallowed must not delay the link when the partition ends.
func TestLostAttemptIsOvertaken(t *testing.T) {
	useRealLimits(t)
	synctest.Test(t, func(t *testing.T) {
		pipes := newPipes()
		cfgs := configs(t, pipes, 2)
		var dials atomic.Int64
		abandoned := make(chan bool, 1)
		cfgs[0].Dialer = func(ctx context.Context, addr string) (net.Conn, error) {
			if dials.Add(1) > 1 {
				return pipes.dial(ctx, addr)
			}
			<-ctx.Done()
			abandoned <- dials.Load() > 1
			return nil, ctx.Err()
		}
		cfgs[1].PeerAddresses = nil
		startNode(t, cfgs[1], &fakeHandler{})
		waitLinks(t, startNode(t, cfgs[0], &fakeHandler{}))
		if !<-abandoned {
			t.Error("the second attempt has waited for the end of the first")
		}
	})
}

// If connecting becomes slow while the link is up, snapshots must still get through.
func TestSnapshotHandshakeBacksOff(t *testing.T) {
	useRealLimits(t)
	synctest.Test(t, func(t *testing.T) {
		pipes := newPipes()
		cfgs := configs(t, pipes, 2)
		var lookup atomic.Int64
		cfgs[0].Dialer = func(ctx context.Context, addr string) (net.Conn, error) {
			select {
			case <-time.After(time.Duration(lookup.Load())):
				return pipes.dial(ctx, addr)
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		startNode(t, cfgs[1], &fakeHandler{})
		one := startNode(t, cfgs[0], &fakeHandler{})
		waitLinks(t, one)
		lookup.Store(int64(3 * time.Second))
		h, data := content(1 << 10)
		done := make(chan error, 1)
		for _, succeeds := range []bool{false, false, true} { // with 1, 2 and 4 s
			one.SendSnapshot(2, h, bytes.NewReader(data), func(err error) { done <- err })
			if err := <-done; (err == nil) != succeeds {
				t.Errorf("got %v, want success: %v", err, succeeds)
			}
		}
	})
}
