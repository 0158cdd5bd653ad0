package consensus

import "lockd/internal/private"

// proposalScreener may be implemented by a StateMachine, or its private view, to refuse proposals without a log entry.
type proposalScreener interface {
	// ScreenProposal returns the result of a proposal that must not be appended, or nil. It is called on a leader
	// whose leadership is not confirmed and whose log may have unapplied entries, so the result may only mean "not
	// done; retry".
	ScreenProposal(data []byte) (refusal any)
}

// screenProposal returns the state machine's refusal of a proposal, or nil.
func (r *Replica) screenProposal(p Proposal) (refusal any) {
	screener, ok := private.As[proposalScreener](r.stateMachine)
	if !ok || p.fromStateMachine || len(p.Data) == 0 {
		return nil
	}
	return screener.ScreenProposal(p.Data)
}
