package sharding

import (
	"bytes"
	"math"
	"slices"
	"sync"
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// A long wait consists of overlapping requests with one key, at different nodes. Only one of those that get the grant
// counts it, and with the whole wait.
func TestLongWaitCountsOnce(t *testing.T) { inBubble(t, testLongWaitCountsOnce) }

func testLongWaitCountsOnce(t *testing.T) {
	nodes := startNodes(t, 3)
	for i, namespaces := range [][]string{{"one"}, {"a", "b", "c"}} {
		acquire := func(node *Node, namespaces []string, wait time.Duration, key *leasepb.IdempotencyKey) *leasepb.Result {
			op := &leasepb.Acquire{OneShot: &leasepb.NewLease{TtlMs: 600_000}, WaitMs: wait.Milliseconds()}
			for _, namespace := range namespaces {
				op.Locks = append(op.Locks, &leasepb.LockRequest{Namespace: namespace, Lock: "l", Permits: 1})
			}
			cmd := &leasepb.Command{AtUnixMs: time.Now().UnixMilli(), Key: key, Op: &leasepb.Command_Acquire{Acquire: op}}
			result, _ := node.ExecuteCommand(t.Context(), cmd) // the grants are counted below
			return result
		}
		holder := acquire(nodes[0], namespaces[:1], 0, nil)
		hash := bytes.Repeat([]byte{byte(i + 1)}, 16)
		grants := make([]*leasepb.Result, 4)
		var requests sync.WaitGroup
		for round := range grants {
			requests.Go(func() {
				key := &leasepb.IdempotencyKey{Hash: hash, BodyHash: hash, CanonicalHash: hash, CanonicalBodyHash: hash}
				grants[round] = acquire(nodes[round%len(nodes)], namespaces, 5*time.Second, key)
			})
			time.Sleep(2 * time.Second)
		}
		if _, err := nodes[0].ExecuteCommand(t.Context(), &leasepb.Command{
			AtUnixMs: time.Now().UnixMilli(), Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: holder.GetLease()}},
		}); err != nil {
			t.Fatal(err)
		}
		requests.Wait()
		grants = slices.DeleteFunc(grants, func(r *leasepb.Result) bool { return len(r.GetGrants()) == 0 })
		counted := slices.DeleteFunc(slices.Clone(grants), func(r *leasepb.Result) bool { return !lease.IsNewGrant(r) })
		if len(grants) != 2 || len(counted) != 1 || math.Round(float64(counted[0].GetQueuedMs())/1000) != 8 {
			t.Errorf("%v: of %d grants these count, want one after 8 s: %v", namespaces, len(grants), counted)
		}
	}
}
