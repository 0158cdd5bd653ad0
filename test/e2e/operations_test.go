//go:build curl

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// TestOperationsPage follows docs/operations.md on one cluster. A lock that is taken at the start survives all changes.
func TestOperationsPage(t *testing.T) {
	t.Parallel()
	b := manual.Blocks(t, "docs/operations.md", "")
	start, status, join, reshape, drain := b[0], b[1], b[2], b[3], b[4]
	replace, remove, bench, stop := b[5], b[6], b[7], b[8]
	nodes := newLocalNodes(t, []int{8081, 8082, 8083, 8084, 8085},
		"go build ", fmt.Sprintf(`go build -C '%s' -o "$PWD" `, manual.Root(t)),
		"--duration 10s", "--duration 500ms --warmup 100ms")
	nodes.Script("rm lockd") // the page builds its own

	nodes.Run(start)
	for _, port := range []int{8081, 8082, 8083} {
		nodes.awaitReady(port)
	}
	nodes.Run(status)
	nodes.awaitMembers(1+4, "n1", "n2", "n3")
	grant := proc.PostJSON(nodes.urls[8081], acquirePath("jobs", "nightly"), m{"ttl": "1h"}).RequireStatus(t, 200)

	nodes.Run(join)
	nodes.awaitReady(8084)
	nodes.awaitMembers(1+4, "n1", "n2", "n3", "n4")
	nodes.Run(reshape)
	nodes.Script(`wait "$(cat data/n3.pid)"`) // fails unless n3 exits with status 0
	nodes.awaitMembers(1+7, "n1", "n2", "n4")
	nodes.Run(drain)

	nodes.Run(replace)
	url := nodes.awaitReady(8085)
	nodes.awaitMembers(1+7, "n1", "n2", "n4", "n5")
	nodes.Run(remove)
	nodes.awaitMembers(1+7, "n2", "n4", "n5")
	lock := proc.GetJSON(url, lockPath("jobs", "nightly")).RequireStatus(t, 200)
	if got, want := holders(lock), []int64{grant.NumberField("token")}; !slices.Equal(got, want) {
		t.Errorf("the lock is held with the tokens %v, want %v", got, want)
	}

	if report := nodes.Run(bench); !strings.Contains(report, "pair") {
		t.Errorf("lockd bench prints\n%s", report)
	}
	nodes.Run(stop)
}
