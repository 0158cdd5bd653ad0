package systemgroup

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/sharding/shardpb"
)

// newZonedRealm returns a cluster with a node for each letter. The nodes report these letters as their zones after the
// replicas have been placed.
func newZonedRealm(t *testing.T, zones string) *realm {
	var names []string
	for i := range zones {
		names = append(names, fmt.Sprint("n", i+1))
	}
	c := newRealm(t, 12, names...)
	c.sys.config.BalanceAfter = DefaultBalanceAfter
	for i, zone := range zones {
		c.register(uint64(i+1), string(zone))
	}
	return c
}

func (c *realm) register(node uint64, zone string) {
	n := proto.CloneOf(c.sys.findNode(node))
	n.Zone = zone
	c.entry(registering(n))
}

// groupsThatNeedAZone returns the groups that have most of their votes in one zone.
func (c *realm) groupsThatNeedAZone() (groups []consensus.GroupID) {
	for id, m := range c.nodes {
		hasMajority := func(node uint64) bool {
			zone := c.sys.findNode(node).Zone
			return count(m.Voters, func(n uint64) bool { return c.sys.findNode(n).Zone == zone }) > len(m.Voters)/2
		}
		if slices.ContainsFunc(m.Voters, hasMajority) {
			groups = append(groups, id)
		}
	}
	return groups
}

// mustSpreadAndRest checks that any zone may fail after a minute, and that no further change follows.
func (c *realm) mustSpreadAndRest() {
	c.t.Helper()
	c.idle(time.Minute)
	if groups := c.groupsThatNeedAZone(); len(groups) > 0 {
		c.t.Fatalf("the groups %v need a zone after %v", groups, c.sys.State.Changes)
	}
	c.mustRest()
}

func (c *realm) mustRest() {
	c.t.Helper()
	before := len(c.sys.State.Changes)
	c.idle(2 * time.Minute)
	if later := c.sys.State.Changes[before:]; len(later) > 0 {
		c.t.Fatalf("the cluster keeps changing: %v", later)
	}
}

func TestRunningClusterSpreadsOverItsZones(t *testing.T) {
	for _, zones := range []string{"aabc", "aabbcc", "aaabc", "aaabbcc", "aaaaabc"} {
		t.Run(zones, func(t *testing.T) {
			c := newZonedRealm(t, zones)
			if len(c.groupsThatNeedAZone()) == 0 {
				t.Fatal("the groups are spread from the start")
			}
			c.mustSpreadAndRest()
		})
	}
}

func TestClusterWithTooFewZonesComesToRest(t *testing.T) {
	for _, zones := range []string{"aab", "aaaa", "aaabb"} {
		c := newZonedRealm(t, zones)
		c.idle(time.Minute)
		c.mustRest()
	}
}

func TestNothingSpreadsWhileANodeRestarts(t *testing.T) {
	c := newZonedRealm(t, "aabbcc")
	c.sys.config.ReplaceAfter = 10 * time.Minute
	c.down = []uint64{5}
	c.leadAllGroupsBy(1)
	c.mustRest()
	c.down = nil
	c.mustSpreadAndRest()
}

func TestClusterSpreadsAgainWhenAZoneReturns(t *testing.T) {
	c := newZonedRealm(t, "aabbcc")
	c.sys.config.ReplaceAfter = 20 * time.Second
	c.mustSpreadAndRest()
	c.down = []uint64{5, 6}
	c.leadAllGroupsBy(1)
	c.idle(time.Minute)
	if left := c.sys.countDataReplicas(5) + c.sys.countDataReplicas(6); left > 0 {
		t.Fatalf("the zone that is away has %d replicas", left)
	}
	c.mustRest()
	c.down = nil
	c.mustSpreadAndRest()
	if a, b := c.sys.countDataReplicas(5), c.sys.countDataReplicas(6); a != 6 || b != 6 {
		t.Errorf("the nodes of the zone have %d and %d replicas, want 6 each", a, b)
	}
}

func TestCancelledSpreadingIsNotRepeated(t *testing.T) {
	c := newZonedRealm(t, "aabbcc")
	c.runUntil(time.Minute, func() bool { return c.sys.currentChange() != nil })
	c.cancel(c.sys.currentChange().Id)
	c.run()
	c.mustRest()
}

func (c *realm) cancel(change uint64) {
	c.t.Helper()
	cancel := &shardpb.SystemCommand_CancelChange{CancelChange: &shardpb.CancelChange{Change: change}}
	if a := c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: cancel})).(*shardpb.SystemApplied); a.Refused != "" {
		c.t.Fatal(a.Refused)
	}
}

func TestZoneMustBeAName(t *testing.T) {
	n := &shardpb.Node{Id: 2, Name: "n2", Nonce: []byte("key"), Zone: "<b>"}
	if ValidateAddNode(&shardpb.AddNode{Node: n}) == nil || CheckForwarded(2, registering(n)) == nil {
		t.Error("a node may report markup as its zone")
	}
}
