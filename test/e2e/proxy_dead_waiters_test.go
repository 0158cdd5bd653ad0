//go:build browser && soak

package e2e

import (
	"os/exec"
	"testing"

	"lockd/internal/testing/proc"
)

// A proxy responds to the node's probes itself, so it must probe its own clients.
func TestR47ProxiesFindDeadWaiters(t *testing.T) {
	t.Parallel()
	inOwnNetwork(t, func() {
		n := proc.StartCluster(t, proc.Options{NodeCount: 1}).Nodes[0]
		var locks []string
		for _, config := range plainProxyConfigs(t) {
			passesOnClose := config.program == "nginx" || config.isTCP() // see haproxy-sub-path.cfg
			if !config.isDocumented || !passesOnClose {
				continue
			}
			lock := config.name
			proc.PostJSON(n.URL, acquirePath("jobs", lock), m{"ttl": "1h"}).RequireStatus(t, 200)
			url := "http://" + config.start(t, n, n, "") + acquirePath("jobs", lock)
			curl := exec.CommandContext(t.Context(),
				"curl", "-s", "--noproxy", "*", "--interface", privateIP, "-d", `{"wait":"10m"}`, url)
			if err := curl.Start(); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = curl.Wait() }) // reports the kill
			proc.Eventually(t, proc.Patience, lock+" has a waiter", func() bool {
				return queueLength(n.URL, "jobs", lock) == 1
			})
			locks = append(locks, lock)
		}
		if out, err := exec.Command("ip", "address", "del", privateIP+"/32", "dev", "lo").CombinedOutput(); err != nil {
			t.Fatalf("remove the clients' address: %v: %s", err, out)
		}
		for _, lock := range locks {
			proc.Eventually(t, proc.Patience, "the waiter behind "+lock+" is gone", func() bool {
				return queueLength(n.URL, "jobs", lock) == 0
			})
		}
	})
}
