//go:build soak

package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sync/errgroup"

	"lockd/client"
	"lockd/internal/testing/proc"
)

// BenchmarkHeldLocks reports how much the resident memory of a node grows for each lock that a Go client holds, with a
// lease each. The figure includes the garbage collector's headroom, and is the mean of three nodes. Run it with
// -benchtime 1x.
func BenchmarkHeldLocks(b *testing.B) {
	const locks, goroutines, namespaces = 200_000, 256, 64
	cluster := proc.StartCluster(b, proc.Options{})
	c := client.New(cluster.NodeURLs()...) // never closed: releasing the locks would double the time
	c.TTL, c.Owner = time.Hour, "worker@host-0001"
	before := residentBytes(b, cluster)
	var workers errgroup.Group
	for first := range goroutines {
		workers.Go(func() error {
			for i := first; i < locks; i += goroutines {
				name := fmt.Sprintf("held-%d/lock-%07d", i%namespaces, i)
				if _, err := c.Lock(b.Context(), client.Exclusive(name)); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := workers.Wait(); err != nil {
		b.Fatal(err)
	}
	b.ReportMetric((residentBytes(b, cluster)-before)/locks, "resident-B/lock")
}

// residentBytes returns the mean resident memory of the nodes.
func residentBytes(b *testing.B, cluster *proc.Cluster) (mean float64) {
	for _, n := range cluster.Nodes {
		process, err := procfs.NewProc(n.ProcessID())
		if err != nil {
			b.Fatal(err)
		}
		status, err := process.NewStatus()
		if err != nil {
			b.Fatal(err)
		}
		mean += float64(status.VmRSS) / float64(len(cluster.Nodes))
	}
	return mean
}
