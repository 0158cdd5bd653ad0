package sharding

import (
	"testing"
	"time"

	"lockd/api"
)

// A pin exempts a group from the balance of leaders, so a transfer that is refused must log none.
func TestRefusedTransferPinsNothing(t *testing.T) { inBubble(t, testRefusedTransferPinsNothing) }

func testRefusedTransferPinsNothing(t *testing.T) {
	n := startNodes(t, 3)[0]
	lastEntry := func() uint64 {
		t.Helper()
		changes, err := n.queryChanges(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return changes.Index
	}
	drain := api.ChangeRequest{Kind: api.DrainNode, Node: "n3"}
	if _, err := n.QueueChange(t.Context(), drain, nil); err != nil {
		t.Fatal(err)
	}
	within(t, time.Minute, "n3 is drained", func() bool {
		c, err := n.ListChanges(t.Context())
		return err == nil && len(c) > 0 && c[len(c)-1].State == "done"
	})

	before := lastEntry()
	for _, node := range []string{"n9", "n3"} {
		if err := n.TransferLeadership(t.Context(), 1, node); err == nil {
			t.Errorf("%s has taken over", node)
		}
		if after := lastEntry(); after != before {
			t.Fatalf("the refused transfer to %s has logged %d entries", node, after-before)
		}
	}
	if err := n.TransferLeadership(t.Context(), 1, "n2"); err != nil {
		t.Fatal(err)
	}
	if lastEntry() == before {
		t.Error("the transfer to n2 has logged no pin")
	}
}
