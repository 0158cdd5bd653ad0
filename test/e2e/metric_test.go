//go:build slow || soak

package e2e

import (
	"bufio"
	"fmt"
	"strings"
	"testing"

	"lockd/internal/testing/proc"
)

// metric returns the sum of all samples with a prefix on a node's metrics page.
func metric(t *testing.T, url, name string) (sum float64) {
	t.Helper()
	page, err := proc.OpenStream(t.Context(), url, "/metrics", "")
	if err != nil {
		t.Fatal(err)
	}
	defer page.Close()
	lines := bufio.NewScanner(page)
	for lines.Scan() {
		if line := lines.Text(); strings.HasPrefix(line, name) {
			var v float64
			if _, err := fmt.Sscan(line[strings.LastIndexByte(line, ' ')+1:], &v); err != nil {
				t.Fatal(err)
			}
			sum += v
		}
	}
	if lines.Err() != nil {
		t.Fatal(lines.Err())
	}
	return sum
}
