package sharding

import (
	"testing"
	"time"

	"github.com/rs/zerolog"

	"lockd/api"
)

func closuresOf(t *testing.T, n *Node) []api.Closure {
	t.Helper()
	view, err := n.DescribeCluster(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return view.Closures
}

// The announced end is the real one, whenever it is read and whatever else the system group does meanwhile.
func TestR26ResetAnnouncesTheEndOfItsClosure(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		logs := make(map[string]*logLines)
		nodes := startConfigured(t, 3, func(c *Config) {
			logs[c.Name] = new(logLines)
			c.Cluster.ReplicationFactor, c.Logger = 1, zerolog.New(logs[c.Name])
		})
		lost := nodes[0].Topology().Group(1).Replicas[0]
		n := nodes[lost%3] // another one
		if got := closuresOf(t, n); got != nil {
			t.Fatalf("an open cluster has the closures %v", got)
		}
		stopNode(t, nodes[lost-1])
		const closedFor = 150 * time.Second
		reset := api.GroupReset{Group: 1, Lost: []string{nodes[lost-1].cfg.Name}, ClosedFor: closedFor}
		within(t, time.Minute, "the reset", func() bool {
			_, err := n.ResetGroup(t.Context(), reset, nil)
			return err == nil
		})
		within(t, time.Minute, "the time runs", func() bool {
			closures := closuresOf(t, n)
			return len(closures) == 1 && !closures[0].Waiting
		})
		end := time.Now().Add(closedFor)
		for _, ttl := range []time.Duration{10 * time.Minute, time.Hour, 2 * time.Hour} {
			time.Sleep(45 * time.Second) // in virtual time
			if err := n.ensureTTLBound(t.Context(), ttl); err != nil {
				t.Fatal(err)
			}
			got := closuresOf(t, n)[0]
			left := time.Duration(got.ClosedForMillis) * time.Millisecond
			if got.Group != 3 || got.Until.Sub(end).Abs() > time.Second || (time.Until(end)-left).Abs() > time.Second {
				t.Errorf("got %+v, want group 3 until %v", got, end)
			}
		}
		within(t, time.Minute, "the end", func() bool { return closuresOf(t, n) == nil })
		if late := time.Since(end); late.Abs() > time.Second {
			t.Errorf("the closure ended %v after the announced time", late)
		}
		log := logs[n.cfg.Name]
		eventually(t, "the log has the end", func() bool { return log.count("no longer closed") == 1 })
		if lines := log.count("no lock is granted in group 3 until"); lines < 1 || lines > 2 {
			t.Errorf("%d lines of the log announce the closure", lines)
		}
	})
}

// Several groups are lost, so the first one's pause waits while leases in the others can still raise their TTLs.
func TestR26ResetCoversATTLThatGrowsWhileItWaits(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		nodes := startConfigured(t, 3, func(c *Config) { c.Cluster.ReplicationFactor, c.Cluster.GroupCount = 1, 6 })
		lost := nodes[0].Topology().Group(1).Replicas[0]
		n := nodes[lost%3] // another one
		stopNode(t, nodes[lost-1])
		within(t, time.Minute, "the reset", func() bool {
			_, err := n.ResetGroup(t.Context(), api.GroupReset{Group: 1, Lost: []string{nodes[lost-1].cfg.Name}}, nil)
			return err == nil
		})
		if err := n.ensureTTLBound(t.Context(), time.Hour); err != nil {
			t.Fatal(err)
		}
		within(t, time.Minute, "the closure lasts an hour", func() bool {
			closures := closuresOf(t, n)
			return len(closures) == 1 && closures[0].ClosedForMillis == time.Hour.Milliseconds()
		})
	})
}
