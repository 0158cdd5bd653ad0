package clustercmd

import (
	"fmt"
	"io"
	"strconv"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/internal/capacity"
)

// WriteTroubles writes a paragraph for each name of a table that is full or nearly full.
func WriteTroubles(out io.Writer, tables []api.TableUsage) {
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
	cli.WriteSection(out, "TABLE FULLEST USED STATE", rows)
	rows = nil
	for _, n := range v.LargestNamespaces {
		rows = append(rows, []string{
			n.Namespace, cli.FormatNumber(n.Group), formatSize(n.Bytes),
			strconv.FormatInt(n.Locks, 10), strconv.FormatInt(n.Leases, 10),
		})
	}
	cli.WriteSection(out, "LARGEST-NAMESPACE GROUP SIZE LOCKS LEASES", rows)
	rows = nil
	for _, h := range v.OldestHolds {
		rows = append(rows, []string{h.Namespace + "/" + h.Lock, cli.FormatMillis(h.HeldMillis)})
	}
	cli.WriteSection(out, "OLDEST-HOLD HELD", rows)
}

// formatSize uses the units of --max-group-bytes.
func formatSize(bytes int64) string {
	if bytes < 1<<20 {
		return fmt.Sprintf("%.1fKiB", float64(bytes)/(1<<10))
	}
	return fmt.Sprintf("%.1fMiB", float64(bytes)/(1<<20))
}
