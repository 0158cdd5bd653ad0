package sharding

import (
	"context"

	"lockd/consensus"
	"lockd/sharding/systemgroup"
)

// TransferLeadership implements the Service of the REST API. It pins the leader first, so that the controller does
// not take the leadership away again for the balance of leaders.
func (n *Node) TransferLeadership(ctx context.Context, group uint64, node string) error {
	t, err := n.awaitTopology(ctx)
	if err != nil {
		return err
	}
	// A refused transfer must not exempt the group from the balance.
	if _, _, err := n.resolveTransfer(t, consensus.GroupID(group), node); err != nil {
		return err
	}
	var pinErr error
	if t.ClusterFormat >= systemgroup.LeaderPinFormat {
		_, pinErr = n.applySystemCommand(ctx, systemgroup.NewLeaderPin(group))
	}
	// A data group can change its leader while the system group has none, so the transfer does not need the pin.
	err = n.Router.TransferLeadership(ctx, group, node)
	if err == nil && pinErr != nil {
		n.cfg.Logger.Warn().Err(pinErr).Uint64("group", group).
			Msg("cannot record the chosen leader; the balance of leaders may soon replace it")
	}
	return err
}
