package datagroup

import (
	"fmt"

	"lockd/consensus"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
)

// Each entry costs every replica a write to its disk, even if its command is then refused. So the leader looks at a
// command before it appends it. It refuses one for a namespace that the group does not serve (R38), and holds back a
// multi-lock over several groups until there is room for it (R35). A step of a transaction for which no client waits
// may be delayed, to share the write of another entry.

var _ consensus.ProposalScreener = (*Shard)(nil)

// ScreenProposal returns the result of a command that the leader must not append now, or nil. Package consensus calls
// it before the leader appends the command.
//
// It refuses commands for namespaces that the group does not serve. Senders retry for as long as a range is frozen or a
// group is closed, and each retry would otherwise be a replicated write (R38). It also postpones an acquire that
// may begin a transaction, see transactionWindow.
func (s *Shard) ScreenProposal(data []byte) (refusal any) {
	cmd, err := s.decodeProposal(data)
	if err != nil {
		return fmt.Errorf("%w: %w", routing.ErrMalformed, err)
	}
	if result := s.State.RefuseMisrouted(cmd); result != nil {
		return result
	}
	if s.leader == nil {
		return nil
	}
	if result := s.leader.transactionWindow.postpone(cmd, len(data)); result != nil {
		s.forgetDecoded(data)
		return result
	}
	return nil
}

// mayDefer reports whether a command is a step after the commit of a transaction, for which no client waits. A request
// that needs its effect is a proposal itself, or has the leader propose a Finish of its own (R4). The Finish of an
// abort is urgent, because it opens a lock.
func (s *Shard) mayDefer(data []byte) bool {
	cmd, err := s.decodeProposal(data)
	if err != nil {
		return false // ScreenProposal reports it
	}
	switch op := cmd.Op.(type) {
	case *leasepb.Command_Finish:
		isFromCoordinator := cmd.Term == 0
		return op.Finish.GetCommit() && isFromCoordinator
	case *leasepb.Command_Finished, *leasepb.Command_RemoteLeasesEmpty:
		return true
	}
	return false
}
