package datagroup

import (
	"fmt"

	"lockd/lease"
	"lockd/sharding/routing"
)

// ScreenProposal returns the refusal of a command for namespaces that the group does not serve, or nil. Package
// consensus calls it before the leader appends the command. Senders retry for as long as a range is frozen or a group
// is closed, and each retry would otherwise be a replicated write (R38).
func (s *Shard) ScreenProposal(data []byte) (refusal any) {
	cmd, err := lease.DecodeCommand(data)
	if err != nil {
		return fmt.Errorf("%w: %w", routing.ErrMalformed, err)
	}
	if result := s.State.RefuseMisrouted(cmd); result != nil {
		return result
	}
	s.keepDecoded(data, cmd)
	return nil
}
