package clientcmd

import (
	"context"
	"fmt"
	"io"
	"strconv"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/cmdline"
	"lockd/internal/capacity"
)

// writeTroubles writes a paragraph for each name of a table that is full or nearly full.
func writeTroubles(out io.Writer, tables []api.TableUsage) {
	for _, t := range capacity.Troubles(tables) {
		level := "WARNING"
		if t.IsFull() {
			level = "FULL"
		}
		fmt.Fprintf(out, "%s: %s\n%s\n\n", level, cli.SanitizeText(t.Summary()), t.Advice())
	}
}

// writeCapacity writes the sections that the cluster has reported.
func writeCapacity(out io.Writer, v *api.Cluster) {
	var rows [][]string
	for _, u := range v.Tables {
		rows = append(rows, []string{u.Table, capacity.Place(u), capacity.Percent(u), string(u.State)})
	}
	writeSection(out, "TABLE FULLEST USED STATE", rows)
	rows = nil
	for _, n := range v.LargestNamespaces {
		rows = append(rows, []string{
			n.Namespace, formatNumber(n.Group), formatSize(n.Bytes),
			strconv.FormatInt(n.Locks, 10), strconv.FormatInt(n.Leases, 10),
		})
	}
	writeSection(out, "LARGEST-NAMESPACE GROUP SIZE LOCKS LEASES", rows)
	rows = nil
	for _, h := range v.OldestHolds {
		rows = append(rows, []string{h.Namespace + "/" + h.Lock, formatMillis(h.HeldMillis)})
	}
	writeSection(out, "OLDEST-HOLD HELD", rows)
}

// formatSize uses the units of --max-group-bytes.
func formatSize(bytes int64) string {
	if bytes < 1<<20 {
		return fmt.Sprintf("%.1fKiB", float64(bytes)/(1<<10))
	}
	return fmt.Sprintf("%.1fMiB", float64(bytes)/(1<<20))
}

// writeClusterTroubles reads the cluster, and writes its troubles. A full group refuses waits, so without them
// "nobody waits for a lock" would look like good news.
func (c *call) writeClusterTroubles(ctx context.Context, out io.Writer) {
	var cluster api.Cluster
	if err := c.read(ctx, "/v1/cluster", &cluster); err != nil {
		cmdline.Warnf(c.Stderr, "cannot tell whether the cluster is full: %v", err)
		return
	}
	writeClosures(out, cluster.Closures)
	writeTroubles(out, cluster.Tables)
}
