//go:build slow

package main

import (
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/clitest"
	"lockd/internal/testing/proc"
)

// useTwoTTLs leaves a lease of 5 minutes, and a bound of 20 minutes from a lease that no longer exists.
func useTwoTTLs(t *testing.T, node *clitest.Node) {
	t.Helper()
	var grant map[string]any
	proc.Eventually(t, time.Minute, "a grant", func() bool {
		var status int
		status, grant = node.Acquire(t, `{"ttl":"15m"}`)
		return status == http.StatusOK
	})
	release := map[string]any{"lease": grant["lease"]}
	proc.PostJSON(node.URL, "/v1/namespaces/jobs/locks/nightly/release", release).RequireStatus(t, http.StatusOK)
	if status, body := node.Acquire(t, `{"ttl":"5m"}`); status != http.StatusOK {
		t.Fatal(status, body)
	}
}

// makeRestoreSources returns the flags of each kind of source. Those of three nodes know the TTLs of useTwoTTLs.
func makeRestoreSources(t *testing.T) map[string][]string {
	dir := t.TempDir()
	path := func(name string) string { return filepath.Join(dir, name) }
	addrs := []string{proc.FreeAddress(t), proc.FreeAddress(t), proc.FreeAddress(t)}
	nodes := make([]*clitest.Node, len(addrs))
	var started sync.WaitGroup
	for i, name := range []string{"n1", "n2", "n3"} {
		started.Go(func() { // each node has the only replica of one data group
			nodes[i] = start(t, io.Discard, "--name", name, "--data-dir", path(name), "--peer-listen", addrs[i],
				"--cluster", "n1="+addrs[0]+",n2="+addrs[1]+",n3="+addrs[2], "--groups=3", "--replicas=1")
		})
	}
	started.Wait()
	if t.Failed() {
		t.FailNow()
	}
	useTwoTTLs(t, nodes[0])
	proc.Eventually(t, time.Minute, "a backup, which needs every group", func() bool {
		status, _, _ := lockd(t, "cluster", "backup", path("open.zip"), "--addr", nodes[0].URL)
		return status == cli.ExitOK
	})
	for _, node := range nodes {
		node.Stop()
	}
	dirs := []string{"--from-data-dir=" + path("n1"), "--from-data-dir=" + path("n2"), "--from-data-dir=" + path("n3")}
	// The partial sources must include the node that has the lease.
	holder := slices.IndexFunc(dirs, func(from string) bool {
		return strings.Contains(mustRun(t, "restore", from, "--keep-leases", "--data-dir", t.TempDir()), " 1 locks")
	})
	if holder < 0 {
		t.Fatal("no directory has the lock")
	}
	dirs[0], dirs[holder] = dirs[holder], dirs[0]

	for name, pause := range map[string]string{"short": "3m", "long": "3h"} {
		mustRun(t, "restore", "--from", path("open.zip"), "--data-dir", path(name), "--closed-for", pause)
		node := start(t, io.Discard, "--data-dir", path(name))
		mustRun(t, "cluster", "backup", path(name+".zip"), "--addr", node.URL)
		node.Stop()
	}
	for _, ttl := range []string{"7h", "14d"} {
		node := start(t, io.Discard, "--data-dir", path(ttl))
		mustRun(t, "acquire", "--ttl", ttl, "--addr", node.URL, "jobs/nightly")
		mustRun(t, "cluster", "backup", path(ttl+".zip"), "--addr", node.URL)
		node.Stop()
	}
	return map[string][]string{
		"backup after 7h":          {"--from=" + path("7h.zip")},
		"backup with a long lease": {"--from=" + path("14d.zip")},
		"backup":                   {"--from=" + path("open.zip")},
		"backup closed for 3m":     {"--from=" + path("short.zip")},
		"backup closed for 3h":     {"--from=" + path("long.zip")},
		"majority":                 dirs,
		"system majority":          dirs[:2],
		"minority":                 dirs[:1],
		"closed majority":          {"--from-data-dir=" + path("long")},
	}
}

// R26: a restore closes for the longest time that its source knows of. A given time wins, with a warning if it is
// shorter.
func TestRestoreChoosesThePauseAndWarnsIfItMayBeTooShort(t *testing.T) {
	t.Parallel()
	const (
		shorter = "Warning: --closed-for is shorter than the default"
		closed  = "The old cluster was still closed for that long"
		bound   = "the old cluster's longest TTL or minimum hold"
		every   = "minimum hold of lockd run --every"
		later   = "The backup cannot know of later TTLs"
		unknown = "may also lack the longest TTL"
		copies  = "they may lack the longest TTL"
	)
	type texts = []string
	sources := makeRestoreSources(t)
	for _, c := range []struct {
		source, closedFor, pause string
		want                     texts
	}{
		{"backup", "", "first 2h0m0s", texts{every, later}},
		{"backup", "0", "granted immediately", texts{shorter, every, later}},
		{"backup", "20m", "first 20m0s", texts{shorter, every, later}},
		{"backup", "2h", "first 2h0m0s", texts{later}},
		{"backup", "24h", "first 24h0m0s", nil},

		{"backup after 7h", "", "first 8h0m0s", texts{bound, later}},
		{"backup after 7h", "2h", "first 2h0m0s", texts{shorter, bound, later}},
		{"backup with a long lease", "", "first 2h0m0s", texts{every, later}},
		{"backup closed for 3m", "", "first 2h0m0s", texts{every, later}},
		{"backup closed for 3h", "", "first (3h0m0s|2h5)", texts{closed, later}},
		{"backup closed for 3h", "2h", "first 2h0m0s", texts{shorter, closed, later}},

		// A time below the default is questioned even here, because copies of a majority look complete.
		{"majority", "", "first 20m0s", texts{bound, copies}},
		{"majority", "5m", "first 5m0s", texts{shorter, bound, copies}},
		{"majority", "20m", "first 20m0s", texts{copies}},
		{"majority", "24h", "first 24h0m0s", nil},

		{"closed majority", "", "first (3h0m0s|2h5)", texts{closed, copies}},
		{"closed majority", "20m", "first 20m0s", texts{shorter, closed, copies}},

		// A data group is lost, but the system group knows its longest TTL.
		{"system majority", "", "first 20m0s", texts{bound, copies}},

		{"minority", "", "first 20m0s", texts{bound, unknown}},
		{"minority", "1m", "first 1m0s", texts{shorter, bound, unknown}},
		{"minority", "4h", "first 4h0m0s", texts{unknown}},
		{"minority", "24h", "first 24h0m0s", nil},
	} {
		for _, leases := range []string{"", "--keep-leases"} {
			t.Run(c.source+","+c.closedFor+","+leases, func(t *testing.T) {
				args := append([]string{"restore", "--data-dir", t.TempDir()}, sources[c.source]...)
				args = append(args, strings.Fields(leases)...)
				if c.closedFor != "" {
					args = append(args, "--closed-for", c.closedFor)
				}
				out := mustRun(t, args...)
				if !regexp.MustCompile(c.pause).MatchString(out) {
					t.Errorf("want the pause %q in\n%s", c.pause, out)
				}
				for _, text := range []string{shorter, closed, bound, every, later, unknown, copies} {
					if isWanted := slices.Contains(c.want, text); strings.Contains(out, text) != isWanted {
						t.Errorf("%q is wanted: %v, in\n%s", text, isWanted, out)
					}
				}
				lacksMajority := c.source == "minority" || c.source == "system majority"
				if strings.Contains(out, "directories of a majority are missing") != lacksMajority {
					t.Errorf("a majority is missing: %v, but the output is\n%s", lacksMajority, out)
				}
			})
		}
	}
}
