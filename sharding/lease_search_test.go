package sharding

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// The groups return a team's leases wherever they have their home, and no others.
func TestLeasesOfATeamOverAllGroups(t *testing.T) { inBubble(t, testLeasesOfATeamOverAllGroups) }

func testLeasesOfATeamOverAllGroups(t *testing.T) {
	n := startNodes(t, 1)[0]
	execute := func(cmd *leasepb.Command) *leasepb.Result {
		result, err := n.ExecuteCommand(t.Context(), cmd)
		if err != nil {
			t.Fatal(err)
		}
		return result
	}
	var want, got []string
	for i := range 12 {
		home := fmt.Sprint("ns-", i)
		execute(oneShot(home, "l", time.Minute, 0))
		own := execute(oneShot(fmt.Sprint("team-", i), "l", time.Minute, 0)).Lease
		id := lease.NewID(home, [12]byte{1})
		create := &leasepb.CreateLease{Lease: id[:], Namespace: home, New: &leasepb.NewLease{TtlMs: 60_000}}
		guest := execute(&leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: create}}).Lease
		locks := []*leasepb.LockRequest{{Namespace: "team-0", Lock: home, Permits: 1}}
		execute(&leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{Lease: guest, Locks: locks}}})
		want = append(want, lease.IDFromBytes(own).String(), lease.IDFromBytes(guest).String())
	}
	for after := ""; ; {
		patterns := []lease.LockPattern{{Namespace: "team-*"}}
		leases, next, err := n.ListLeases(t.Context(), lease.ListOptions{After: after, Limit: 5, Patterns: patterns})
		if err != nil {
			t.Fatal(err)
		}
		for _, l := range leases {
			got = append(got, lease.IDFromBytes(l.Lease).String())
		}
		if after = next; next == "" {
			break
		}
	}
	if slices.Sort(want); !slices.Equal(got, want) {
		t.Errorf("listed %v, want %v", got, want)
	}
}
