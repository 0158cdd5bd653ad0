//go:build curl && promtool

package e2e

import (
	"path/filepath"
	"testing"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// A reader who follows the guide and then the monitoring page has all targets up, and the alerts loaded.
func TestMonitoringPageScrapesTheGuidesCluster(t *testing.T) {
	t.Parallel()
	c := startGuideCluster(t, proc.BuildBinary(t), func(m *guideMachine) { m.Script("mv lockd '" + m.bin + "'") })
	blocks := manual.Blocks(t, "docs/monitoring.md", "Scrape the nodes")
	credentials, configuration := blocks[0], blocks[1]
	c.n1.Run(credentials)

	dir := t.TempDir()
	c.n1.Script("cp -r lockd-metrics '" + manual.Root(t) + "/deploy/lockd.rules.yml' '" + dir + "'")
	writeText(t, filepath.Join(dir, "prometheus.yml"), c.n1.Rewrite(configuration.Text()))
	p := runPrometheus(t, dir)
	p.await(`sum(up{job="lockd"}) == 3 and count(lockd_node_info) == 3`)
	p.await(`ALERTS{alertname="LockdNoBackup"}`) // the guide makes no backup
}
