package checkpoints

import (
	"fmt"

	"lockd/test/internal/model"
)

// A Config names the rule that the model leaves out.
type Config struct {
	WithoutRule Rule
}

func (c Config) keepsRule(r Rule) bool { return c.WithoutRule != r }

// Explore visits every state. In the first one, the lease was just created.
func (c Config) Explore() model.Report {
	start := State{promisedFor: ttl}
	start.leaders[0] = leader{isLeading: true, expiresIn: ttl}
	return model.Model[State]{StartState: start, NextSteps: c.nextSteps, CheckState: checkState}.Explore()
}

func checkState(s State, _ bool) string {
	if s.isEarly {
		return "the lease has ended before the time that its client was told"
	}
	return ""
}

type emitFunc = func(model.Step, State)

func (c Config) nextSteps(s State, emit emitFunc) {
	emit(model.Step{Text: "a tick"}, s.passTick())
	c.electLeader(s, emit)
	if s.uncommitted[0].kind != noEntry {
		emit(model.Step{Text: fmt.Sprintf("%v is applied", s.uncommitted[0].kind)}, c.applyFirst(s))
	}
	for term := range s.term + 1 {
		if s.leaders[term].isLeading {
			c.leaderSteps(s, term, emit)
			c.keepaliveSteps(s, term, emit)
		}
	}
}

// passTick returns the state after one tick.
func (s State) passTick() State {
	pass := func(left *uint8) { *left = max(*left, 1) - 1 }
	pass(&s.promisedFor)
	for i := range s.leaders {
		pass(&s.leaders[i].expiresIn)
	}
	if pass(&s.keepalive.renewsFor); s.keepalive.renewsFor == 0 {
		s.keepalive = keepalive{} // it would renew nothing
	}
	return s
}

// electLeader elects the next leader, with any number of the uncommitted entries.
func (c Config) electLeader(s State, emit emitFunc) {
	if s.term+1 == termCount {
		return
	}
	for kept := 0; kept == 0 || kept <= openEntries && s.uncommitted[kept-1].kind != noEntry; kept++ {
		to := s
		for range kept {
			to = c.applyFirst(to)
		}
		to.uncommitted = [openEntries]entry{}
		to.term++
		l := leader{isLeading: true, expiresIn: ttl, isExpiring: to.hasEnded}
		if to.remaining > 0 {
			l.expiresIn, l.refuses = to.remaining, c.keepsRule(SuccessorRefuses)
		}
		to.leaders[to.term] = l
		emit(model.Step{Text: fmt.Sprintf("L%d is elected with %d of the open entries", to.term+1, kept)}, to)
	}
}

// applyFirst commits and applies the first of the uncommitted entries.
func (c Config) applyFirst(s State) State {
	e := s.uncommitted[0]
	copy(s.uncommitted[:], s.uncommitted[1:])
	s.uncommitted[openEntries-1] = entry{}
	if s.leaders[e.term].openProposal == e.kind {
		s.leaders[e.term].isApplied = true
	}
	switch {
	case s.hasEnded:
	case e.kind == checkpointEntry:
		s.remaining = e.remaining
	case e.kind == renewalEntry && c.keepsRule(RenewalClears):
		s.remaining = 0
	case e.kind == expiryEntry:
		s.hasEnded, s.isEarly = true, s.promisedFor > 0
	}
	return s
}

// propose appends an entry, if the leader still leads. Otherwise the entry is lost, and the
// leader does not know that.
func (s State) propose(e entry) (State, bool) {
	if e.term != s.term {
		return s, true
	}
	for i := range s.uncommitted {
		if s.uncommitted[i].kind == noEntry {
			s.uncommitted[i] = e
			return s, true
		}
	}
	return s, false
}

func (c Config) leaderSteps(s State, term uint8, emit emitFunc) {
	l := s.leaders[term]
	step := func(what string, to State, change func(*leader)) {
		change(&to.leaders[term])
		emit(model.Step{Text: fmt.Sprintf("L%d %s", term+1, what)}, to)
	}
	if term < s.term {
		step("learns that it no longer leads", s, func(l *leader) { *l = leader{} })
	}
	if l.expiresIn == 0 && !l.isExpiring {
		if to, ok := s.propose(entry{kind: expiryEntry, term: term}); ok {
			step("proposes the end", to, func(l *leader) { l.isExpiring = true })
		}
	}
	if l.isApplied {
		step("learns that its entry is applied", s, func(l *leader) {
			l.refuses = l.openProposal == checkpointEntry
			l.openProposal, l.isApplied = noEntry, false
		})
	}
	if l.openProposal == checkpointEntry && !c.keepsRule(RefusesWhileUnknown) {
		step("takes an unknown outcome for a failure", s, func(l *leader) { l.refuses, l.openProposal = false, noEntry })
	}
	if !c.keepsRule(MeasuresAtProposal) && l.expiresIn > 0 && l.noticed == 0 {
		step("notices the silence", s, func(l *leader) { l.noticed = l.expiresIn })
	}
	c.proposeCheckpoint(s, term, step)
	if l.refuses && l.openProposal == noEntry && s.keepalive.isOpen && s.keepalive.term == term {
		if to, ok := s.propose(entry{kind: renewalEntry, term: term}); ok {
			step("proposes a renewal", to, func(l *leader) {
				l.openProposal, l.refuses = renewalEntry, c.keepsRule(AnswersWhenApplied)
			})
		}
	}
}

func (c Config) proposeCheckpoint(s State, term uint8, step func(string, State, func(*leader))) {
	l := s.leaders[term]
	isFree := l.openProposal == noEntry || l.openProposal == renewalEntry && !c.keepsRule(OneEntryAtATime)
	if !isFree || l.expiresIn == 0 {
		return
	}
	remaining := l.expiresIn
	if !c.keepsRule(MeasuresAtProposal) {
		remaining = l.noticed
	}
	if to, ok := s.propose(entry{kind: checkpointEntry, term: term, remaining: remaining}); ok && remaining > 0 {
		step("proposes a checkpoint", to, func(l *leader) {
			l.noticed = 0
			if l.openProposal == noEntry {
				l.openProposal = checkpointEntry
			}
			l.refuses = l.refuses || c.keepsRule(RefusesFromProposal)
		})
	}
}

// keepaliveSteps receives, confirms and answers a keepalive (R5, R6).
func (c Config) keepaliveSteps(s State, term uint8, emit emitFunc) {
	k, l := s.keepalive, s.leaders[term]
	step := func(what string, to State) { emit(model.Step{Text: fmt.Sprintf("L%d %s", term+1, what)}, to) }
	to := s
	if !k.isOpen {
		to.keepalive = keepalive{isOpen: true, term: term, renewsFor: ttl}
		step("receives a keepalive", to)
		return
	}
	if k.term != term {
		return
	}
	to.keepalive = keepalive{}
	step("loses the keepalive", to)
	if !k.isConfirmed && term == s.term {
		to.keepalive = k
		to.keepalive.isConfirmed = true
		step("is confirmed", to)
	}
	if k.isConfirmed && !l.isExpiring && (!l.refuses || !c.keepsRule(RenewsInTheLog)) {
		to.keepalive = keepalive{}
		to.promisedFor, to.isEarly = max(s.promisedFor, k.renewsFor), s.hasEnded
		to.leaders[term].expiresIn = max(l.expiresIn, k.renewsFor)
		step("answers the keepalive", to)
	}
}
