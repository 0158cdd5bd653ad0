//go:build curl

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
)

func TestBenchOnALocalCluster(t *testing.T) {
	t.Parallel()
	b := manual.Blocks(t, "bench/README.md", "Load your own cluster")
	start, bench := b[0], b[1]
	ports := []int{8081, 8082, 8083}
	nodes := newLocalNodes(t, ports,
		"go build ", fmt.Sprintf(`go build -C '%s' -o "$PWD" `, manual.Root(t)),
		"--duration 10s", "--duration 500ms --warmup 100ms")
	nodes.Script("rm lockd") // the page builds its own

	nodes.Run(start)
	for _, port := range ports {
		nodes.awaitReady(port)
	}
	if report := nodes.Run(bench); !strings.Contains(report, "pair") {
		t.Errorf("lockd bench prints\n%s", report)
	}
}
