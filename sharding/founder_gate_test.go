package sharding

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"lockd/consensus/founding"
	"lockd/consensus/storage/memstore"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// createUntil is the setting of a node, which a test may change while the node runs.
type createUntil struct{ atomic.Pointer[time.Time] }

func (c *createUntil) set(ahead time.Duration) { c.Store(new(time.Now().Add(ahead))) }

// gatedConfigs returns the settings of founders whose permission ends after a time.
func gatedConfigs(t *testing.T, count int, ahead time.Duration) (configs []Config, settings []*createUntil) {
	configs = awaitingConfigs(t, count)
	for i := range configs {
		setting := new(createUntil)
		setting.set(ahead)
		settings = append(settings, setting)
		configs[i].Cluster.AwaitAllMembers = count > 1
		configs[i].Permission = func() founding.Permission { return founding.Permission{Until: *setting.Load()} }
	}
	return configs, settings
}

func openAll(t *testing.T, configs ...Config) (nodes []*Node) {
	t.Helper()
	for _, c := range configs {
		nodes = append(nodes, openAgain(t, c))
	}
	return nodes
}

// requireNoCluster fails unless the nodes grant nothing after the time that a founding takes, and the first says why.
func requireNoCluster(t *testing.T, reason string, nodes ...*Node) {
	t.Helper()
	time.Sleep(10 * time.Second) // in virtual time
	for _, n := range nodes {
		if _, err := n.ExecuteCommand(t.Context(), oneShot("jobs", "nightly", time.Minute, 0)); err == nil {
			t.Fatalf("S1: %s has granted a lock", n.cfg.Name)
		}
	}
	if got := nodes[0].NotReadyGroups(); len(got) == 0 || !strings.Contains(got[0].Reason, reason) {
		t.Fatalf("%s is not ready because of %v, want %q", nodes[0].cfg.Name, got, reason)
	}
}

func awaitRegistered(t *testing.T, nodes []*Node) {
	t.Helper()
	awaitReady(t, nodes...)
	awaitTopologyThat(t, nodes, "one with registered nodes", func(t *routing.Topology) bool {
		return !slices.ContainsFunc(t.Nodes, func(n *shardpb.Node) bool { return n.Store == "" })
	})
}

func TestR51EmptiedNodesCreateNoSecondCluster(t *testing.T) {
	for _, count := range []int{1, 3} {
		runInBubble(t, fmt.Sprint(count, " nodes"), func(t *testing.T) {
			configs, settings := gatedConfigs(t, count, time.Hour)
			nodes := openAll(t, configs...)
			awaitReady(t, nodes...)
			requireStatus := func(want time.Time) {
				t.Helper()
				if c, err := nodes[0].DescribeCluster(t.Context()); err != nil || !c.CreateUntil.Equal(want) {
					t.Errorf("the status has the permission %v and %v, want %v", c.CreateUntil, err, want)
				}
			}
			requireStatus(*settings[0].Load())
			for _, s := range settings {
				s.set(0)
			}
			requireStatus(time.Time{})
			if _, err := nodes[0].ExecuteCommand(t.Context(), oneShot("jobs", "nightly", time.Hour, 0)); err != nil {
				t.Fatalf("a running cluster needs no permission: %v", err)
			}

			for i, n := range nodes {
				configs[i] = loseDisk(t, n)
			}
			nodes = openAll(t, configs...)
			requireNoCluster(t, `has passed. If all nodes have lost their data, restore a backup`, nodes...)
			for _, s := range settings {
				s.set(25 * time.Hour)
			}
			requireNoCluster(t, "more than a day ahead", nodes...)
			for _, s := range settings {
				s.set(time.Hour)
			}
			awaitReady(t, nodes...)
		})
	}
}

func TestR51EveryFounderNeedsThePermissionAndMayBeEmptiedMeanwhile(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		configs, settings := gatedConfigs(t, 3, time.Hour)
		settings[2].set(0)
		nodes := openAll(t, configs[:2]...)
		requireNoCluster(t, "waiting for n3", nodes...)
		nodes = append(nodes, openAgain(t, configs[2]))
		requireNoCluster(t, "permits no cluster at n3", nodes...)
		nodes[1] = openAgain(t, loseDisk(t, nodes[1]))
		settings[2].set(time.Hour)
		awaitReady(t, nodes...)
	})
}

func TestR51PermissionExpiresDuringAFounding(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		configs, settings := gatedConfigs(t, 3, time.Hour)
		configs[0].Store = unclosedStore{configs[0].Store}
		nodes := openAll(t, configs...)
		eventually(t, "all gates are open", func() bool {
			return !slices.ContainsFunc(nodes, func(n *Node) bool { return n.gate.isClosed() })
		})
		for _, s := range settings {
			s.set(0)
		}
		requireNoCluster(t, "has passed", nodes...)
		stopNode(t, nodes[0])
		if isWaiting, err := isDisposable(configs[0].Store); isWaiting || err != nil {
			t.Fatalf("a store that the peers know would be discarded: %v", err)
		}
		nodes[0] = openAgain(t, configs[0])
		requireNoCluster(t, "has passed", nodes...)
		for _, s := range settings {
			s.set(time.Hour)
		}
		awaitReady(t, nodes...)
	})
}

func TestR51LateFounderNeedsNoPermission(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		configs, settings := gatedConfigs(t, 3, time.Hour)
		for i := range configs {
			configs[i].Cluster.AwaitAllMembers = false
		}
		settings[2].set(0)
		awaitReady(t, openAll(t, configs[:2]...)...)
		awaitReady(t, openAgain(t, configs[2]))
	})
}

func TestR51WaitingNodeGivesWayToMembersThatReturn(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		configs, settings := gatedConfigs(t, 3, time.Hour)
		for i := range configs {
			configs[i].Store = unclosedStore{configs[i].Store}
		}
		old := openAll(t, configs...)
		awaitRegistered(t, old)
		for i, n := range old {
			settings[i].set(0)
			stopNode(t, n)
		}
		failed, fail := context.WithCancelCause(t.Context())
		defer fail(nil)
		emptied := configs[0]
		emptied.Store, emptied.Fatal = memstore.New(), fail
		requireNoCluster(t, "has passed", openAgain(t, emptied))
		openAll(t, configs[1:]...)
		eventually(t, "the waiting node starts again", func() bool {
			return errors.As(context.Cause(failed), new(*RunningClusterError))
		})
	})
}

// n2 and n3 have outlived the only founder, and keep calling it.
func TestR51CallsOfMembersDelayARestoreAndACreation(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		configs, settings := gatedConfigs(t, 3, time.Hour)
		old := openAll(t, configs...)
		awaitRegistered(t, old)
		c := loseDisk(t, old[0])
		c.Cluster.InitialMembers, c.Cluster.AwaitAllMembers = c.Cluster.InitialMembers[:1], false
		settings[0].set(0)
		n := openAgain(t, c)
		time.Sleep(founding.QuietTime)
		err := n.CheckRestore(t.Context(), founding.QuietTime)
		if !errors.As(err, new(*founding.NotQuietError)) || !strings.Contains(err.Error(), "has called n1") {
			t.Errorf("a restore beside running members gets %v", err)
		}
		if err := old[1].CheckRestore(t.Context(), 0); err == nil {
			t.Error("a member would take a backup")
		}
		settings[0].set(time.Hour)
		requireNoCluster(t, "a member of a running cluster, calls it", n)

		settings[0].set(0)
		stopNode(t, old[1])
		stopNode(t, old[2])
		time.Sleep(founding.QuietTime + time.Second)
		if err := n.CheckRestore(t.Context(), founding.QuietTime); err != nil {
			t.Errorf("a restore after the members have stopped gets %v", err)
		}
	})
}

func TestR51RejoinEndsWhenTheOldMembersVanish(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		configs, _ := gatedConfigs(t, 3, time.Hour)
		old := openAll(t, configs...)
		awaitRegistered(t, old)
		stopNode(t, old[1]) // so the rejoin finds no majority
		c := loseDisk(t, old[0])
		c.Join.RejoinIfEmpty = true
		var err error
		if c.Join.Addrs, err = FindRunningCluster(t.Context(), c); err != nil || len(c.Join.Addrs) == 0 {
			t.Fatalf("got %v and %v, want the survivor", c.Join.Addrs, err)
		}
		c.Listener = hostOf(t).Listen(c.Hello.PeerListen)
		defer c.Listener.Close()
		ended := make(chan error, 1)
		go func() {
			_, err := OpenDiscovered(t.Context(), c)
			ended <- err
		}()
		if time.Sleep(30 * time.Second); len(ended) > 0 {
			t.Fatalf("the rejoin has ended beside a survivor: %v", <-ended)
		}
		stopNode(t, old[2])
		within(t, time.Minute, "the rejoin ends", func() bool { return len(ended) > 0 })
		if err := <-ended; !errors.Is(err, ErrClusterVanished) {
			t.Errorf("got %v", err)
		}
	})
}

// v0.12.0 does not know the mark, and leaves it in the store with which it creates a cluster.
func TestR51StoreOfAMemberIsNeverDisposable(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := awaitingConfigs(t, 1)[0]
		if err := markDisposable(c.Store); err != nil {
			t.Fatal(err)
		}
		awaitReady(t, openAgain(t, c))
		if isWaiting, err := isDisposable(c.Store); isWaiting || err != nil {
			t.Errorf("the store would be discarded: %v", err)
		}
	})
}
