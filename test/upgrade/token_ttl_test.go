//go:build upgrade

package upgrade

import (
	"encoding/json"
	"os/exec"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/internal/access"
	"lockd/internal/testing/proc"
	"lockd/lease"
)

// A replica of v0.11.0 stores no TTLs of access tokens, so no upgraded node may guess one while it is a member.
func TestTokenTTLsAwaitTheLastUpgrade(t *testing.T) {
	t.Parallel()
	c, current := newCluster(t, 3, "--groups", "1"), proc.BuildBinary(t)
	upgraded, old := c.Nodes[0], c.Nodes[2]
	c.start(v0110.binary(t), c.Nodes...)
	c.awaitFormat(v0110.format)
	c.restart(current, c.Nodes[0])
	c.restart(current, c.Nodes[1])

	command := func(n *proc.Node, line string) *exec.Cmd {
		return exec.Command(current, append(strings.Fields("access "+line), "--data-dir", n.DataDir, "--output=json")...)
	}
	// create returns the id of a new token, which must have a lifetime. 0 stands for no expiry.
	create := func(n *proc.Node, line string, want time.Duration) string {
		t.Helper()
		var token api.NewAccessToken
		output, err := command(n, line).Output()
		if err != nil || json.Unmarshal(output, &token) != nil {
			t.Fatalf("%s at %s: %v", line, n.Name, err)
		}
		got := time.Until(token.ExpiresAt.Time).Round(time.Hour)
		if token.ExpiresAt.Equal(access.Never) {
			got = 0
		}
		if got != want {
			t.Errorf("%s at %s: the token lasts %v, want %v", line, n.Name, got, want)
		}
		return token.ID
	}
	earlier := create(old, "token job lock", 90*24*time.Hour)
	guest := create(upgraded, "token guest read --ttl=8h", 8*time.Hour)
	for _, id := range []string{earlier, guest} {
		output, err := command(upgraded, "rotate "+id).CombinedOutput()
		if err == nil || !strings.Contains(string(output), "finish the upgrade") {
			t.Errorf("a rotation without a TTL: %v, %s", err, output)
		}
	}
	guest = create(upgraded, "rotate --ttl=8h "+guest, 8*time.Hour)
	create(upgraded, "rotate "+create(upgraded, "token backup backup", 0), 0)

	c.restart(current, old)
	c.awaitFormat(lease.Format)
	create(old, "rotate "+earlier, 0)
	guest = create(old, "rotate --ttl=8h "+guest, 8*time.Hour)
	for _, n := range c.Nodes {
		guest = create(n, "rotate "+guest, 8*time.Hour)
	}
}
