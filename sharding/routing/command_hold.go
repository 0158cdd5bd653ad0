package routing

import (
	"cmp"
	"fmt"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// CheckHold refuses a client's command with a minimum hold while some node would ignore it (R52).
func (t *Topology) CheckHold(cmd *leasepb.Command) error {
	if !hasHold(cmd) || t.ClusterFormat >= lease.HoldFormat {
		return nil
	}
	return &api.InvalidError{Field: "hold", Reason: fmt.Sprintf(
		"needs a cluster whose nodes are all upgraded: it has data format %d, not %d; finish the upgrade",
		t.ClusterFormat, lease.HoldFormat)}
}

func hasHold(cmd *leasepb.Command) bool {
	return cmp.Or(cmd.GetAcquire().GetOneShot(), cmd.GetCreateLease().GetNew()).GetHoldMs() != 0
}
