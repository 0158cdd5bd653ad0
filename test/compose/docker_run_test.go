//go:build docker

package compose

import (
	"strings"
	"testing"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

func TestSingleContainerIsReachable(t *testing.T) {
	buildLockdImage(t)
	t.Parallel()
	const name = project + "-single"
	addr := proc.FreeAddress(t)
	// The Dockerfile's first stage needs a registry, so buildLockdImage takes the place of docker build.
	commands := strings.NewReplacer(
		"docker build -t lockd .\n", "", "127.0.0.1:8080", addr, "lockd-data:", name+":",
		"--name lockd", "--health-interval 1s --name "+name, // or the test would wait for the first check
	).Replace(manual.Blocks(t, "docs/install.md", "Docker")[0].Text())
	remove := func() { run(t, "docker", "rm", "--force", name) }
	awaitHealthy := func() {
		proc.Eventually(t, patience, "docker reports a healthy node", func() bool {
			return run(t, "docker", "inspect", "--format", "{{.State.Health.Status}}", name) == "healthy"
		})
	}
	run(t, "bash", "-ec", commands)
	t.Cleanup(func() {
		remove()
		run(t, "docker", "volume", "rm", name)
	})
	awaitHealthy()
	const acquire = "/v1/namespaces/jobs/locks/nightly/acquire"
	proc.PostJSON("http://"+addr, acquire, map[string]any{"ttl": "1h"}).RequireStatus(t, 200)
	run(t, "docker", "exec", name, "/lockd", "cluster", "status")

	// A flag replaces the image's command.
	remove()
	run(t, "bash", "-ec", strings.TrimSpace(commands)+" --log-level debug")
	awaitHealthy()
	proc.PostJSON("http://"+addr, acquire, nil).RequireStatus(t, 409)
}
