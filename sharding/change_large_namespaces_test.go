package sharding

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/metrics"
	"lockd/sharding/ring"
	"lockd/sharding/shardpb"
)

const testMoveLimit = 20

// moveCheckTest is a cluster with the groups 1 and 2, in which a namespace may move with testMoveLimit records.
type moveCheckTest struct {
	*testing.T
	node  *Node
	check moveCheck
}

func newMoveCheckTest(t *testing.T, n *Node) moveCheckTest {
	check := newMoveCheck(n.Router)
	check.limit = testMoveLimit
	return moveCheckTest{T: t, node: n, check: check}
}

// namespacesOnPath returns namespaces that are in path[0] of two groups, in path[1] of three, and so on.
func namespacesOnPath(count int, path ...consensus.GroupID) (names []string) {
	weights := []ring.GroupWeight{{Group: 1, Weight: 1}}
	var rings []*ring.Ring
	for i := range path {
		weights = append(weights, ring.GroupWeight{Group: consensus.GroupID(i + 2), Weight: 1})
		rings = append(rings, ring.New(weights))
	}
	for i := 0; len(names) < count; i++ {
		name := fmt.Sprint("ns-", i)
		owns := func(r *ring.Ring, id consensus.GroupID) bool { return r.GroupForHash(lease.HashNamespace(name)) == id }
		if slices.EqualFunc(rings, path, owns) {
			names = append(names, name)
		}
	}
	return names
}

// fill adds one lease to a namespace, and locks for the rest of the records.
func (c moveCheckTest) fill(namespace string, records int) {
	id := leaseIn(c.T, c.node, namespace)
	for i := range records - 1 {
		held(c.T, c.node, id, fmt.Sprint(namespace, "/", i))
	}
}

func (c moveCheckTest) mustQueue(req api.ChangeRequest, key *leasepb.IdempotencyKey) string {
	c.Helper()
	id, err := c.node.queueChange(c.Context(), req, key, c.check)
	if err != nil {
		c.Fatalf("%+v: %v", req, err)
	}
	return id
}

func (c moveCheckTest) mustRefuse(req api.ChangeRequest, code api.RefusalCode, says string) {
	c.Helper()
	_, err := c.node.queueChange(c.Context(), req, nil, c.check)
	refused, ok := errors.AsType[*api.RefusedError](err)
	if !ok || refused.Code != code || !strings.Contains(refused.Detail, says) {
		c.Errorf("%+v: %v, want %s with %q", req, err, code, says)
	}
}

func (c moveCheckTest) mustName(req api.ChangeRequest, want ...api.LargeNamespace) {
	c.Helper()
	plan, err := c.node.planChange(c.Context(), req, c.check)
	if err != nil || !slices.Equal(plan.LargeNamespaces, want) {
		c.Errorf("%+v: the plan has %v, %v; want %v", req, plan.LargeNamespaces, err, want)
	}
}

func (c moveCheckTest) awaitDone(id string) (change api.Change) {
	c.Helper()
	within(c.T, time.Minute, "the change is done", func() bool {
		var err error
		change, err = c.node.ReadChange(c.Context(), id)
		return err == nil && change.State == api.ChangeDone
	})
	return change
}

var addOneGroup = api.ChangeRequest{Kind: api.AddGroups, Add: 1}

func TestLargeNamespaceMovesOnlyByForce(t *testing.T) {
	for _, req := range []api.ChangeRequest{addOneGroup, {Kind: api.RemoveGroup, Group: 1}} {
		runInBubble(t, string(req.Kind), func(t *testing.T) {
			c := newMoveCheckTest(t, startNodes(t, 1)[0])
			names := namespacesOnPath(8, 1, 3)
			for i, records := range []int{2, 21, 3, 20, 9, 30, 9, 2} {
				c.fill(names[i], records)
			}
			c.mustName(req,
				api.LargeNamespace{Namespace: names[5], Group: 1, Records: 30},
				api.LargeNamespace{Namespace: names[1], Group: 1, Records: 21})
			c.mustRefuse(req, api.WouldLoseLocks, "would move a namespace of group 1 with 30 locks and leases")
			if changes, err := c.node.ListChanges(t.Context()); err != nil || len(changes) > 0 {
				t.Errorf("the refused change is queued: %v, %v", changes, err)
			}
			req.Force = true
			if change := c.awaitDone(c.mustQueue(req, nil)); !strings.HasSuffix(change.Title(), "by force") {
				t.Errorf("the change is listed as %q", change.Title())
			}
		})
	}
}

func TestSmallNamespacesMoveBesideALargeOne(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newMoveCheckTest(t, startNodes(t, 1)[0])
		c.fill(namespacesOnPath(1, 1, 1)[0], testMoveLimit+1)
		for _, name := range namespacesOnPath(4, 1, 3) {
			c.fill(name, testMoveLimit-1) // the latest acquire has a record too
		}
		c.mustName(addOneGroup)
		key := &leasepb.IdempotencyKey{Hash: []byte("sixteen bytes, 1"), BodyHash: []byte("sixteen bytes, 2")}
		id := c.mustQueue(addOneGroup, key)
		if again := c.mustQueue(addOneGroup, key); again != id {
			t.Errorf("the retry has queued %s after %s", again, id)
		}
		c.awaitDone(id)

		// A new request would be refused now.
		c.fill(namespacesOnPath(1, 2, 2, 4)[0], testMoveLimit+1)
		c.mustRefuse(addOneGroup, api.WouldLoseLocks, "group 2")
		if again := c.mustQueue(addOneGroup, key); again != id {
			t.Errorf("the late retry has queued %s after %s", again, id)
		}
	})
}

func TestNamespaceThatIsLargeInBytes(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newMoveCheckTest(t, startNodes(t, 1)[0])
		NewActivityMonitor(c.node, func() metrics.Latencies { return nil })
		c.check.byteLimit = 3000
		moving := namespacesOnPath(2, 1, 3)
		c.fill(moving[0], 2)
		c.fill(moving[1], testMoveLimit-1)
		c.fill(namespacesOnPath(1, 1, 1)[0], testMoveLimit-1)

		_, err := c.node.queueChange(t.Context(), addOneGroup, nil, c.check)
		if _, ok := errors.AsType[*api.UnavailableError](err); !ok {
			t.Errorf("before the first census, the change gets %v", err)
		}
		var plan api.Plan
		within(t, time.Minute, "the census is taken", func() bool {
			plan, err = c.node.planChange(t.Context(), addOneGroup, c.check)
			return err == nil
		})
		if large := plan.LargeNamespaces; len(large) != 1 || large[0].Namespace != moving[1] || large[0].Bytes <= 3000 {
			t.Errorf("the plan has %v, want only %s", large, moving[1])
		}
		c.mustRefuse(addOneGroup, api.WouldLoseLocks, "group 1 with 19 locks and leases")
		c.check.byteLimit = 50_000
		c.mustQueue(addOneGroup, nil)
	})
}

func TestCensusMayOmitLargeNamespaces(t *testing.T) {
	listed := slices.Repeat([]*shardpb.NamespaceSummary{{Name: "stays", Bytes: 101}}, rankedNamespaces)
	for count, isInDoubt := range map[int]bool{rankedNamespaces - 1: false, rankedNamespaces: true} {
		large, err := moveCheck{byteLimit: 100}.addFromCensus(nil, 1, nil, listed[:count])
		if len(large) > 0 || (err != nil) != isInDoubt {
			t.Errorf("%d large namespaces that stay: %v, %v", count, large, err)
		}
	}
}

// By the current ring, both changes add group 3. It is the second one's group 4 that takes the large namespace.
func TestLargeNamespaceBehindAnotherChange(t *testing.T) {
	for _, isForced := range []bool{false, true} {
		runInBubble(t, fmt.Sprint("forced=", isForced), func(t *testing.T) {
			c := newMoveCheckTest(t, startNodes(t, 1)[0])
			c.fill(namespacesOnPath(1, 1, 1, 4)[0], testMoveLimit+1)
			first := c.mustQueue(api.ChangeRequest{Kind: api.AddGroups, Add: 1, Force: isForced}, nil)
			if isForced {
				c.mustRefuse(addOneGroup, api.ChangeConflict, "the forced change "+first)
			} else {
				c.mustRefuse(addOneGroup, api.WouldLoseLocks, "Wait for change "+first)
			}
		})
	}
}

func TestUnknownSizeDoesNotPassForSmall(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		nodes := startReplicas(t, 3, 1)
		c := newMoveCheckTest(t, nodes[0])
		for _, namespace := range inGroups(t, c.node) {
			c.fill(namespace, 2)
		}
		lost := c.node.Topology().Group(2).Replicas[0]
		i := slices.IndexFunc(nodes, func(n *Node) bool { return uint64(n.core.Self) == lost })
		nodes[i].Close()
		c = newMoveCheckTest(t, nodes[(i+1)%len(nodes)])
		within(t, time.Minute, "the system group has a leader", func() bool {
			_, err := c.node.ListChanges(t.Context())
			return err == nil
		})

		_, err := c.node.queueChange(t.Context(), addOneGroup, nil, c.check)
		unavailable, ok := errors.AsType[*api.UnavailableError](err)
		if !ok || !strings.Contains(unavailable.Reason, "namespaces of group 2") {
			t.Errorf("the change gets %v", err)
		}
		// Neither a forced change nor one of the nodes depends on the group.
		c.mustQueue(api.ChangeRequest{Kind: api.AddGroups, Add: 1, Force: true}, nil)
		c.mustQueue(api.ChangeRequest{Kind: api.RemoveNode, Node: nodes[i].cfg.Name, Force: true}, nil)
	})
}
