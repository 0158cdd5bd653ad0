package sharding

import (
	"context"

	"lockd/consensus"
	"lockd/sharding/systemgroup"
)

// TransferLeadership implements the Service of the REST API. It pins the leader first, so that the controller does
// not take the leadership away again for the balance of leaders.
func (r *Router) TransferLeadership(ctx context.Context, group uint64, node string) error {
	t, err := r.awaitTopology(ctx)
	if err != nil {
		return err
	}
	// A refused transfer must not exempt the group from the balance.
	id := consensus.GroupID(group)
	g, to, err := r.resolveTransfer(t, id, node)
	if err != nil {
		return err
	}
	_, pinErr := r.applySystemCommand(ctx, systemgroup.NewLeaderPin(group))
	// A data group can change its leader while the system group has none, so the transfer does not need the pin.
	err = r.moveLeadership(ctx, id, g, to, node)
	if err == nil && pinErr != nil {
		r.log.Warn().Err(pinErr).Uint64("group", group).
			Msg("cannot record the chosen leader; the balance of leaders may soon replace it")
	}
	return err
}
