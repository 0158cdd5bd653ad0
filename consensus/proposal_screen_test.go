package consensus

import "testing"

type screeningMachine struct{ StateMachine }

func (screeningMachine) ScreenProposal(data []byte) (refusal any) {
	if string(data) == "misrouted" {
		return "refused"
	}
	return nil
}

func TestR38RefusedProposalIsNotAppended(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	leader := n.nodes[1].r
	leader.stateMachine = screeningMachine{leader.stateMachine}
	refused, accepted := n.propose(1, "misrouted"), n.propose(1, "a")
	n.deliver()
	refused.want(t, "misrouted proposal", "refused")
	accepted.want(t, "next proposal", "a@3")
}
