package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/transport"
)

// await polls until so returns true.
func (c *liveCluster) await(what string, so func() bool) {
	c.t.Helper()
	deadline := time.After(patience)
	look := time.NewTicker(5 * time.Millisecond)
	defer look.Stop()
	for !so() {
		select {
		case <-look.C:
		case <-deadline:
			c.t.Fatalf("it does not come to pass: %s", what)
		}
	}
}

// tellMembers calls SetMembers on all nodes.
func (c *liveCluster) tellMembers() {
	for _, n := range c.nodes {
		n.SetMembers(c.members(), c.removed)
	}
}

// enter starts a node that joins all groups.
func (c *liveCluster) enter(id NodeID) {
	c.t.Helper()
	c.addrs[id] = fmt.Sprint("node-", id)
	c.tellMembers() // a member that does not know the node would refuse it
	c.start(id)
	c.tellMembers()
}

// tryChange asks the leader for a change, once.
func (c *liveCluster) tryChange(group GroupID, change MemberChange) error {
	ch := make(chan error, 1)
	c.leader(group).ChangeMember(MemberChangeRequest{MemberChange: change, Done: func(err error) { ch <- err }})
	return <-ch
}

// change repeats a change until it succeeds: the leader may change, and a learner has to
// catch up.
func (c *liveCluster) change(group GroupID, change MemberChange) {
	c.t.Helper()
	c.await(fmt.Sprintf("%s in group %d", change, group), func() bool {
		err := c.tryChange(group, change)
		switch {
		case errors.Is(err, ErrRemovesLeader):
			for _, v := range c.leader(group).Status().Voters {
				if !slices.Contains(change.Remove, v) && c.nodes[v] != nil {
					c.leader(group).TransferLeader(v)
					break
				}
			}
		case err != nil:
			c.t.Log(err)
		}
		return err == nil
	})
}

// replace deletes a stopped replica, and adds a new one on its node as a learner.
func (c *liveCluster) replace(group GroupID, node NodeID) {
	c.t.Helper()
	id, n := NewReplicaID(node, 1), c.nodes[node]
	c.replicaIDs = map[NodeID]map[GroupID]ReplicaID{node: {group: id}}
	dropErr := n.Node.store.DropGroup(uint64(group))
	if _, err := n.StartReplica(group, id, nil, &listMachine{}); err != nil || dropErr != nil {
		c.t.Fatal(dropErr, err)
	}
	c.change(group, MemberChange{AddLearners: []ReplicaID{id}})
}

// has reports whether a replica has applied a proposal.
func (c *liveCluster) has(id NodeID, group GroupID, data string) bool {
	g := c.nodes[id].Group(group)
	ch := make(chan any, 1)
	g.QueryStale(data, func(r any, _ error) { ch <- r })
	return <-ch == true
}

func TestClusterGrowsShrinksAndHeals(t *testing.T) {
	c := newLiveCluster(t, 1)
	const group = GroupID(1)
	for id := NodeID(2); id <= 5; id++ {
		c.mustPropose(group, fmt.Sprint("before ", id))
		c.enter(id)
		c.change(group, addLearner(id))
		c.change(group, promote(id))
	}
	c.mustPropose(group, "five")
	c.await("all have all", func() bool {
		for id := range c.nodes {
			if !c.has(id, group, "before 2") || !c.has(id, group, "five") {
				return false
			}
		}
		return true
	})
	c.await("progress is told", func() bool {
		p := c.leader(group).Progress()
		return len(p) == 4 && !slices.ContainsFunc(p, func(p PeerProgress) bool { return !p.RecentlyActive || p.EntriesBehind > 0 })
	})

	// Two nodes leave the group. One dies and is replaced.
	for _, id := range []NodeID{5, 4} {
		c.change(group, remove(id))
		if err := c.nodes[id].StopReplica(group); err != nil {
			t.Fatal(err)
		}
		if c.nodes[id].Group(group) != nil {
			t.Error("the replica is still there")
		}
	}
	c.mustPropose(group, "three")
	dead := NodeID(2)
	c.stop(dead)
	c.mustPropose(group, "one is dead")
	c.replace(group, 5)
	c.change(group, promote(5))
	c.change(group, remove(dead))
	m := c.leader(group).Status()
	slices.Sort(m.Voters)
	if !slices.Equal(m.Voters, []NodeID{1, 3, 5}) {
		t.Errorf("voters %v", m.Voters)
	}
	c.mustPropose(group, "healed")
	c.await("the one that came back has all", func() bool { return c.has(5, group, "healed") && c.has(5, group, "before 2") })
	for _, id := range []NodeID{1, 3, 5} {
		c.stop(id)
		c.start(id)
	}
	if c.query(group, "healed") != true || c.query(group, "before 3") != true {
		t.Error("entries are lost after a restart")
	}
}

// A replica that joins a group is still there after a restart, with and without data.
func TestJoiningReplicaSurvivesRestarts(t *testing.T) {
	c := newLiveCluster(t, 1)
	c.mustPropose(1, "first")
	c.enter(2)
	restart := func() {
		c.stop(2)
		c.start(2)
		c.tellMembers()
	}
	restart()
	if st := c.nodes[2].Group(1).Status(); len(st.Voters) > 0 {
		t.Errorf("a replica that was never added: %+v", st)
	}
	c.change(1, addLearner(2))
	c.await("it has the first entry", func() bool { return c.has(2, 1, "first") })
	restart()
	if !c.has(2, 1, "first") {
		t.Error("entries are lost after the restart")
	}
	c.mustPropose(1, "second")
	c.await("it has the second entry", func() bool { return c.has(2, 1, "second") })
	c.change(1, promote(2))
}

func TestRemovedGroupIsGone(t *testing.T) {
	c := newLiveCluster(t, 3)
	c.mustPropose(1, "first")
	stays := c.leader(1).node.cfg.ID
	id := stays%3 + 1
	n := c.nodes[id]
	c.change(1, remove(id))
	g := n.Group(1)
	if err := n.StopReplica(1); err != nil {
		t.Fatal(err)
	}
	// Requests to the stopped group fail.
	ends := make(chan error, 3)
	g.Propose(Proposal{Done: func(_ any, err error) { ends <- err }})
	g.Query("x", func(_ any, err error) { ends <- err })
	g.ChangeMember(MemberChangeRequest{MemberChange: addLearner(9), Done: func(err error) { ends <- err }})
	for range 3 {
		if err := <-ends; !errors.Is(err, ErrStopped) {
			t.Errorf("got %v", err)
		}
	}
	// R21: a late message does not create the replica again.
	(*transportHandler)(n.Node).ReceiveMessages(uint64(stays), []transport.GroupMessage{
		{Group: 1, Message: raftpb.Message{Type: raftpb.MsgHeartbeat, From: uint64(stays), To: uint64(id), Term: 99}},
	})
	if n.Group(1) != nil {
		t.Error("a message created the replica again")
	}
	if err := n.StopReplica(1); err != nil {
		t.Errorf("once more: %v", err)
	}
	if err := n.StopReplica(77); err != nil {
		t.Errorf("one that never was: %v", err)
	}
	c.mustPropose(1, "without it")
	c.replace(1, id)
	c.change(1, promote(id))
	c.await("it has all", func() bool { return c.has(id, 1, "without it") })
}

func TestRemovedNodeIsRefusedWithAReason(t *testing.T) {
	c := newLiveCluster(t, 3)
	c.mustPropose(0, "first")
	for _, n := range c.nodes {
		if err := n.SetClusterID("here"); err != nil {
			t.Fatal(err)
		}
	}
	told := make(chan error, 3)
	for _, n := range c.nodes {
		c.await("links", func() bool { return linked(n, 2) })
	}
	c.nodes[3].cfg.Fatal = func(err error) { told <- err }
	for group := range GroupID(3) {
		c.change(group, remove(3))
	}
	ended := make(chan error, 1)
	addr := c.addrs[3]
	delete(c.addrs, 3)
	c.removed = map[NodeID]string{3: "n3"}
	for _, id := range []NodeID{1, 2} {
		c.nodes[id].SetMembers(map[NodeID]Peer{1: {Name: "n1", Addr: c.addrs[1]}, 2: {Name: "n2", Addr: c.addrs[2]}}, c.removed)
		if got := c.nodes[id].peerRegistry.Members(); len(got) != 2 {
			t.Errorf("members %v", got)
		}
	}
	c.nodes[1].Call(3, []byte("x"), func(_ []byte, err error) { ended <- err })
	if err := <-ended; !errors.Is(err, ErrUnreachable) {
		t.Errorf("a call to a removed node: %v", err)
	}
	select {
	case err := <-told:
		if !strings.Contains(err.Error(), "was removed from the cluster") {
			t.Errorf("it is told: %v", err)
		}
	case <-time.After(patience):
		t.Fatal("it is not told")
	}
	c.mustPropose(0, "without it")
	// The same after a restart of a member, when node 3 connects to it.
	c.stop(1)
	c.start(1)
	h := transport.Hello{Name: "n3", Node: 3, StoreID: c.nodes[3].StoreID(), Boot: 1, ClusterID: "here"}
	if err := c.nodes[1].acceptPeer(h); err == nil || !strings.Contains(err.Error(), "was removed from the cluster") {
		t.Errorf("after a restart: %v", err)
	}
	c.addrs[3] = addr
}

func linked(n *liveNode, count int) bool {
	for _, p := range n.Transport().PeerStatuses() {
		if p.Connected {
			count--
		}
	}
	return count == 0
}

// A node has just joined, and connects to members that do not know it yet. They must not
// refuse it for good, because a refused node ends.
func TestNewMemberIsAcceptedOnceItIsKnown(t *testing.T) {
	c := newLiveCluster(t, 3)
	c.mustPropose(0, "first")
	for _, n := range c.nodes {
		if err := n.SetClusterID("here"); err != nil {
			t.Fatal(err)
		}
	}
	h := transport.Hello{Name: "n4", Node: 4, StoreID: "new", Boot: 1, ClusterID: "here"}
	if err := c.nodes[1].acceptPeer(h); !errors.Is(err, transport.ErrNotKnownYet) {
		t.Errorf("a node that is not a known member yet: %v", err)
	}
	h.ClusterID = ""
	if err := c.nodes[1].acceptPeer(h); err == nil || errors.Is(err, transport.ErrNotKnownYet) {
		t.Errorf("one that is of no cluster: %v", err)
	}
	c.addrs[4] = c.addrs[1] // node 4 has an address, but no process
	c.tellMembers()
	h.ClusterID = "here"
	if err := c.nodes[1].acceptPeer(h); err != nil {
		t.Errorf("one that is known: %v", err)
	}
	delete(c.addrs, 4)
	c.tellMembers()
	if err := c.nodes[1].acceptPeer(h); err == nil {
		t.Error("a removed node was accepted")
	}
}

func TestProcessJoins(t *testing.T) {
	c := newLiveCluster(t, 1)
	ctx := context.Background()
	var refused *transport.RefusedError
	if _, err := transport.SendJoinRequest(ctx, c.dial, nil, c.addrs[1], []byte("n2")); !errors.As(err, &refused) {
		t.Errorf("by a node that does not accept join requests: %v", err)
	}
	c.stop(1)
	if _, err := transport.SendJoinRequest(ctx, c.dial, nil, c.addrs[1], []byte("n2")); !errors.Is(err, ErrUnreachable) {
		t.Errorf("by a node that does not run: %v", err)
	}
	c.join = func(_ context.Context, _ transport.PeerIdentity, payload []byte) ([]byte, error) {
		if string(payload) != "n2" {
			return nil, fmt.Errorf("the name %q is taken", payload)
		}
		return []byte("you are 2"), nil
	}
	c.start(1)
	if answer, err := transport.SendJoinRequest(ctx, c.dial, nil, c.addrs[1], []byte("n2")); err != nil || string(answer) != "you are 2" {
		t.Errorf("%q, %v", answer, err)
	}
	if _, err := transport.SendJoinRequest(ctx, c.dial, nil, c.addrs[1], []byte("n1")); !errors.As(err, &refused) || !strings.Contains(err.Error(), `"n1" is taken`) {
		t.Errorf("%v", err)
	}
}
