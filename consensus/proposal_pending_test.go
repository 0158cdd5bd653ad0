package consensus

import (
	"errors"
	"testing"
	"time"
)

var errTaken = errors.New("another entry took the index")

// R20: each proposal ends once, with the outcome that the log shows for its index.
func TestR20ProposalsFollowTheLog(t *testing.T) {
	const now = time.Second
	for _, c := range []struct {
		name string
		tell func(*pendingProposals)
		// The outcomes of the proposals at 5 and 6, of the lost term 2, and at 7, of the
		// present term 3. nil means that the proposal is still open.
		five, six, seven *outcome
	}{
		{name: "nothing", tell: func(*pendingProposals) {}},
		{name: "an entry before them", tell: func(p *pendingProposals) { p.resolveApplied(4, 2, "x", errTaken) }},
		{
			name: "the entry itself", tell: func(p *pendingProposals) { p.resolveApplied(5, 2, "x", errTaken) },
			five: &outcome{result: "x"},
		},
		{
			name: "an entry of a later term", tell: func(p *pendingProposals) { p.resolveApplied(6, 3, "x", errTaken) },
			six: &outcome{err: errTaken},
		},
		{
			name: "an entry of an earlier term", tell: func(p *pendingProposals) { p.resolveApplied(6, 1, "x", errTaken) },
			six: &outcome{err: errTaken},
		},
		{
			name: "the present one", tell: func(p *pendingProposals) { p.resolveApplied(7, 3, "x", errTaken) },
			seven: &outcome{result: "x"},
		},
		{
			name: "all in turn", tell: func(p *pendingProposals) {
				p.resolveApplied(5, 2, "a", errTaken)
				p.resolveApplied(6, 3, "b", errTaken)
				p.resolveApplied(7, 3, "c", errTaken)
			},
			five: &outcome{result: "a"}, six: &outcome{err: errTaken}, seven: &outcome{result: "c"},
		},
		{
			name: "a snapshot at the first", tell: func(p *pendingProposals) { p.endSkipped(5) },
			five: &outcome{err: ErrOutcomeUnknown},
		},
		{name: "a snapshot before the first", tell: func(p *pendingProposals) { p.endSkipped(4) }},
		{name: "their time is not over", tell: func(p *pendingProposals) { p.endExpired(now + abandonedProposalTimeout - 1) }},
		{
			name: "their time is over", tell: func(p *pendingProposals) { p.endExpired(now + abandonedProposalTimeout) },
			five: &outcome{err: ErrOutcomeUnknown}, six: &outcome{err: ErrOutcomeUnknown},
		},
		{
			name: "the end", tell: func(p *pendingProposals) { p.endAllAsUnknown() },
			five: &outcome{err: ErrOutcomeUnknown}, six: &outcome{err: ErrOutcomeUnknown}, seven: &outcome{err: ErrOutcomeUnknown},
		},
	} {
		var five, six, seven outcome
		p := &pendingProposals{}
		p.trackProposal(0, 5, 2, five.set)
		p.trackProposal(0, 6, 2, six.set)
		p.abandonAll(now)
		p.trackProposal(0, 7, 3, seven.set)
		c.tell(p)
		for index, o := range map[int][2]*outcome{5: {&five, c.five}, 6: {&six, c.six}, 7: {&seven, c.seven}} {
			got, want := o[0], o[1]
			if got.done != (want != nil) || want != nil && (got.result != want.result || got.err != want.err) {
				t.Errorf("%s: proposal %d: %+v, want %+v", c.name, index, got, want)
			}
		}
	}
}

func TestOnlyEntriesOfThePresentLeadershipHaveAProposalTime(t *testing.T) {
	var p pendingProposals
	p.trackProposal(time.Second, 5, 2, nil)
	p.abandonAll(2 * time.Second)
	p.trackProposal(3*time.Second, 7, 3, nil)
	for index, want := range map[uint64]time.Duration{5: 0, 6: 0, 7: 3 * time.Second} {
		if got := p.proposedAt(index); got != want {
			t.Errorf("entry %d was proposed at %v, want %v", index, got, want)
		}
	}
}
