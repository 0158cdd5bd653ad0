//go:build upgrade

package upgrade

import (
	"context"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"lockd/internal/testing/javaclient"
	"lockd/internal/testing/proc"
	"lockd/lease"
)

// The same programs work against today's server with the clients of the last release, and with today's.
func TestReleasedClients(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, "--groups", "2")
	c.start(proc.BuildBinary(t), c.Nodes...)
	c.awaitFormat(lease.Format)
	run := func(program string, args ...string) {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		cmd := exec.CommandContext(ctx, program, args...)
		cmd.Env = slices.DeleteFunc(cmd.Environ(), func(v string) bool { return strings.HasPrefix(v, "LOCKD_") })
		runCommand(t, cmd)
	}
	for _, source := range sourcesSince(t, previous) {
		run("python3", "-B", "testdata/program.py", source+"/client/python", c.Nodes[0].URL)
		run("node", "testdata/program.mjs", source+"/client/js/src/index.js", c.Nodes[0].URL)
		java := javaclient.CommandLineWith(t, source, "testdata/Program.java")
		run(java[0], append(java[1:], c.Nodes[0].URL)...)
	}
}

// sourcesSince returns the current tree, and the source trees of a version and of all later ones.
func sourcesSince(t *testing.T, first version) []string {
	sources := []string{inRepository(t, ".")}
	for _, v := range versions[slices.Index(versions, first):] {
		sources = append(sources, proc.CommitSource(t, v.commit))
	}
	return sources
}
