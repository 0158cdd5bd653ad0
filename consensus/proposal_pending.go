package consensus

import (
	"slices"
	"time"
)

// abandonedProposalTimeout is how long an abandoned proposal may wait for its outcome. It does not
// grow with the election timeout: the sender must still have time to retry before it has to respond (R27).
const abandonedProposalTimeout = 1500 * time.Millisecond

// pendingProposal is a proposal that was appended and is not applied yet.
type pendingProposal struct {
	entryIndex, term uint64
	appendedAt       time.Duration
	deadline         time.Duration // of an abandoned proposal
	done             func(any, error)
}

// pendingProposals follows the proposals that this replica has appended until the log
// shows their outcome (R20). A proposal is certainly not done if an entry of another term
// is committed at its index. Its outcome is unknown if a snapshot skips the index, or if
// the proposal was abandoned and its deadline passes.
type pendingProposals struct {
	queued             []Proposal        // not appended yet
	currentProposals   []pendingProposal // of the present leadership, by index
	abandonedProposals []pendingProposal // of earlier leaderships
}

func (p *pendingProposals) trackProposal(now time.Duration, index, term uint64, done func(any, error)) {
	p.currentProposals = append(p.currentProposals, pendingProposal{entryIndex: index, term: term, appendedAt: now, done: done})
}

// proposedAt returns when the present leadership appended the entry at index, which must
// be the next to apply. It returns 0 for entries of other leaderships.
func (p *pendingProposals) proposedAt(index uint64) time.Duration {
	if len(p.currentProposals) > 0 && p.currentProposals[0].entryIndex == index {
		return p.currentProposals[0].appendedAt
	}
	return 0
}

// abandonAll marks all proposals as abandoned, because the leadership has ended.
func (p *pendingProposals) abandonAll(now time.Duration) {
	for _, proposal := range p.currentProposals {
		proposal.deadline = now + abandonedProposalTimeout
		p.abandonedProposals = append(p.abandonedProposals, proposal)
	}
	p.currentProposals = nil
}

// resolveApplied ends the proposals for the entry at index: with result if the entry is
// their own, with notDone if it is of another term.
func (p *pendingProposals) resolveApplied(index, term uint64, result any, notDone error) {
	if len(p.currentProposals) > 0 && p.currentProposals[0].entryIndex == index {
		p.currentProposals[0].done(result, nil)
		p.currentProposals[0] = pendingProposal{}
		p.currentProposals = p.currentProposals[1:]
	}
	if len(p.abandonedProposals) == 0 {
		return
	}
	p.abandonedProposals = slices.DeleteFunc(p.abandonedProposals, func(o pendingProposal) bool {
		switch {
		case o.entryIndex != index:
			return false
		case o.term == term:
			o.done(result, nil)
		default:
			o.done(nil, notDone)
		}
		return true
	})
}

// endSkipped ends the proposals that a snapshot has skipped.
func (p *pendingProposals) endSkipped(index uint64) {
	p.endAsUnknown(func(o pendingProposal) bool { return o.entryIndex <= index })
}

func (p *pendingProposals) endExpired(now time.Duration) {
	p.endAsUnknown(func(o pendingProposal) bool { return o.deadline <= now })
}

func (p *pendingProposals) endAllAsUnknown() {
	p.abandonAll(0)
	p.endAsUnknown(func(pendingProposal) bool { return true })
}

func (p *pendingProposals) endAsUnknown(which func(pendingProposal) bool) {
	p.abandonedProposals = slices.DeleteFunc(p.abandonedProposals, func(o pendingProposal) bool {
		if !which(o) {
			return false
		}
		o.done(nil, ErrOutcomeUnknown)
		return true
	})
}

// failProposals ends proposals that were not appended.
func failProposals(proposals []Proposal, err error) {
	for _, p := range proposals {
		p.Done(nil, err)
	}
}
