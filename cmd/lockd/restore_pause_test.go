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
	"lockd/internal/testing/proc"
)

// useTwoTTLs leaves a lease of 5 minutes, and a bound of 20 minutes from a lease that no longer exists.
func useTwoTTLs(t *testing.T, node *served) {
	t.Helper()
	var grant map[string]any
	proc.Eventually(t, time.Minute, "a grant", func() bool {
		var status int
		status, grant = node.acquire(t, `{"ttl":"15m"}`)
		return status == http.StatusOK
	})
	release := map[string]any{"lease": grant["lease"]}
	proc.PostJSON(node.url, "/v1/namespaces/jobs/locks/nightly/release", release).RequireStatus(t, http.StatusOK)
	if status, body := node.acquire(t, `{"ttl":"5m"}`); status != http.StatusOK {
		t.Fatal(status, body)
	}
}

// makeRestoreSources returns the flags of each kind of source. All know of the TTLs of useTwoTTLs.
func makeRestoreSources(t *testing.T) map[string][]string {
	dir := t.TempDir()
	path := func(name string) string { return filepath.Join(dir, name) }
	addrs := []string{proc.FreeAddress(t), proc.FreeAddress(t), proc.FreeAddress(t)}
	nodes := make([]*served, len(addrs))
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
		status, _, _ := lockd(t, "cluster", "backup", path("open.zip"), "--addr", nodes[0].url)
		return status == cli.ExitOK
	})
	for _, node := range nodes {
		node.stop()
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
		mustRun(t, "cluster", "backup", path(name+".zip"), "--addr", node.url)
		node.stop()
	}
	return map[string][]string{
		"backup":               {"--from=" + path("open.zip")},
		"backup closed for 3m": {"--from=" + path("short.zip")},
		"backup closed for 3h": {"--from=" + path("long.zip")},
		"majority":             dirs,
		"system majority":      dirs[:2],
		"minority":             dirs[:1],
		"closed majority":      {"--from-data-dir=" + path("long")},
	}
}

// R26: a restore gives every reason why its pause may be too short, and no other.
func TestRestoreWarnsWheneverThePauseMayBeTooShort(t *testing.T) {
	t.Parallel()
	const (
		later   = "Locks that were granted after the backup are free"
		closed  = "the old cluster was closed for another"
		live    = "shorter than the longest TTL in the data, 5m0s"
		bound   = "with their lock-delays, of up to 20m0s"
		unknown = "may also lack the longest TTL"
	)
	type texts = []string
	sources := makeRestoreSources(t)
	for _, c := range []struct {
		source, closedFor string
		want              texts
		wantOfCopies      texts // in addition, with --fence-leases
	}{
		{"backup", "", texts{later}, nil},
		{"backup", "1m", texts{live, bound, unknown}, nil},
		{"backup", "5m", texts{bound, unknown}, nil},
		{"backup", "20m", texts{unknown}, nil},
		{"backup", "24h", nil, nil},

		{"backup closed for 3m", "", texts{later, live, bound}, nil},
		{"backup closed for 3m", "1m", texts{closed, live, bound, unknown}, nil},
		{"backup closed for 3m", "20m", texts{unknown}, nil},
		{"backup closed for 3h", "", texts{later}, nil},
		{"backup closed for 3h", "20m", texts{closed, unknown}, nil},
		{"backup closed for 3h", "24h", nil, nil},

		// A time below the default is questioned even here, because copies of a majority look complete.
		{"majority", "", nil, texts{unknown}},
		{"majority", "1m", texts{live, bound}, texts{unknown}},
		{"majority", "5m", texts{bound}, texts{unknown}},
		{"majority", "20m", nil, texts{unknown}},
		{"majority", "24h", nil, nil},

		{"closed majority", "", nil, texts{unknown}},
		{"closed majority", "20m", texts{closed}, texts{unknown}},
		{"closed majority", "4h", nil, texts{unknown}},

		// A data group is lost, but the system group knows its longest TTL.
		{"system majority", "", nil, texts{unknown}},
		{"system majority", "1m", texts{live, bound}, texts{unknown}},
		{"system majority", "4h", nil, texts{unknown}},

		{"minority", "", texts{unknown}, nil},
		{"minority", "1m", texts{live, bound, unknown}, nil},
		{"minority", "4h", texts{unknown}, nil},
		{"minority", "24h", nil, nil},
	} {
		for _, leases := range []string{"", "--keep-leases", "--fence-leases"} {
			t.Run(c.source+","+c.closedFor+","+leases, func(t *testing.T) {
				args := append([]string{"restore", "--data-dir", t.TempDir()}, sources[c.source]...)
				args = append(args, strings.Fields(leases)...)
				if c.closedFor != "" {
					args = append(args, "--closed-for", c.closedFor)
				}
				want := c.want
				if leases == "--fence-leases" {
					want = slices.Concat(want, c.wantOfCopies)
				}
				if leases == "--fence-leases" && c.closedFor == "" && strings.HasPrefix(c.source, "backup") {
					status, _, stderr := lockd(t, args...)
					if status != cli.ExitUsage || !strings.Contains(stderr, "needs --closed-for") {
						t.Errorf("status %d: %s", status, stderr)
					}
					return
				}
				out := mustRun(t, args...)
				for _, text := range []string{later, closed, live, bound, unknown} {
					if isWanted := slices.Contains(want, text); strings.Contains(out, text) != isWanted {
						t.Errorf("%q is wanted: %v, in\n%s", text, isWanted, out)
					}
				}
				hasPauseOfHours := regexp.MustCompile(`granted for the first \d+h`).MatchString(out)
				mayLackHolds := slices.Contains(want, later) || slices.Contains(want, unknown)
				if isWanted := mayLackHolds && !hasPauseOfHours; strings.Contains(out, "--every") != isWanted {
					t.Errorf("the hold of --every is wanted: %v, in\n%s", isWanted, out)
				}
				lacksMajority := c.source == "minority" || c.source == "system majority"
				if strings.Contains(out, "directories of a majority are missing") != lacksMajority {
					t.Errorf("a majority is missing: %v, but the output is\n%s", lacksMajority, out)
				}
			})
		}
	}
}
