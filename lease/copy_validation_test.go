package lease

import (
	"testing"

	"lockd/lease/leasepb"
)

// A short hash would panic in Apply, on every replica.
func TestCopyRefusesEachKindOfWrongDeletedKey(t *testing.T) {
	hash := make([]byte, len(KeyHash{}))
	for name, tt := range map[string]struct {
		key     *leasepb.RememberedKeyRef
		isValid bool
	}{
		"right":            {&leasepb.RememberedKeyRef{Hash: hash, HomeHash: 5}, true},
		"short":            {&leasepb.RememberedKeyRef{Hash: hash[1:], HomeHash: 5}, false},
		"outside the move": {&leasepb.RememberedKeyRef{Hash: hash, HomeHash: 10}, false},
	} {
		problem := copyRecords{&leasepb.CopyRecords{
			Move:   &leasepb.Move{Number: 1, Ranges: []*leasepb.HashRange{{First: 1, Last: 9}}},
			Stream: 1, Chunk: []byte{0}, DeletedKeys: []*leasepb.RememberedKeyRef{tt.key},
		}}.validate()
		if (problem == "") != tt.isValid {
			t.Errorf("%s: the problem is %q", name, problem)
		}
	}
}
