//go:build soak

package e2e

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"lockd/internal/testing/proc"
)

// BenchmarkRemoteLease compares the latency of an acquire under a lease of another group with that under a lease of the
// lock's own group. The two take turns on one lock, so that both meet the same noise. The groups have different
// leaders, and each of the three nodes serves the requests once. The ratio of the medians should be at most 1.4.
func BenchmarkRemoteLease(b *testing.B) {
	const namespace = "jobs"
	c := proc.StartCluster(b, proc.Options{})
	url := c.Nodes[0].URL
	c.SpreadLeaders(4)
	var lockLeader, homeLeader *proc.Node
	var home string
	tries := 0
	proc.Eventually(b, time.Minute, "two groups have different leaders", func() bool {
		tries++
		home = fmt.Sprint("home-", tries)
		lockLeader, homeLeader = c.AwaitLeader(url, namespace), c.AwaitLeader(url, home)
		return lockLeader != homeLeader
	})
	third := slices.DeleteFunc(c.OtherNodes(lockLeader), func(n *proc.Node) bool { return n == homeLeader })[0]
	newLease := func(home string) string {
		created := proc.PostJSON(url, "/v1/leases", m{"namespace": home, "ttl": "1h"})
		return created.RequireStatus(b, 201).StringField("lease")
	}
	localLease, remoteLease := newLease(namespace), newLease(home)

	keys := 0
	timeAcquire := func(b *testing.B, at *proc.Node, lease, option string) time.Duration {
		body, key := m{"lease": lease}, ""
		switch option {
		case "wait":
			body["wait"] = "10s"
		case "key":
			keys++
			key = fmt.Sprintf("benchmark-key-%020d", keys)
		}
		began := time.Now()
		granted := proc.SendRequest(b.Context(), "POST", at.URL, acquirePath(namespace, "x"), body, key)
		took := time.Since(began)
		granted.RequireStatus(b, 200)
		proc.PostJSON(at.URL, releasePath(namespace, "x"), m{"lease": lease}).RequireStatus(b, 200)
		return took
	}
	for _, serving := range []struct {
		role string
		node *proc.Node
	}{{"lock-leader", lockLeader}, {"home-leader", homeLeader}, {"third", third}} {
		for _, option := range []string{"try", "wait", "key"} {
			b.Run(serving.role+"/"+option, func(b *testing.B) {
				timeAcquire(b, serving.node, remoteLease, option) // registers the lease
				var local, remote []time.Duration
				for b.Loop() {
					local = append(local, timeAcquire(b, serving.node, localLease, option))
					remote = append(remote, timeAcquire(b, serving.node, remoteLease, option))
				}
				b.ReportMetric(0, "ns/op") // an iteration has four requests
				b.ReportMetric(medianMicroseconds(local), "local-µs")
				b.ReportMetric(medianMicroseconds(remote), "remote-µs")
				b.ReportMetric(medianMicroseconds(remote)/medianMicroseconds(local), "ratio")
			})
		}
	}
}

func medianMicroseconds(durations []time.Duration) float64 {
	slices.Sort(durations)
	return float64(durations[len(durations)/2].Microseconds())
}
