//go:build curl

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// TestRecoveryPage follows docs/recovery.md through growing losses of one cluster: a data group, the system group, and
// every disk. The last loss needs the backup and the restore of docs/backups.md.
func TestRecoveryPage(t *testing.T) {
	t.Parallel()
	isOutput := func(b *manual.Block) bool { return !b.IsShell() }
	backups := slices.DeleteFunc(slices.Clone(manual.Blocks(t, "docs/backups.md", "Back up and restore")), isOutput)
	backUp, restoreBackup := backups[0], backups[1]
	recovery := slices.DeleteFunc(slices.Clone(manual.Blocks(t, "docs/recovery.md", "")), isOutput)
	showGroups, reset, restoreDirectory := recovery[0], recovery[1], recovery[2]
	c := proc.StartCluster(t, proc.Options{NodeCount: 5, NodeArgs: []string{"--groups", "6"}})
	lostNames, lostGroups := nodesOfOneGroup(t, c)
	lost := []*proc.Node{c.Node(lostNames[0]), c.Node(lostNames[1])}
	survivors := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *proc.Node) bool { return slices.Contains(lost, n) })
	shell := newLocalNodes(t, []int{8091},
		"reset 2 --lost n2,n3", "reset $group --lost "+strings.Join(lostNames, ","),
		// test/packaging runs the restores with systemd.
		"systemctl stop lockd\nmv /var/lib/lockd /var/lib/lockd.old\n", "",
		"/var/lib/lockd.old", survivors[0].DataDir,
		"--config /etc/lockd/lockd.yaml", "--data-dir data/new1 --name new1",
		"systemctl enable --now lockd",
		"lockd serve --name new1 --data-dir data/new1 --listen ${address[8091]} --peer-listen ${address[7091]} &")
	shell.Script("export LOCKD_ADDR=" + survivors[0].URL)

	grant := proc.PostJSON(survivors[0].URL, acquirePath("jobs", "nightly"), m{"ttl": "10m"}).RequireStatus(t, 200)
	shell.Run(backUp)

	killTogether(lost)
	proc.Eventually(t, proc.Patience, "only the lost groups have no leader", func() bool {
		return strings.Count(shell.Run(showGroups), "none known") == len(lostGroups)
	})
	for _, group := range lostGroups {
		shell.Script(fmt.Sprint("group=", group))
		shell.Run(reset)
	}
	var names []string
	for _, n := range survivors {
		names = append(names, n.Name)
	}
	shell.awaitMembers(1+6, names...)

	// After both restores, the old lease is refused and no lock is granted yet.
	requireClosed := func() (url string) {
		t.Helper()
		url = shell.awaitReady(8091)
		proc.PostJSON(url, "/v1/leases/"+grant.StringField("lease")+"/keepalive", nil).RequireStatus(t, 404)
		refusal := proc.PostJSON(url, acquirePath("jobs", "other"), m{"wait": "1m"}).RequireStatus(t, 503)
		if refusal.NumberField("retry_after_ms") == 0 {
			t.Errorf("the refusal does not say when to retry: %v", refusal.Body)
		}
		return url
	}
	killTogether(survivors)
	if output := shell.Run(restoreDirectory); !strings.Contains(output, "No lease is restored") {
		t.Errorf("the restore from one directory prints\n%s", output)
	}
	requireClosed()

	shell.Script("kill $!; wait $!; rm -r data/new1")
	if output := shell.Run(restoreBackup); !strings.Contains(output, "The cluster has a new lease key") {
		t.Errorf("the restore from the backup prints\n%s", output)
	}
	lock := proc.GetJSON(requireClosed(), lockPath("jobs", "nightly")).RequireStatus(t, 200)
	if got, want := holders(lock), []int64{grant.NumberField("token")}; !slices.Equal(got, want) {
		t.Errorf("the lock is held with the tokens %v, want %v", got, want)
	}
}
