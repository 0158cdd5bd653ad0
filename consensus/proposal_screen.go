package consensus

// ProposalScreener may be implemented by a StateMachine that can refuse some proposals without a log entry.
type ProposalScreener interface {
	// ScreenProposal returns the result of a proposal that must not be appended, or nil. It is called on a leader
	// whose leadership is not confirmed and whose log may have unapplied entries, so the result may only mean "not
	// done; retry", or that the state machine will propose the command itself.
	ScreenProposal(data []byte) (refusal any)
}

// screenProposal returns the state machine's refusal of a proposal, or nil.
func (r *Replica) screenProposal(p Proposal) (refusal any) {
	screener, ok := r.stateMachine.(ProposalScreener)
	if !ok || p.fromStateMachine || len(p.Data) == 0 {
		return nil
	}
	return screener.ScreenProposal(p.Data)
}
