//go:build slow

package load

import (
	"testing"

	"lockd/internal/testing/proc"
)

// The client retries for ten seconds.
func TestGoClientWithoutServer(t *testing.T) {
	if _, err := Run(t.Context(), shortWithGoClient("pair", 2, proc.RefusingAddress(t))); err == nil {
		t.Error("no error without a server")
	}
}
