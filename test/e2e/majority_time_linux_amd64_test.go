//go:build slow

package e2e

import (
	"net/http"
	"strings"
	"testing"
	"time"

	lockclient "lockd/client"
	"lockd/internal/testing/proc"
)

func TestNodeWithAFastClockSendsCallersElsewhere(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{})
	n1, n2, fast := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	fast.Kill()
	clock := fast.StartWithClock(0)
	fast.AwaitReady(proc.Patience)
	lockd(t, "access", "enable", "--yes", "--data-dir", n1.DataDir, "--addr", n1.URL)
	admin := []string{"--addr", n1.URL, "--token-file", n1.DataDir + "/admin.token"}
	output := lockd(t, append([]string{"access", "token", "job", "lock:jobs", "--ttl", "1h"}, admin...)...)
	token := strings.Fields(output[strings.Index(output, "lockd_"):])[0]
	awaitStatus := func(want int) {
		t.Helper()
		proc.Eventually(t, proc.Patience, "the token gets "+http.StatusText(want), func() bool {
			return proc.SendAs(t.Context(), token, fast.URL, lockclient.Request{Path: "/v1/whoami"}).StatusCode == want
		})
	}
	awaitStatus(http.StatusOK)

	clock.SetOffset(2 * time.Hour)
	awaitStatus(http.StatusServiceUnavailable)
	proc.Eventually(t, proc.Patience, "the log and the status name the clock", func() bool {
		status := lockd(t, append([]string{"cluster", "status"}, admin...)...)
		return strings.Contains(status, "WRONG CLOCK: n3 has a clock that is 2h0m0s ahead") &&
			strings.Count(status, "WRONG CLOCK") == 1 && len(fast.OutputLines("ahead of the majority")) == 1
	})
	clock.SetOffset(0)
	awaitStatus(http.StatusOK)

	// Two nodes that differ cannot tell which of them is wrong.
	clock.SetOffset(2 * time.Hour)
	n2.Kill()
	awaitStatus(http.StatusUnauthorized)
}
