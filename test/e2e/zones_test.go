//go:build slow

package e2e

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"lockd/api"
	lockclient "lockd/client"
	"lockd/internal/testing/proc"
)

// scalingGroup is a secured cluster of six machines in three zones, and the six that will replace them. All but the
// first start from one template, with a reusable invitation. Nodes and clients know the twelve addresses.
type scalingGroup struct {
	*invitedCluster
	old, successors []*proc.Node // two in each zone, in the order of scalingZones
	team            *team
}

var scalingZones = []string{"a", "b", "c"}

func startScalingGroup(t *testing.T) *scalingGroup {
	t.Helper()
	c := startInvitedCluster(t, "--zone", "a", "--replace-after", "10s", "--remove-after", "10s", "--log-level", "info")
	template, _ := c.invite("n*", "--uses", "11")
	for i := 1; i < 12; i++ {
		name := fmt.Sprint("n", i+1)
		n := c.prepare(name, template)
		n.Args = append(n.Args, "--name", name, "--zone", scalingZones[i%6/2])
		c.Nodes = append(c.Nodes, n)
	}
	for _, n := range c.Nodes[1:] {
		for _, peer := range c.Nodes[1:] { // the template has the first
			n.Args = append(n.Args, "--join", peer.PeerAddr())
		}
	}
	g := &scalingGroup{invitedCluster: c, old: c.Nodes[:6], successors: c.Nodes[6:]}
	startTogether(g.old[1:])
	authority := filepath.Join(c.Nodes[0].DataDir, "ca.pem")
	g.team = startTeam(t, c.Cluster, lockclient.Credentials{AccessToken: c.adminToken, CACertFile: authority})
	return g
}

func (g *scalingGroup) observe(n *proc.Node) observer { return observer{g.t, n, g.adminToken} }

// awaitZoneTolerance waits until the status says that any one of three zones may fail.
func awaitZoneTolerance(o observer) {
	o.t.Helper()
	o.await("any zone may fail", func(view api.Cluster) bool {
		zones := view.ZoneTolerance()
		return zones.HasEnoughZones() && len(zones.Critical) == 0
	})
}

// loseEachZone kills the machines of one zone after the other, and starts them again when whileLost returns.
func (g *scalingGroup) loseEachZone(whileLost func(survivor observer, lost []*proc.Node)) {
	g.t.Helper()
	for i, zone := range scalingZones {
		lost, survivor := g.old[2*i:2*i+2], g.observe(g.old[(2*i+2)%6])
		survivor.awaitMembers(g.old)
		awaitZoneTolerance(survivor)
		g.t.Logf("zone %s fails", zone)
		killTogether(lost)
		g.team.requireLocks(time.Now())
		for _, n := range g.old {
			if !slices.Contains(lost, n) {
				n.AwaitReady(proc.Patience)
			}
		}
		whileLost(survivor, lost)
		startTogether(lost)
	}
	g.observe(g.old[0]).requireRemovals()
}

// replaceAll is a script that knows only /readyz: it starts a machine, and stops an old one as soon as that is ready.
// The cluster must then remove the old ones by itself.
func (g *scalingGroup) replaceAll(stop syscall.Signal) {
	g.t.Helper()
	for i, n := range g.successors {
		n.Start()
		n.AwaitReady(2 * proc.Patience)
		g.t.Logf("%s replaces %s", n.Name, g.old[i].Name)
		g.old[i].Signal(stop)
		g.old[i].AwaitExit(proc.Patience)
	}
	lastFault := time.Now()
	last := g.observe(g.successors[5])
	last.awaitMembers(g.successors)
	awaitZoneTolerance(last)
	g.team.finish(lastFault)
}

// Six secured nodes in three zones lose each zone in turn, and are then all replaced. Nobody runs a command, and no
// holder loses its lock.
func TestZonesFailAndAllMachinesAreReplaced(t *testing.T) {
	parallelUnlessTimed(t)
	g := startScalingGroup(t)
	g.loseEachZone(func(observer, []*proc.Node) {})
	g.replaceAll(syscall.SIGTERM)
}

// Each survivor lacks two of its three peers, but every group has its majority, so neither is cut off.
func TestR39TwoOfFourNodesFailWithTheirZone(t *testing.T) {
	parallelUnlessTimed(t)
	zones := map[string]string{"n1": "a", "n2": "a", "n3": "b", "n4": "c"}
	c := proc.StartCluster(t, proc.Options{NodeCount: 4, ArgsFor: func(name string) []string {
		return []string{"--zone", zones[name], "--audit-log", "/dev/full"}
	}})
	lost, survivors := c.Nodes[:2], c.Nodes[2:]
	o := observer{t: t, node: survivors[0]}
	o.awaitMembers(c.Nodes)
	awaitZoneTolerance(o)
	team := startTeam(t, c, lockclient.Credentials{})

	killTogether(lost)
	lastFault := time.Now()
	team.requireLocks(lastFault)
	o.awaitSilence(lost[0], 2*time.Second) // longer than a node needs to notice that it is cut off
	for _, n := range survivors {
		n.AwaitReady(proc.Patience)
		// A node that is cut off closes the connection after any 503. Here, the full audit log causes one.
		response, err := http.Get(n.URL + "/v1/cluster/backup")
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if response.StatusCode != 503 || response.Close {
			t.Errorf("%s responds with %s, and closes the connection: %t", n.Name, response.Status, response.Close)
		}
	}
	team.finish(lastFault)
}
