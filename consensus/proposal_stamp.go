package consensus

// ProposalStamper may be implemented by a StateMachine whose entries record when they were appended.
type ProposalStamper interface {
	// StampProposal returns the data to append for a proposal. A leader calls it in the order of its log, also for the
	// state machine's own proposals. It must not modify data, which the proposer may send again.
	StampProposal(data []byte) []byte
}

// stampProposal returns a proposal as it is to be appended now.
func (r *Replica) stampProposal(p Proposal) Proposal {
	if stamper, ok := r.stateMachine.(ProposalStamper); ok && len(p.Data) > 0 {
		p.Data = stamper.StampProposal(p.Data)
	}
	return p
}
