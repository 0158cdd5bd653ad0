//go:build slow && soak

package e2e

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"lockd/api"
	"lockd/internal/testing/proc"
)

// Each zone stays away until the others have its replicas, and the groups spread again when it returns. The script
// then pulls the plug of each old machine.
func TestZonesStayAwayAndAllMachinesAreKilled(t *testing.T) {
	parallelUnlessTimed(t)
	g := startScalingGroup(t)
	g.loseEachZone(func(survivor observer, lost []*proc.Node) {
		isLost := func(name string) bool { return slices.Contains(namesOf(lost), name) }
		survivor.await("the other zones have all data groups", func(view api.Cluster) bool {
			return !slices.ContainsFunc(view.Groups, func(g api.Group) bool {
				return g.ID != 0 && slices.ContainsFunc(g.Replicas, isLost)
			})
		})
		survivor.awaitSilence(lost[0], 15*time.Second) // past --remove-after, which must cost the zone no node
		g.team.requireLocks(time.Now())
	})
	g.replaceAll(syscall.SIGKILL)
}
