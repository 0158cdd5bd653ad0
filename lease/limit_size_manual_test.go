package lease

import (
	"fmt"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
)

// The manual's table of capacities is computed from this sentence.
func TestManualHasTheSizeOfALock(t *testing.T) {
	want := fmt.Sprintf("A lock with a lease of its own counts %d bytes", leaseBytes+lockEntryBytes)
	if !strings.Contains(manual.Read(t, "docs/capacity.md"), want) {
		t.Errorf("docs/capacity.md does not say: %s", want)
	}
}

func TestManualHasTheSizesOfKeysAndClosedLocks(t *testing.T) {
	page := strings.Join(strings.Fields(manual.Read(t, "docs/capacity.md")), " ")
	for _, want := range []string{
		fmt.Sprintf("A key counts %d bytes", keyBytes+keyEntryBytes),
		fmt.Sprintf("A closed lock counts %d bytes", lockDelayBytes),
	} {
		if !strings.Contains(page, want) {
			t.Errorf("docs/capacity.md does not say: %s", want)
		}
	}
}
