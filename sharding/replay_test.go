package sharding

import (
	"slices"
	"testing"

	"lockd/lease/leasepb"
)

// aKey returns an idempotency key.
func aKey(n byte) *leasepb.IdempotencyKey {
	return &leasepb.IdempotencyKey{Hash: slices.Repeat([]byte{n}, 16), BodyHash: slices.Repeat([]byte{n}, 16)}
}

// R8: each group stores its part of a release under the idempotency key, and a repeated
// release gets the same answer.
func TestR8ReleaseOfAllUnderAKey(t *testing.T) { inBubble(t, testR8ReleaseOfAllUnderAKey) }

func testR8ReleaseOfAllUnderAKey(t *testing.T) {
	nodes := startNodes(t, 3)
	n := nodes[0]
	namespaces := inGroups(t, n)
	got, err := n.ExecuteCommand(t.Context(), allOf(namespaces, "m"))
	if err != nil {
		t.Fatal(err)
	}
	all := func(locks ...*leasepb.ReleaseRef) *leasepb.Command {
		return &leasepb.Command{Key: aKey(1), Op: &leasepb.Command_Release{Release: &leasepb.Release{Lease: got.Lease, Multi: true, Locks: locks}}}
	}
	for range 2 {
		released, err := n.ExecuteCommand(t.Context(), all())
		if err != nil || len(released.Released) != len(namespaces) {
			t.Fatalf("released %v, %v", released, err)
		}
	}
}
