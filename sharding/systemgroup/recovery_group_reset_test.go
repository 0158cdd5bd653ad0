package systemgroup

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

func resetChange(group uint64, lost ...string) *shardpb.Change {
	return &shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_RESET_GROUP, Group: group, Lost: lost, ClosedMs: 10_000, Founders: []uint64{1}, FirstCounter: 1 << 50, Nonce: []byte("reset")}
}

// isOpen tells whether all groups serve their ranges.
func (c *realm) isOpen() bool { return len(c.sys.State.GrantPauses) == 0 }

func queueing(c *shardpb.Change) []byte {
	return shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_QueueChange{QueueChange: &shardpb.QueueChange{Change: c}}})
}

// A group is lost and reset at each step of a change that moves namespaces to it or away from
// it. The change ends, no move stays open, and every range has one owner.
func TestGroupIsResetAtEachStepOfAMove(t *testing.T) {
	const created = 4 // by the change
	for _, lost := range []uint64{1, created} {
		steps := 1
		for strikeAt := 1; strikeAt <= steps; strikeAt++ {
			c := newRealm(t, 3, "n1", "n2", "n3")
			c.fill()
			step, isLost := 0, false
			c.fails = func(id consensus.GroupID, _ routing.ReplicaRequest) (bool, bool) {
				return isLost && uint64(id) == lost, false
			}
			c.each = func() {
				if step++; step < strikeAt || isLost || c.sys.findGroup(lost) == nil {
					return
				}
				isLost = true
				for range 2 { // the request is repeated
					if a := c.entry(queueing(resetChange(lost, "n2"))).(*shardpb.SystemApplied); a.Refused != "" {
						t.Fatalf("step %d: %s", step, a.Refused)
					}
				}
				delete(c.shards, consensus.GroupID(lost))
			}
			change := c.ask(addGroupsChange(1))
			c.runUntil(time.Minute, c.isOpen)
			c.run()
			change = c.sys.findChange(change.Id)
			if !isLost {
				break
			}
			steps = max(steps, min(step, 60))
			if change.State != shardpb.ChangeState_CHANGE_DONE {
				t.Errorf("lost at step %d: the change is %v", strikeAt, change)
			}
			c.mustOwnTheRing(4)
			if c.sys.findGroup(lost) != nil || len(c.sys.State.GrantPauses) > 0 {
				t.Errorf("lost at step %d: group %d is there: %v, pauses %v", strikeAt, lost, c.sys.findGroup(lost), c.sys.State.GrantPauses)
			}
			if t.Failed() {
				return
			}
		}
		if steps < 20 {
			t.Errorf("only %d steps: the test exercised too little", steps)
		}
	}
}

// The time for which a new group is closed begins when all other groups have ended the leases
// with a part in the lost one: until then, these could still be renewed (S1).
// Covers R26.
func TestClosedTimeBeginsWhenLostLeasesHaveEnded(t *testing.T) {
	c := newRealm(t, 3, "n1", "n2", "n3")
	silentUntil := c.now + 30*time.Second
	c.fails = func(id consensus.GroupID, q routing.ReplicaRequest) (bool, bool) {
		return id == 2 && c.now < silentUntil, false
	}
	if a := c.entry(queueing(resetChange(1, "n2"))).(*shardpb.SystemApplied); a.Refused != "" {
		t.Fatal(a.Refused)
	}
	if s := c.sys; s.waitingPause() == nil || !c.topologies.Current().IsClosed(4) || s.closedGroupRefusal() == nil {
		t.Errorf("the new group is not closed: %v", s.State.GrantPauses)
	}
	c.runUntil(time.Minute, c.isOpen)
	if c.now < silentUntil+10*time.Second {
		t.Errorf("the group opens at %v, and another one has ended its leases at %v", c.now, silentUntil)
	}
	if c.topologies.Current().IsClosed(4) {
		t.Error("the group is still closed")
	}
	asked := slices.DeleteFunc(slices.Clone(c.seen), func(what string) bool { return !strings.Contains(what, "EndLostLeases") })
	if len(asked) != 2 {
		t.Errorf("the groups got %v", asked)
	}
}

// A lease with a lock in the lost group can raise its TTL until its home has ended it (S1).
func TestR26DefaultPauseCoversEveryTTLBeforeItBegins(t *testing.T) {
	for _, tt := range []struct {
		order     string
		isDefault bool
		want      time.Duration
	}{
		{"raise reset begin", true, time.Hour},
		{"reset raise begin", true, time.Hour},
		{"reset raise begin begin", true, time.Hour},
		{"reset begin raise", true, time.Minute},
		{"raise reset begin", false, time.Minute},
		{"reset raise begin", false, time.Minute},
	} {
		c := newRealm(t, 3, "n1", "n2", "n3")
		change := resetChange(1, "n2")
		change.ClosedMs, change.FollowsTtlBound = time.Minute.Milliseconds(), tt.isDefault
		for step := range strings.FieldsSeq(tt.order) {
			switch step {
			case "raise":
				raise := &shardpb.RaiseLongestTTL{TtlMs: time.Hour.Milliseconds()}
				op := &shardpb.SystemCommand_RaiseLongestTtl{RaiseLongestTtl: raise}
				c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: op}))
			case "reset":
				c.entry(queueing(change))
			case "begin":
				number := c.sys.State.GrantPauses[0].Number
				begin := &shardpb.ShortenGrantPause{Number: number, LeftMs: change.ClosedMs, Begins: true}
				c.entry(shardpb.MustMarshal(newPauseCommand(begin)))
			}
		}
		if p := c.sys.State.GrantPauses[0]; p.Waits || p.LeftMs != tt.want.Milliseconds() {
			t.Errorf("%+v: the pause has %d ms, and waits: %t", tt, p.LeftMs, p.Waits)
		}
	}
}

// A group is reset at each step of moves between the others. When its successor opens, no lease that had a lock in it
// is alive, not even one that was on its way to another group (S1).
// Covers R26.
func TestResetEndsLeasesThatAreMoving(t *testing.T) {
	const lostNamespace = "shared"
	resetsDuringMoves := 0
	for strikeAt := 1; strikeAt <= 40; strikeAt++ {
		c := newRealm(t, 1, "n1", "n2", "n3")
		var leases []lease.ID
		for i := range 60 {
			home := fmt.Sprint("ns-", i)
			id, cmd := lease.NewID(home, [12]byte{byte(i)}), oneShot(home, "x", realmTTL, 0)
			acquire := cmd.GetAcquire()
			acquire.Lease, acquire.Attempt = id[:], &leasepb.Attempt{Boot: 9, Id: uint64(i + 1), SendCount: 1}
			remote := &leasepb.LockRequest{Namespace: lostNamespace, Lock: home, Permits: 1}
			acquire.Locks = append(acquire.Locks, remote)
			if r := c.command(1, cmd); r.Code != leasepb.Code_OK {
				t.Fatal(r)
			}
			leases = append(leases, id)
		}
		c.ask(addGroupsChange(2))

		step := 0
		c.each = func() {
			if step++; step != strikeAt {
				return
			}
			lost := c.sys.ring.GroupForHash(lease.HashNamespace(lostNamespace))
			if a := c.entry(queueing(resetChange(uint64(lost), "n2"))).(*shardpb.SystemApplied); a.Refused != "" {
				t.Fatalf("step %d: %s", step, a.Refused)
			}
			delete(c.shards, lost)
			c.fails = func(id consensus.GroupID, _ routing.ReplicaRequest) (bool, bool) { return id == lost, false }
			resetsDuringMoves += min(len(c.sys.State.Moves), 1)
		}
		c.ask(addGroupsChange(2))
		c.runUntil(time.Minute, c.isOpen)
		for group, shard := range c.shards {
			for _, id := range leases {
				if _, isAlive := shard.State.Lease(id); isAlive {
					t.Fatalf("reset at step %d: lease %v lives on in group %d without its lock", strikeAt, id, group)
				}
			}
		}
	}
	if resetsDuringMoves < 10 {
		t.Errorf("only %d resets during a move: the test exercised too little", resetsDuringMoves)
	}
}

func TestResetRefusals(t *testing.T) {
	for _, tt := range []struct {
		change *shardpb.Change
		want   string
	}{
		{resetChange(9, "n2"), "there is no data group 9"},
		{resetChange(1, "n9"), `there is no node "n9"`},
		{resetChange(1), "names no lost nodes"},
		{&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_RESET_GROUP, Group: 1, Lost: []string{"n2"}, ClosedMs: 1, Nonce: []byte("x")}, "no node is up"},
	} {
		c := newRealm(t, 3, "n1", "n2", "n3")
		if a := c.entry(queueing(tt.change)).(*shardpb.SystemApplied); !strings.Contains(a.Refused, tt.want) {
			t.Errorf("%v: %q, want %q", tt.change, a.Refused, tt.want)
		}
	}
}
