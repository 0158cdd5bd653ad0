package routing

import (
	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// errNoWithdrawals has the status and the field with which an older node refuses a withdrawal, so that clients need
// only one fallback.
var errNoWithdrawals = &api.InvalidError{
	Field: "cancel", Reason: "works only when all nodes are upgraded; until then, close the request and release its grant",
}

// checkWithdrawal refuses a withdrawal while an older replica could take it for an acquire (R30).
func checkWithdrawal(t *Topology, cmd *leasepb.Command) error {
	if cmd.GetAcquire().GetWithdrawal() != nil && t.ClusterFormat < lease.WithdrawalFormat {
		return errNoWithdrawals
	}
	return nil
}
