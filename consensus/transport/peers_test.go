package transport

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

// tellPeers returns a channel with the handler's events about peers.
func tellPeers(h *fakeHandler) chan string {
	told := make(chan string, 100)
	h.peerUp = func(h Hello) { told <- fmt.Sprintf("up %d", h.Boot) }
	h.peerDown = func(h Hello) { told <- fmt.Sprintf("down %d", h.Boot) }
	h.refused = func(by uint64, reason string) { told <- fmt.Sprintf("refused by %d: %s", by, reason) }
	return told
}

func expect(t *testing.T, told <-chan string, want ...string) {
	t.Helper()
	for _, w := range want {
		if got := receive(t, w, told); got != w {
			t.Fatalf("told %q, want %q", got, w)
		}
	}
}

// A restarted node is a new process at the same address. PeerDisconnected for the old
// process must come before PeerConnected for the new one.
func TestRestartedPeer(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, n network) {
		h := &fakeHandler{}
		told := tellPeers(h)
		cfgs := configs(t, n, 2)
		one := startNode(t, cfgs[0], h)
		two := startNode(t, cfgs[1], &fakeHandler{})
		waitLinks(t, one)
		expect(t, told, "up 2")
		two.Close()
		expect(t, told, "down 2")
		cfgs[1].Listener = n.listen(t, 2)
		cfgs[1].LocalHello.Boot = 22
		startNode(t, cfgs[1], &fakeHandler{})
		one.SetPeerAddr(2, cfgs[1].Listener.Addr().String())
		expect(t, told, "up 22")
		waitLinks(t, one)
	})
}

// Streams are counted for each process. If an old link and its successor overlap, the
// process must stay connected.
func TestConnectionCounterCountsStreams(t *testing.T) {
	h := &fakeHandler{}
	told := tellPeers(h)
	p := &connectionCounter{handler: h, streamsByBoot: make(map[uint64]int)}
	p.streamOpened(Hello{Boot: 5})
	p.streamOpened(Hello{Boot: 5})
	p.streamClosed(Hello{Boot: 5})
	p.streamOpened(Hello{Boot: 6})
	p.streamClosed(Hello{Boot: 5})
	expect(t, told, "up 5", "up 6", "down 5")
}

func TestRefusedByTheServer(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, n network) {
		h := &fakeHandler{}
		told := tellPeers(h)
		cfgs := configs(t, n, 2)
		cfgs[1].PeerAddresses = nil
		two := startNode(t, cfgs[1], &fakeHandler{checkPeer: func(h Hello) error {
			return fmt.Errorf("cluster %s is not ours", h.ClusterID)
		}})
		one := startNode(t, cfgs[0], h)
		expect(t, told, "refused by 2: cluster c is not ours")
		if two.refusals.refusedCount.Load() == 0 {
			t.Error("the refusal was not counted")
		}
		ended := make(chan error, 1)
		one.Call(2, nil, func(_ []byte, err error) { ended <- err })
		if err := receive(t, "the error", ended); !errors.Is(err, ErrUnreachable) {
			t.Error(err)
		}
		sent := make(chan error, 1)
		one.SendSnapshot(2, SnapshotHeader{}, nil, func(err error) { sent <- err })
		if err := receive(t, "the error", sent); !errors.Is(err, ErrUnreachable) {
			t.Error(err)
		}
	})
}

// The dialing node may refuse too. The other process must learn the reason, even if it
// does not know the address of the dialing node.
func TestRefusedByTheClient(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, n network) {
		h := &fakeHandler{}
		told := tellPeers(h)
		cfgs := configs(t, n, 2)
		cfgs[1].PeerAddresses = nil
		startNode(t, cfgs[1], h)
		startNode(t, cfgs[0], &fakeHandler{checkPeer: func(h Hello) error { return errors.New("not the data of " + h.Name) }})
		expect(t, told, "refused by 1: not the data of n2")
	})
}

func TestSelfMayChange(t *testing.T) {
	cfgs := configs(t, loopback{}, 2)
	cfgs[0].PeerAddresses, cfgs[1].PeerAddresses = nil, nil
	cfgs[0].LocalHello.ClusterID, cfgs[1].LocalHello.ClusterID = "", "known now"
	met := make(chan Hello, 10)
	one := startNode(t, cfgs[0], &fakeHandler{})
	startNode(t, cfgs[1], &fakeHandler{peerUp: func(h Hello) { met <- h }})
	want := Hello{
		ClusterID: "known now", Name: "n1", Node: 1, StoreID: "s", Boot: 1,
		Listen: "10.0.0.1:80", PeerListen: "10.0.0.1:81", Version: "1.2.3",
	}
	one.UpdateHello(func(h *Hello) { *h = want })
	one.SetPeerAddr(2, cfgs[1].Listener.Addr().String())
	if h := receive(t, "the peer", met); h != want {
		t.Errorf("met %+v", h)
	}
}

func TestRemovedPeer(t *testing.T) {
	h := &fakeHandler{}
	told := tellPeers(h)
	nodes := startNodes(t, loopback{}, &fakeHandler{}, h)
	expect(t, told, "up 1")
	nodes[0].RemovePeer(2)
	expect(t, told, "down 1")
	if peers := nodes[0].PeerStatuses(); len(peers) != 0 {
		t.Errorf("peers %+v", peers)
	}
}

// The watchdog counts ticks instead of time. A process that was paused for long sees a
// single late tick, and then reads the data that arrived meanwhile before the next tick.
func TestWatchdog(t *testing.T) {
	useRealLimits(t)
	var w watchdog
	for range maxSilentTicks - 1 {
		if w.tick(maxSilentTicks) {
			t.Fatal("dead too early")
		}
	}
	w.noteActivity()
	for i := range maxSilentTicks {
		if w.tick(maxSilentTicks) {
			t.Fatalf("dead %d ticks after a sign of life", i)
		}
	}
	if !w.tick(maxSilentTicks) {
		t.Error("alive without a sign of life")
	}
}

// A node must report its last durable commit with the next raft messages, and with the
// answer to a ping if there are none. It must report the last known commit of the peer in
// its Hello.
func TestPeersHearOfCommits(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, n network) {
		heard, alive, known := make(chan string, 1000), make(chan uint64, 1000), make(chan uint64, 1000)
		receiver := &fakeHandler{
			heard:     func(of uint64) (commit, boot uint64) { return 10 * of, of },
			committed: func(by Hello, commit uint64) { heard <- fmt.Sprintf("%d of %d", commit, by.Boot) },
			answered:  func(by Hello, _ time.Duration) { alive <- by.Boot },
		}
		writer := &fakeHandler{checkPeer: func(h Hello) error {
			known <- h.HeardCommit
			return nil
		}}
		writer.synced.Store(7)
		nodes := startNodes(t, n, receiver, writer)
		expect(t, heard, "7 of 2")
		if boot := receive(t, "an answer to a ping", alive); boot != 2 {
			t.Errorf("process %d answers", boot)
		}
		if commit := receive(t, "a hello", known); commit != 20 {
			t.Errorf("reported commit %d as known", commit)
		}
		writer.synced.Store(8)
		nodes[1].SendMessages(1, numbered(1, 1))
		for receive(t, "commit 8", heard) != "8 of 2" {
		}
	})
}
