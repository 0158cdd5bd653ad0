package sharding

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"lockd/internal/testing/soak"
	"lockd/internal/testing/virtualnet"
	"lockd/lease"
	"lockd/sharding/routing"
)

// startSeparateHosts starts three nodes between which a message takes a quarter of a heartbeat interval.
func startSeparateHosts(t *testing.T) (*virtualnet.Network, []*Node) {
	network := virtualnet.New(soak.Seed(1))
	t.Cleanup(network.Close)
	members := []routing.Member{
		{Name: "n1", PeerAddr: "n1:1"}, {Name: "n2", PeerAddr: "n2:1"}, {Name: "n3", PeerAddr: "n3:1"},
	}
	return network, startConfigured(t, len(members), func(c *Config) {
		host, addr := network.AttachHost(c.Name), c.Name+":1"
		c.Listener, c.Dialer, c.Hello.PeerListen, c.Cluster.InitialMembers = host.Listen(addr), host.Dial, addr, members
		for _, m := range members {
			network.SetCondition(c.Name, m.Name, virtualnet.RouteCondition{ExtraDelay: c.Heartbeat / 4})
		}
	})
}

// A renewal in the background waits for a regular heartbeat. One that left before the renewal arrived proves nothing:
// the other nodes may have elected a leader since. The simulator sends no such renewals.
func TestR5CutOffLeaderConfirmsNoBackgroundRenewal(t *testing.T) {
	for name, fault := range map[string]struct{ isDeaf, isMute bool }{
		"deaf": {isDeaf: true}, "mute": {isMute: true}, "isolated": {isDeaf: true, isMute: true},
	} {
		for quarter := range time.Duration(4) {
			runInBubble(t, fmt.Sprintf("%s in quarter %d of a heartbeat", name, quarter), func(t *testing.T) {
				network, nodes := startSeparateHosts(t)
				leader, leases := prepareBackgroundRenewals(t, nodes, 16)
				heartbeat := leader.cfg.Heartbeat
				time.Sleep(quarter * heartbeat / 4)

				var renewals sync.WaitGroup
				renew := func(ids []lease.ID) []error {
					errs := make([]error, len(ids))
					for i, id := range ids {
						renewals.Go(func() { errs[i] = leader.KeepaliveInBackground(t.Context(), id).Err })
						time.Sleep(heartbeat / 4)
					}
					return errs
				}
				before := renew(leases[:8])
				for _, n := range nodes {
					if fault.isDeaf {
						network.SetCondition(n.cfg.Name, leader.cfg.Name, virtualnet.RouteCondition{IsCut: true})
					}
					if fault.isMute {
						network.SetCondition(leader.cfg.Name, n.cfg.Name, virtualnet.RouteCondition{IsCut: true})
					}
				}
				after := renew(leases[8:])
				renewals.Wait()
				network.HealRoutes()

				if before[0] != nil {
					t.Errorf("a renewal two heartbeats before the cut has failed: %v", before[0])
				}
				if i := slices.Index(after, nil); i >= 0 {
					t.Errorf("renewal %d after the cut is confirmed", i)
				}
			})
		}
	}
}

// prepareBackgroundRenewals returns a leader, and leases whose next renewal in the background waits for its heartbeat.
func prepareBackgroundRenewals(t *testing.T, nodes []*Node, count int) (leader *Node, leases []lease.ID) {
	t.Helper()
	const ttl, controls = 6 * time.Second, 4
	time.Sleep(5 * time.Second) // the cluster spreads its leaders, and a new one lets no renewal wait
	for i := range count + 2*controls {
		r, err := nodes[0].ExecuteCommand(t.Context(), oneShot("jobs", fmt.Sprint("lock", i), ttl, 0))
		if err != nil {
			t.Fatal(err)
		}
		leases = append(leases, lease.IDFromBytes(r.Lease))
	}
	time.Sleep(ttl / 4) // an earlier renewal would not wait
	location, err := nodes[0].LocateNamespace(t.Context(), "jobs")
	if err != nil {
		t.Fatal(err)
	}
	leader = nodes[slices.IndexFunc(nodes, func(n *Node) bool { return n.cfg.Name == location.Leader })]

	timeRenewals := func(ids []lease.ID, renew func(lease.ID) lease.KeepaliveResult) time.Duration {
		began := time.Now()
		for _, id := range ids {
			if err := renew(id).Err; err != nil {
				t.Fatal(err)
			}
		}
		return time.Since(began)
	}
	plain := timeRenewals(leases[:controls], func(id lease.ID) lease.KeepaliveResult {
		return leader.Keepalive(t.Context(), []lease.ID{id})[0]
	})
	background := timeRenewals(leases[controls:2*controls], func(id lease.ID) lease.KeepaliveResult {
		return leader.KeepaliveInBackground(t.Context(), id)
	})
	if background < plain+leader.cfg.Heartbeat/2 {
		t.Fatalf("renewals in the background do not wait: they take %v, and others %v", background, plain)
	}
	return leader, leases[2*controls:]
}
