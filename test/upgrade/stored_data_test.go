//go:build upgrade

package upgrade

import (
	"fmt"
	"slices"
	"syscall"
	"testing"

	"lockd/internal/testing/proc"
	"lockd/lease"
)

// storedCase says how an earlier version leaves its data.
type storedCase struct {
	size         int
	signal       syscall.Signal
	hasSnapshots bool
}

func (s storedCase) String() string {
	return fmt.Sprintf("nodes=%d/%s/snapshots=%t", s.size, s.signal, s.hasSnapshots)
}

// storedCases returns the cases for a version. By default these are two opposites, which differ from one
// version to the next.
func storedCases(v version) (cases []storedCase) {
	signals := []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL}
	if !*runsAll {
		hasSnapshots := v.format/2%2 == 1
		return []storedCase{{3, signals[v.format%2], hasSnapshots}, {1, signals[1-v.format%2], !hasSnapshots}}
	}
	for _, size := range []int{1, 3} {
		for _, signal := range signals {
			cases = append(cases, storedCase{size, signal, false}, storedCase{size, signal, true})
		}
	}
	return cases
}

// The data directories of every format open whole, and so do its backups and a restore from its directories.
func TestStoredData(t *testing.T) {
	t.Parallel()
	for _, v := range versions {
		for _, s := range storedCases(v) {
			t.Run(v.name+"/"+s.String(), func(t *testing.T) {
				t.Parallel()
				testStoredData(t, v, s)
			})
		}
	}
}

func testStoredData(t *testing.T, v version, s storedCase) {
	args := []string{"--groups", "2"}
	if s.hasSnapshots {
		args = append(args, snapshotArgs...)
	}
	if s.size == 1 && v.format >= accessFormat { // a secured cluster begins with one node
		args = append(args, "--secure")
	}
	old, c, h := v.binary(t), newCluster(t, s.size, args...), newHistory()
	c.start(old, c.Nodes...)
	c.awaitFormat(v.format)
	if c.isSecured {
		h.writeAccess(c)
	}
	h.write(c, "early-")
	if v.format >= v070.format {
		writer{c, h, ""}.writeJobsAndLongLeases()
	}
	h.moveNamespaces(c)
	if s.hasSnapshots {
		forceSnapshots(c)
	}
	h.write(c, "late-")
	h.writeLockDelay(c)
	want, groups := h.acknowledged(c), c.groups()
	backup := c.backup(old)
	c.stop(s.signal, c.Nodes...)

	// By default, the two cases of a version share the two ways to restore.
	if *runsAll || s.signal == syscall.SIGTERM {
		t.Run("backup", func(t *testing.T) {
			h.requireWhole(c.restore(t, "--from", backup, "--closed-for=0"), want.afterRestore())
		})
	}
	if *runsAll || s.signal == syscall.SIGKILL {
		t.Run("from-data-dir", func(t *testing.T) {
			source := []string{"--closed-for", "1s"}
			for _, n := range c.Nodes {
				source = append(source, "--from-data-dir", n.DataDir)
			}
			h.requireWhole(c.restore(t, source...), want.afterRestore())
		})
	}

	current := proc.BuildBinary(t)
	c.start(current, c.Nodes...)
	c.awaitFormat(lease.Format)
	h.requireState(c, want)
	// Now the directories have old entries, new ones, and the snapshots that follow a new format.
	c.stop(syscall.SIGKILL, c.Nodes...)
	c.start(current, c.Nodes...)
	h.requireKeyOfChange(c)
	if got := c.groups(); !slices.Equal(got, groups) {
		t.Errorf("groups %v, want %v", got, groups)
	}
	h.requireWhole(c, want)
}

// The log of a cluster that went through several releases has entries of each. One node is killed as soon as
// v0.2.0 has raised the format, so it may lack the snapshots that would hide the entries of v0.1.0.
func TestUpgradeThroughReleases(t *testing.T) {
	t.Parallel()
	first, second := v010.binary(t), v020.binary(t)
	c, h := newCluster(t, 3, "--groups", "2"), newHistory()
	c.start(first, c.Nodes...)
	h.write(c, "first-")
	for _, n := range c.Nodes {
		c.restart(second, n)
	}
	late := c.Nodes[2]
	c.awaitFormat(v020.format)
	c.stop(syscall.SIGKILL, late)
	h.write(c, "second-")
	want := h.acknowledged(c)

	c.stop(syscall.SIGTERM, c.running()...)
	c.start(proc.BuildBinary(t), c.Nodes...)
	c.awaitFormat(lease.Format)
	h.requireWhole(c, want)
}

// A cluster keeps format 1 while one node has not had v0.2.0. The others then write entries of that format.
func TestFormatWasNeverRaised(t *testing.T) {
	t.Parallel()
	first, second := v010.binary(t), v020.binary(t)
	c, h := newCluster(t, 3, "--groups", "2"), newHistory()
	c.start(first, c.Nodes...)
	h.write(c, "first-")
	for _, n := range c.Nodes[:2] {
		c.restart(second, n)
	}
	h.write(c, "second-")
	c.awaitFormat(v010.format)
	want := h.acknowledged(c)
	backup := c.backup(second)

	c.stop(syscall.SIGTERM, c.running()...)
	c.start(proc.BuildBinary(t), c.Nodes...)
	c.awaitFormat(lease.Format)
	h.requireWhole(c, want)
	h.requireWhole(c.restore(t, "--from", backup, "--closed-for=0"), want)
}
