package transport

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"lockd/consensus/founding"
)

func TestR34OnlyPeersCanStopAFounder(t *testing.T) {
	for _, name := range []string{"former peer", "other name", "refused source", "certificate of another node"} {
		t.Run(name, func(t *testing.T) {
			onEachVirtualNetwork(t, func(t *testing.T, n network) {
				cfgs := configs(t, n, 2)
				caller, founder := cfgs[0], cfgs[1]
				founder.PeerAddresses, founder.LocalHello.ClusterID = nil, "new"
				want := false
				switch name {
				case "former peer":
					want = true
				case "other name":
					founder.LocalHello.Name = "other"
				case "refused source":
					founder.Listener = checkedListener{Listener: founder.Listener}
				case "certificate of another node":
					caller.Certificates = n.certificates(t, "n3")
					want = caller.Certificates == nil
				}
				var isCalled atomic.Bool
				founder.OnRefusal = func(_ string, reason error) {
					if call, ok := errors.AsType[*founding.Call](reason); ok {
						isCalled.Store(call.Cluster == "new" && call.CallerName == "n1")
					}
				}
				startNode(t, founder, &fakeHandler{})
				startNode(t, caller, &fakeHandler{
					peerName: func(uint64) string { return "n2" },
					refused:  func(_ uint64, reason string) { t.Errorf("the caller counts a refusal: %s", reason) },
				})
				time.Sleep(time.Second) // virtual
				if isCalled.Load() != want {
					t.Errorf("reported a call: %v, want %v", isCalled.Load(), want)
				}
			})
		})
	}
}
