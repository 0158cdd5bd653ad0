package systemgroup

import (
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"lockd/internal/formats"
	"lockd/lease"
	"lockd/sharding/shardpb"
)

// nextStepOf returns what the controller says about a node, or "" if it is not silent.
func (c *realm) nextStepOf(node uint64) string {
	for _, s := range c.sys.Query(c.now, c.now, &shardpb.ChangesQuery{WithSilences: true}).(*shardpb.Changes).Silences {
		if s.Node == node {
			return s.NextStep
		}
	}
	return ""
}

func TestDeadNodeLeavesOnlyIfNobodyNeedsIt(t *testing.T) {
	const after = 20 * time.Second
	for name, tt := range map[string]struct {
		zones                     string
		replaceAfter, removeAfter time.Duration
		replicas                  uint32
		down                      []uint64
		staysBecause              string // empty: the last node leaves
	}{
		"replaced":           {"abcc", after, after, 3, []uint64{4}, ""},
		"off":                {"abcc", after, 0, 3, []uint64{4}, "until it returns or you remove it"},
		"no spare":           {"abc", after, after, 3, []uint64{3}, "no other node can take them"},
		"never replaced":     {"abcc", 0, after, 3, []uint64{4}, "--replace-after is 0"},
		"not replaced yet":   {"abcc", time.Hour, after, 3, []uint64{4}, "move to other nodes in 5"},
		"not long enough":    {"abcc", after, time.Hour, 3, []uint64{4}, "leaves the cluster in 5"},
		"its zone is away":   {"aabbcc", after, after, 3, []uint64{5, 6}, "no other node of its zone"},
		"two would be left":  {"aaa", after, after, 1, []uint64{3}, "fewer than 3"},
		"too few for groups": {"abcab", after, after, 5, []uint64{5}, "no other node can take them"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newZonedRealm(t, tt.zones)
			c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_SET_REPLICAS, Number: tt.replicas})
			last := uint64(len(tt.zones))
			if tt.replicas == 1 { // or its groups would die with it
				c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_DRAIN_NODE, Name: c.sys.findNode(last).Name})
			}
			if step := c.nextStepOf(last); step != "" {
				t.Errorf("about a node that is up: %q", step)
			}
			c.sys.config.ReplaceAfter, c.sys.config.RemoveAfter, c.down = tt.replaceAfter, tt.removeAfter, tt.down
			c.leadAllGroupsBy(1)
			c.idle(2 * time.Minute)
			isMember, step := c.sys.findNode(last) != nil, c.nextStepOf(last)
			if isMember != (tt.staysBecause != "") || !strings.Contains(step, tt.staysBecause) {
				t.Errorf("member: %t, next step: %q; want %q", isMember, step, tt.staysBecause)
			}
		})
	}
}

func TestFirstNodeOfAReturningZoneGetsNobodyRemoved(t *testing.T) {
	const after = time.Minute
	var log strings.Builder
	c := newZonedRealm(t, "aabbcc")
	c.sys.config.ReplaceAfter, c.sys.config.RemoveAfter, c.sys.config.Logger = 10*time.Second, after, zerolog.New(&log)
	c.down = []uint64{5, 6}
	c.leadAllGroupsBy(1)
	c.idle(3 * after)
	c.down = []uint64{6}
	c.idle(after)
	if step := c.nextStepOf(6); !strings.Contains(step, "its zone has been back") || log.Len() > 0 {
		t.Fatalf("next step %q, log %q", step, log.String())
	}
	c.runUntil(after, func() bool { return c.sys.findNode(6) == nil })
	if !strings.Contains(log.String(), `"member":"n6"`) {
		t.Errorf("log %q", log.String())
	}
}

func TestNewMemberCountsAsTheReturnOfItsZone(t *testing.T) {
	const after = time.Minute
	c := newZonedRealm(t, "aabbcc")
	c.sys.config.ReplaceAfter, c.sys.config.RemoveAfter = 10*time.Second, after
	c.down = []uint64{5, 6}
	c.leadAllGroupsBy(1)
	c.idle(3 * after)
	emptied := &shardpb.Node{Name: "n5", Nonce: []byte("n5"), Format: lease.Format, Zone: "c"}
	c.vacate(&shardpb.VacateQuery{Add: &shardpb.AddNode{Node: emptied}, Member: 5})
	c.idle(after / 2)
	if step := c.nextStepOf(6); !strings.Contains(step, "its zone has been back") {
		t.Fatalf("next step %q", step)
	}
	c.runUntil(after, func() bool { return c.sys.findNode(6) == nil })
}

func TestCancelledRemovalStaysCancelled(t *testing.T) {
	c := newRealm(t, 4, "n1", "n2", "n3", "n4")
	c.setFormat(formats.Oldest)
	c.sys.config.ReplaceAfter, c.sys.config.RemoveAfter, c.down = 10*time.Second, 30*time.Second, []uint64{4}
	c.leadAllGroupsBy(1)
	c.runUntil(time.Minute, func() bool { return pendingRemoval(c.sys.State, c.sys.findNode(4)) != nil })
	c.cancel(c.sys.currentChange().Id)
	c.run()
	for range MaxFinishedChanges { // the cluster forgets the change itself
		c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_SET_WEIGHT, Name: "n1", Number: 1})
	}
	c.sys.StopLeading()
	c.sys.StartLeading(c.now, c.sys.term+1)
	c.idle(2 * time.Minute)
	if step := c.nextStepOf(4); !strings.Contains(step, "its removal was cancelled") {
		t.Fatalf("next step %q after %v", step, c.sys.lastChange(ChangesReplicas))
	}

	c.down = nil
	c.register(4, "")
	c.idle(time.Minute)
	c.down = []uint64{4}
	c.leadAllGroupsBy(1)
	c.runUntil(2*time.Minute, func() bool { return c.sys.findNode(4) == nil })
}
