//go:build docker && browser

package compose

import (
	"testing"

	"lockd/internal/testing/proc"
	"lockd/test/internal/browser"
)

// The nodes listen on all addresses of their containers, and docker publishes them on
// 127.0.0.1. Web pages must not be able to use them there.
func TestComposeClusterAndForeignPages(t *testing.T) {
	url := startCluster(t)[0]
	held := proc.PostJSON(url, "/v1/namespaces/jobs/locks/held/acquire", map[string]any{"ttl": "10m"}).RequireStatus(t, 200)
	browser.RunForeignPages(t, url)
	locks, _ := proc.GetJSON(url, "/v1/namespaces/jobs/locks").RequireStatus(t, 200).Body["locks"].([]any)
	if len(locks) != 1 || locks[0].(map[string]any)["held"] != true || int64(locks[0].(map[string]any)["last_token"].(float64)) != held.NumberField("token") {
		t.Errorf("the locks are %v", locks)
	}
}
