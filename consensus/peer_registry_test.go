package consensus

import (
	"errors"
	"testing"
	"time"

	"lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
	"lockd/consensus/transport"
)

// A node's disk fails when another node first connects. The other one must not be refused
// for that, because a refused node ends.
func TestFailingDiskRefusesNobody(t *testing.T) {
	store := memstore.New()
	members := map[NodeID]Peer{1: {Name: "n1"}, 2: {Name: "n2"}}
	r, err := OpenPeerRegistry(store, "n1", 1, 1, "", members, nil)
	if err != nil {
		t.Fatal(err)
	}
	full := errors.New("no space left on device")
	store.InjectFaults(func(memstore.Failpoint) error { return full })
	if _, err := r.AcceptPeer(0, transport.Hello{Name: "n2", Node: 2, StoreID: "x", Boot: 1}); !errors.Is(err, full) || !errors.Is(err, transport.ErrNotKnownYet) {
		t.Errorf("%v", err)
	}
}

// While this node was down, other nodes have joined, and one was removed. This node must
// accept the members in any order, and refuse the removed node.
func TestNodeThatJoinedMeanwhileIsAccepted(t *testing.T) {
	members := map[NodeID]Peer{1: {Name: "n1"}, 2: {Name: "n2"}}
	r, err := OpenPeerRegistry(memstore.New(), "n1", 1, 1, "c", members, nil)
	if err != nil {
		t.Fatal(err)
	}
	hello := func(name string, id uint64) transport.Hello {
		return transport.Hello{ClusterID: "c", Name: name, Node: id, StoreID: name, PeerListen: name, Boot: id}
	}
	for _, h := range []transport.Hello{hello("n5", 5), hello("n4", 4), hello("n3", 3)} {
		if newcomer, err := r.AcceptPeer(0, h); !newcomer || err != nil {
			t.Errorf("%s: %v, %v", h.Name, newcomer, err)
		}
	}
	if gone := r.SetMembers(nil, map[NodeID]string{4: "n4"}); len(gone) != 1 || gone[0] != 4 {
		t.Errorf("links to %v are to end", gone)
	}
	if _, err := r.AcceptPeer(0, hello("n4", 4)); err == nil {
		t.Error("a removed node is accepted")
	}
	if _, err := r.AcceptPeer(0, hello("n5", 5)); err != nil {
		t.Error(err)
	}
}

// An initial member does not know the cluster's id yet, and learns it from another
// initial member. After that, it must accept nodes that have joined this cluster, and
// refuse those of other clusters.
func TestFounderAcceptsNodesThatJoinedBeforeItStarted(t *testing.T) {
	members := map[NodeID]Peer{1: {Name: "n1"}, 2: {Name: "n2"}}
	r, err := OpenPeerRegistry(memstore.New(), "n1", 1, 1, "", members, nil)
	if err != nil {
		t.Fatal(err)
	}
	joined := transport.Hello{ClusterID: "c", Name: "n3", Node: 3, StoreID: "n3", PeerListen: "n3", Boot: 3}
	if _, err := r.AcceptPeer(0, joined); err == nil {
		t.Error("a node of an unknown cluster is accepted")
	}
	if _, err := r.AcceptPeer(0, transport.Hello{ClusterID: "c", Name: "n2", Node: 2, StoreID: "n2", Boot: 2}); err != nil {
		t.Error(err)
	}
	stranger := joined
	stranger.ClusterID = "d"
	if _, err := r.AcceptPeer(0, stranger); err == nil {
		t.Error("a node of another cluster is accepted")
	}
	if newcomer, err := r.AcceptPeer(0, joined); !newcomer || err != nil {
		t.Errorf("a node that has joined is refused: %v", err)
	}
}

// A member restarts with a new address, which the other nodes can only learn from its
// hello. They must use it from then on.
func TestMemberThatHasMovedIsReached(t *testing.T) {
	r, err := OpenPeerRegistry(memstore.New(), "n1", 1, 1, "c", map[NodeID]Peer{1: {Name: "n1", Addr: "a"}, 2: {Name: "n2", Addr: "old"}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	h := transport.Hello{ClusterID: "c", Name: "n2", Node: 2, StoreID: "x", PeerListen: "old"}
	if changed, err := r.AcceptPeer(0, h); changed || err != nil {
		t.Errorf("%v, %v", changed, err)
	}
	h.PeerListen = "new"
	if changed, err := r.AcceptPeer(0, h); !changed || err != nil || r.Members()[2].Addr != "new" {
		t.Errorf("%v, %v, %v", changed, err, r.Members())
	}
	h.PeerListen, h.StoreID = "elsewhere", "y"
	if _, err := r.AcceptPeer(0, h); err == nil || r.Members()[2].Addr != "new" {
		t.Errorf("a stranger's address is taken: %v, %v", err, r.Members())
	}
}

// The list of members can be older than the address of a process that is connected. A new node
// would never be reached, because it gets the list from this one.
func TestAddressOfAConnectedProcessIsKept(t *testing.T) {
	r, err := OpenPeerRegistry(memstore.New(), "n1", 1, 1, "c", map[NodeID]Peer{1: {Name: "n1", Addr: "a"}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	h := transport.Hello{ClusterID: "c", Name: "n2", Node: 2, Boot: 7, StoreID: "x", PeerListen: "new"}
	if changed, err := r.AcceptPeer(0, h); !changed || err != nil {
		t.Errorf("%v, %v", changed, err)
	}
	setOld := func(want string) {
		t.Helper()
		r.SetMembers(map[NodeID]Peer{1: {Name: "n1", Addr: "a"}, 2: {Name: "n2", Addr: "old"}}, nil)
		if got := r.Members()[2].Addr; got != want {
			t.Errorf("n2 is reached at %q, want %q", got, want)
		}
	}
	setOld("old") // the node can have moved since its hello
	if !r.ProcessConnected(h) {
		t.Error("the old address is not replaced")
	}
	setOld("new")
	r.ProcessDisconnected(h.Boot)
	setOld("old")
}

// A founder that has lost its disk does not know the nodes that joined later, which may have the only data.
func TestEmptyFounderDoesNotExpelASurvivor(t *testing.T) {
	r, err := OpenPeerRegistry(memstore.New(), "n1", 1, 1, "", peers("n1", "n2", "n3"), nil)
	if err != nil {
		t.Fatal(err)
	}
	h := transport.Hello{ClusterID: "c", Name: "n5", Node: 5, StoreID: "n5", Boot: 5, PeerListen: "a"}
	if _, err := r.AcceptPeer(0, h); !errors.Is(err, transport.ErrNotKnownYet) {
		t.Errorf("the survivor gets %v", err)
	}
}

// A certificate proves the name of a node, but not its raft id. A removed node or a member
// must not become another node by a new raft id.
func TestProvenNameIsOneNode(t *testing.T) {
	r, err := OpenPeerRegistry(memstore.New(), "n1", 1, 1, "c", peers("n1", "n2"), map[NodeID]string{3: "n3"})
	if err != nil {
		t.Fatal(err)
	}
	r.namesAreProven = true
	for _, name := range []string{"n2", "n3", "n4"} {
		accepted := name == "n4"
		h := transport.Hello{ClusterID: "c", Name: name, Node: 9, StoreID: name, Boot: 9, PeerListen: "a"}
		if _, err := r.AcceptPeer(0, h); (err == nil) != accepted || err != nil && !errors.Is(err, transport.ErrNotKnownYet) {
			t.Errorf("%s with a new raft id: %v", name, err)
		}
	}
	if _, err := r.AcceptPeer(0, transport.Hello{ClusterID: "c", Name: "n2", Node: 1, StoreID: "n2", Boot: 2}); err == nil {
		t.Error("n2 is accepted under the raft id of n1")
	}
}

// All peers have rejoined while this node was down, so none that it knows can tell it of their new ids.
func TestMemberWithoutALeaderAcceptsRejoinedPeers(t *testing.T) {
	r, err := OpenPeerRegistry(memstore.New(), "n1", 1, 1, "c", peers("n1", "n2"), map[NodeID]string{3: "n3"})
	if err != nil {
		t.Fatal(err)
	}
	r.namesAreProven = true
	for _, hasLeader := range []bool{true, false} {
		r.hearsOfNewMembers = func() bool { return hasLeader }
		for id, name := range map[uint64]string{8: "n2", 9: "n3"} {
			h := transport.Hello{ClusterID: "c", Name: name, Node: id, StoreID: name, Boot: id, PeerListen: "a"}
			if _, err := r.AcceptPeer(0, h); (err != nil) != hasLeader {
				t.Errorf("with a leader: %t; %s with a new raft id: %v", hasLeader, name, err)
			}
		}
	}
	if _, err := r.AcceptPeer(0, transport.Hello{ClusterID: "c", Name: "n3", Node: 3, StoreID: "s", Boot: 3}); err == nil {
		t.Error("the removed node is accepted")
	}
}

func TestOneMemberReportsARemoval(t *testing.T) {
	r, err := OpenPeerRegistry(memstore.New(), "n3", 3, 1, "c", peers("n1", "n2", "n3"), nil)
	if err != nil {
		t.Fatal(err)
	}
	const released = `node "n3" (raft id 3) was removed from the cluster: ` +
		"to be part of it again, it joins with an empty data directory"
	if !r.IsNoticeOfRemoval(1, released) {
		t.Error("the text of released nodes does not count")
	}
	if r.IsNoticeOfRemoval(9, released) || r.IsNoticeOfRemoval(1, describeRemoval("n3", 2)) {
		t.Error("the word of a stranger counts, or that about another node")
	}
}

// peers returns members with these names and the raft ids 1, 2 and so on.
func peers(names ...string) map[NodeID]Peer {
	members := make(map[NodeID]Peer)
	for i, name := range names {
		members[NodeID(i+1)] = Peer{Name: name}
	}
	return members
}

// A node starts on an older copy of its disk. The first peer that has heard of a later
// commit must reveal that, even after many restarts and writes. With its newest data, the
// node is accepted.
func TestDiskThatWentBack(t *testing.T) {
	disk := memstore.New()
	open := func(s *memstore.Store, boot uint64) *PeerRegistry {
		t.Helper()
		r, err := OpenPeerRegistry(s, "n2", 2, boot, "c", peers("n1", "n2"), nil)
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	write := func(s *memstore.Store) {
		t.Helper()
		if err := s.SetNodeRecord("lock", []byte("granted")); err != nil {
			t.Fatal(err)
		}
	}
	reporter := NewPeerCommits(memstore.New())
	greeting := func() transport.Hello {
		c := reporter.LastCommitOf(2)
		return transport.Hello{ClusterID: "c", Name: "n1", Node: 1, Boot: 1, StoreID: "x", HeardCommit: c.CommitNumber, HeardBoot: c.Boot}
	}
	open(disk, 20)
	copied := disk.CopyDurable()
	write(disk)
	reporter.RecordCommit(2, storage.StoreCommitID{CommitNumber: disk.LastSyncedCommit(), Boot: 20})

	disk = disk.Crash(0)
	if _, err := open(disk, 21).AcceptPeer(0, greeting()); err != nil {
		t.Errorf("with all its data: %v", err)
	}
	early, alone := copied.CopyDurable(), copied.CopyDurable()
	refused := func(s *memstore.Store, boot uint64) {
		t.Helper()
		for start := range uint64(2 * maxBootRecords) { // as by a supervisor
			var lost *LostCommitsError
			if _, err := open(s, boot+start).AcceptPeer(0, greeting()); !errors.As(err, &lost) || !errors.Is(err, transport.ErrNotKnownYet) {
				t.Fatalf("start %d on a copy that has %d commits by now: %v", start+1, s.LastSyncedCommit(), err)
			}
			write(s)
			s = s.Crash(0)
		}
	}
	refused(copied, 30)
	reporter.RecordCommit(2, storage.StoreCommitID{CommitNumber: disk.LastSyncedCommit(), Boot: 21}) // the copy does not know process 21
	refused(early, 30)
	for boot := uint64(30); alone.LastSyncedCommit() <= 2*disk.LastSyncedCommit(); boot++ { // no peer is there
		open(alone, boot)
		write(alone)
		alone = alone.Crash(0)
	}
	refused(alone, 60)
	for boot := uint64(40); boot < 40+2*maxBootRecords; boot++ {
		if _, err := open(disk, boot).AcceptPeer(0, greeting()); err != nil {
			t.Fatalf("start %d with all its data, and a peer that was away: %v", boot-39, err)
		}
	}
}

// A node has learned from a peer that its disk went back to an earlier state, and
// restarts while that peer is down. It must accept no other peer until that one reports
// that no commit is missing.
func TestDiskThatWentBackWaitsForThePeerThatKnows(t *testing.T) {
	store := memstore.New()
	check := func(boot uint64, hellos ...transport.Hello) (err error) {
		t.Helper()
		r, err := OpenPeerRegistry(store, "n2", 2, boot, "c", peers("n1", "n2", "n3"), nil)
		if err != nil {
			t.Fatal(err)
		}
		for _, h := range hellos {
			_, err = r.AcceptPeer(0, h)
		}
		return err
	}
	reporter := transport.Hello{ClusterID: "c", Name: "n1", Node: 1, Boot: 1, StoreID: "x", HeardCommit: 1 << 40, HeardBoot: 7}
	other := transport.Hello{ClusterID: "c", Name: "n3", Node: 3, Boot: 3, StoreID: "y"}
	var lost *LostCommitsError
	if err := check(20, other); err != nil {
		t.Errorf("before anybody knows: %v", err)
	}
	if err := check(21, reporter); !errors.As(err, &lost) {
		t.Errorf("the peer that reported the lost commit: %v", err)
	}
	if err := check(22, other); !errors.Is(err, transport.ErrNotKnownYet) || errors.As(err, &lost) {
		t.Errorf("another peer, while the reporting one is down: %v", err)
	}
	reporter.HeardCommit, reporter.HeardBoot = 1, 20
	if err := check(23, reporter, other); err != nil {
		t.Errorf("another peer, after a false alarm: %v", err)
	}
	if err := check(24, other); err != nil {
		t.Errorf("the false alarm comes back: %v", err)
	}
}

// A virtual machine goes back to a snapshot of its memory and disk. The process then
// lacks commits that it has made itself, and must notice that.
func TestMachineThatWentBackWithItsMemory(t *testing.T) {
	store := memstore.New()
	r, err := OpenPeerRegistry(store, "n2", 2, 20, "c", peers("n1", "n2"), nil)
	if err != nil {
		t.Fatal(err)
	}
	h := transport.Hello{ClusterID: "c", Name: "n1", Node: 1, Boot: 1, StoreID: "x", HeardCommit: store.LastSyncedCommit(), HeardBoot: 20}
	if _, err := r.AcceptPeer(0, h); err != nil {
		t.Errorf("with all its data: %v", err)
	}
	h.HeardCommit = store.LastSyncedCommit() + 1
	var lost *LostCommitsError
	if _, err := r.AcceptPeer(0, h); !errors.As(err, &lost) {
		t.Errorf("it goes on: %v", err)
	}
}

// A process with the identity of a living peer must not end this node by reporting a lost
// commit.
func TestNonMemberCannotReportLostCommits(t *testing.T) {
	r, err := OpenPeerRegistry(memstore.New(), "n2", 2, 20, "c", peers("n1", "n2"), nil)
	if err != nil {
		t.Fatal(err)
	}
	peer := transport.Hello{ClusterID: "c", Name: "n1", Node: 1, Boot: 1, StoreID: "x"}
	if _, err := r.AcceptPeer(0, peer); err != nil {
		t.Fatal(err)
	}
	r.PingAnswered(time.Second, peer)
	stranger := peer
	stranger.Boot, stranger.HeardCommit, stranger.HeardBoot = 2, 1<<60, 7
	var lost *LostCommitsError
	if _, err := r.AcceptPeer(time.Second, stranger); err == nil || errors.As(err, &lost) {
		t.Errorf("the node is told to end: %v", err)
	}
}

// A node that is killed still knows the commits of its peers.
func TestCommitsOfPeersAreKept(t *testing.T) {
	store := memstore.New()
	p := NewPeerCommits(store)
	if p.TakeUnpersisted() != nil {
		t.Error("there are commits to store already")
	}
	later := storage.StoreCommitID{CommitNumber: 5, Boot: 9}
	p.RecordCommit(2, later)
	p.RecordCommit(2, storage.StoreCommitID{CommitNumber: 4, Boot: 9}) // an older message that arrives late
	if err := store.SetPeerCommits(p.TakeUnpersisted()); err != nil {
		t.Fatal(err)
	}
	if p.TakeUnpersisted() != nil {
		t.Error("the commits are stored twice")
	}
	if got := NewPeerCommits(store).LastCommitOf(2); got != later {
		t.Errorf("%+v became %+v", later, got)
	}
}

// Of two processes with the same data, the second one is refused while the first one is
// alive, and accepted after the first one has ended.
func TestSecondProcessWithTheSameData(t *testing.T) {
	r, err := OpenPeerRegistry(memstore.New(), "n1", 1, 1, "c", peers("n1", "n2"), nil)
	if err != nil {
		t.Fatal(err)
	}
	hello := func(boot uint64) transport.Hello {
		return transport.Hello{ClusterID: "c", Name: "n2", Node: 2, StoreID: "x", Boot: boot}
	}
	check := func(now time.Duration, boot uint64, want string) {
		t.Helper()
		got := "accepted"
		if _, err := r.AcceptPeer(now, hello(boot)); errors.Is(err, transport.ErrNotKnownYet) {
			got = "asked to try again"
		} else if err != nil {
			got = "refused"
		}
		if got != want {
			t.Errorf("at %s process %d is %s, and should be %s", now, boot, got, want)
		}
	}
	const s = time.Second
	check(0, 20, "accepted")
	r.PingAnswered(10*s, hello(20))
	check(10*s+s/10, 21, "asked to try again") // process 20 may just have been killed
	r.PingAnswered(10*s+s/20, hello(20))       // the answer to an earlier ping
	check(10*s+s/5, 21, "asked to try again")
	r.PingAnswered(10*s+s/4, hello(20))
	check(10*s+s/3, 21, "refused")
	check(10*s+s/3, 20, "accepted")
	check(12*s, 22, "accepted") // process 20 does not answer
	r.PingAnswered(12*s, hello(22))
	check(12*s, 23, "asked to try again")
	r.ProcessDisconnected(22)
	check(12*s, 23, "accepted")
}

// A node that joined later has never seen the first data directory of an older member. It
// knows that directory's id from the cluster, and must refuse an empty disk under the old
// raft id.
func TestEmptyDiskUnderAnOldIDIsRefusedByNewerNodes(t *testing.T) {
	members := peers("n1", "n2", "n3")
	members[2] = Peer{Name: "n2", Addr: "a", StoreID: "old"}
	r, err := OpenPeerRegistry(memstore.New(), "n3", 3, 1, "c", members, nil)
	if err != nil {
		t.Fatal(err)
	}
	h := transport.Hello{Name: "n2", Node: 2, StoreID: "new", Boot: 1, PeerListen: "b"}
	if _, err := r.AcceptPeer(0, h); err == nil {
		t.Error("the process is accepted")
	}
	h.StoreID = "old"
	if _, err := r.AcceptPeer(0, h); err != nil || r.Members()[2] != (Peer{Name: "n2", Addr: "b", StoreID: "old"}) {
		t.Errorf("%v, %+v", err, r.Members()[2])
	}
}

// A removed node still counts itself as a member. It must end when most of the others refuse it, even if they are
// only half of all members.
func TestNodeEndsWhenMostOtherMembersRefuseIt(t *testing.T) {
	names := []string{"n1", "n2", "n3", "n4", "n5"}
	for members, needed := range map[int]int{3: 2, 4: 2, 5: 3} {
		r, err := OpenPeerRegistry(memstore.New(), "n1", 1, 1, "c", peers(names[:members]...), nil)
		if err != nil {
			t.Fatal(err)
		}
		for refusals := 1; refusals <= needed; refusals++ {
			if ends, _ := r.RefusedByPeer(NodeID(1 + refusals)); ends != (refusals == needed) {
				t.Errorf("%d members, %d refusals: the node ends: %v", members, refusals, ends)
			}
		}
	}
}

// A hello that may be meant for another node has the commits of another store. It must neither end this node nor
// hide a real loss.
func TestMisdirectedHelloSaysNothingAboutCommits(t *testing.T) {
	r, err := OpenPeerRegistry(memstore.New(), "n2", 2, 20, "c", peers("n1", "n2", "n3"), nil)
	if err != nil {
		t.Fatal(err)
	}
	certain := transport.Hello{ClusterID: "c", Name: "n1", Node: 1, Boot: 1, StoreID: "x", HeardCommit: 1 << 40, HeardBoot: 7}
	doubtful := certain
	doubtful.MayBeMisdirected = true
	if _, err := r.AcceptPeer(0, doubtful); err != nil {
		t.Errorf("the commits of another node: %v", err)
	}
	if _, err := r.AcceptPeer(0, certain); !errors.As(err, new(*LostCommitsError)) {
		t.Errorf("a real loss: %v", err)
	}
	doubtful.HeardCommit, doubtful.HeardBoot = 0, 0
	if _, err := r.locatePeer(0, doubtful); err != nil {
		t.Error(err)
	}
	for _, h := range []transport.Hello{doubtful, {ClusterID: "c", Name: "n3", Node: 3, Boot: 3, StoreID: "y"}} {
		if _, err := r.AcceptPeer(0, h); !errors.Is(err, transport.ErrNotKnownYet) {
			t.Errorf("%s after the loss: %v", h.Name, err)
		}
	}
}

// A search must take only the addresses of members.
func TestOnlyMembersAreLocated(t *testing.T) {
	members := map[NodeID]Peer{1: {Name: "n1", Addr: "a"}, 2: {Name: "n2", Addr: "b", StoreID: "x"}}
	r, err := OpenPeerRegistry(memstore.New(), "n1", 1, 1, "c", members, map[NodeID]string{3: "n3"})
	if err != nil {
		t.Fatal(err)
	}
	for _, h := range []transport.Hello{
		{ClusterID: "d", Name: "n2", Node: 2, StoreID: "x"},
		{ClusterID: "", Name: "n2", Node: 2, StoreID: "x"},
		{ClusterID: "c", Name: "n2", Node: 2, StoreID: "y"},
		{ClusterID: "c", Name: "n3", Node: 3, StoreID: "z"},
		{ClusterID: "c", Name: "n1", Node: 1, StoreID: r.Hello().StoreID},
	} {
		h.PeerListen = "elsewhere"
		if changed, err := r.locatePeer(0, h); changed || err == nil {
			t.Errorf("%+v: %v, %v", h, changed, err)
		}
	}
	changed, err := r.locatePeer(0, transport.Hello{ClusterID: "c", Name: "n2", Node: 2, StoreID: "x", PeerListen: "a"})
	if !changed || err != nil || r.Members()[2].Addr != "a" {
		t.Errorf("%v, %v, %v", changed, err, r.Members())
	}
}

// A peer whose Hello may be misdirected cannot confirm or withdraw its report of lost commits with it, and
// gets no further. Only a connection to its current address settles the matter.
func TestReporterOfLostCommitsIsDialedAtItsNewAddress(t *testing.T) {
	members := map[NodeID]Peer{1: {Name: "n1", Addr: "old"}, 2: {Name: "n2"}}
	r, err := OpenPeerRegistry(memstore.New(), "n2", 2, 20, "c", members, nil)
	if err != nil {
		t.Fatal(err)
	}
	h := transport.Hello{ClusterID: "c", Name: "n1", Node: 1, Boot: 1, StoreID: "x", HeardCommit: 99, HeardBoot: 7}
	var lost *LostCommitsError
	if _, err := r.AcceptPeer(0, h); !errors.As(err, &lost) {
		t.Fatal(err)
	}
	h.PeerListen, h.MayBeMisdirected = "new", true
	changed, err := r.AcceptPeer(0, h)
	if addr := r.Members()[1].Addr; !changed || addr != "new" || !errors.Is(err, transport.ErrNotKnownYet) {
		t.Errorf("address %q, changed: %v, error: %v", addr, changed, err)
	}
}
