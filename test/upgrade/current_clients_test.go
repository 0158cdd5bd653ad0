//go:build upgrade

package upgrade

import (
	"context"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/internal/testing/proc"
	"lockd/test/internal/adapter"
)

// v0.4.0 can change a TTL and end a lease only with the secret in the path. Today's clients fall back to those routes.
func TestCurrentClientsAtAnOlderNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, "--groups", "1")
	c.start(v040.binary(t), c.Nodes...)
	c.awaitFormat(v040.format)
	ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
	defer cancel()

	const ttl = 9 * time.Second // the first renewal is after a third of it
	holds := make(map[adapter.Client]*adapter.Call)
	for _, client := range adapter.Clients {
		if !client.SupportsOlderNodes() {
			continue
		}
		command := adapter.Acquire(0, "holds/"+string(client))
		command.HoldMillis = time.Hour.Milliseconds()
		options := adapter.Options{CommandLine: client.CommandLine(t), Addrs: c.NodeURLs(), Owner: "job", TTL: ttl}
		holds[client] = adapter.Start(t, options).Begin(command)
	}
	for client, call := range holds {
		if _, err := call.AwaitGrant(ctx); err != nil {
			t.Fatalf("%s: %v", client, err)
		}
		id := objects(c.must(get(lockPath("holds", string(client)))).Body["holders"])[0]["lease_id"].(string)
		proc.Eventually(t, patience, string(client)+" has shortened its TTL", func() bool {
			return c.must(get("/v1/leases/" + id)).Body["ttl"] == ttl.String()
		})
		if err := call.Release(ctx); err != nil {
			t.Errorf("%s: %v", client, err)
		}
	}

	lockd := func(secret, line string) string {
		cmd := exec.CommandContext(ctx, proc.BuildBinary(t), strings.Fields(line)...)
		cmd.Env = slices.DeleteFunc(cmd.Environ(), func(v string) bool { return strings.HasPrefix(v, "LOCKD_") })
		cmd.Env = append(cmd.Env, "LOCKD_ADDR="+c.Nodes[0].URL, "LOCKD_LEASE="+secret)
		return strings.TrimSpace(runCommand(t, cmd))
	}
	for _, release := range []string{"release", "release --lock-delay 1ms"} {
		lease := c.must(post("/v1/leases", object{"namespace": "jobs", "ttl": "10m"})).Body
		lockd(lease["lease"].(string), "keepalive")
		lockd(lease["lease"].(string), release)
		if left := c.send(get("/v1/leases/" + lease["lease_id"].(string))); left.Body["code"] != "lease_not_found" {
			t.Errorf("after %s, the lease is %v", release, left.Body)
		}
	}
}
