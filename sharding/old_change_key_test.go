package sharding

import (
	"testing"

	"lockd/api"
	"lockd/lease/leasepb"
)

// A retry finds its change under the hashes that any release has stored.
func TestRetriedChangeIsFoundAfterAnUpgrade(t *testing.T) {
	inBubble(t, testRetriedChangeIsFoundAfterAnUpgrade)
}

func testRetriedChangeIsFoundAfterAnUpgrade(t *testing.T) {
	n := startNodes(t, 1)[0]
	queue := func(add int, key *leasepb.IdempotencyKey) (string, error) {
		return n.QueueChange(t.Context(), api.ChangeRequest{Kind: api.AddGroups, Add: add}, key)
	}
	for name, stored := range map[string]struct{ hash, body string }{
		"format 1": {"spelled", "spelled body"},
		"format 4": {"spelled", "canonical body"},
		"format 5": {"canonical", "canonical body"},
	} {
		first, err := queue(1, &leasepb.IdempotencyKey{Hash: []byte(name + stored.hash), BodyHash: []byte(stored.body)})
		if err != nil {
			t.Fatal(err)
		}
		key := &leasepb.IdempotencyKey{
			Hash: []byte(name + "spelled"), BodyHash: []byte("spelled body"),
			CanonicalHash: []byte(name + "canonical"), CanonicalBodyHash: []byte("canonical body"),
		}
		if retried, err := queue(1, key); err != nil || retried != first {
			t.Errorf("%s: the retry of %s got %q, %v", name, first, retried, err)
		}
		key.BodyHash, key.CanonicalBodyHash = []byte("other"), []byte("other")
		if id, err := queue(2, key); err == nil {
			t.Errorf("%s: another request under the same key got %s", name, id)
		}
	}
}
