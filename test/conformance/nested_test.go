//go:build conformance

package conformance

import (
	"slices"

	"lockd/internal/testing/proc"
	"lockd/test/internal/adapter"
)

// Nested calls borrow the enclosing grant, and none of them warns.
func nestedBorrowing(s *scene) {
	c := s.startClient(longTTL)
	s.lendShared(c)
	s.requireSelfWaitWarnings(c)
}

// A shared call inside a shared hold gets a grant of its own, but borrows the enclosing one if a writer waits. Only the
// same client lends, and each block until it ends. The writer gets the lock after the last borrower.
func (s *scene) lendShared(c *adapter.Process) {
	outer := s.enter("the outer call", c.Begin(shared(s.lock)))
	token := outer.tokens[0]
	own := s.enter("a call without a writer", outer.Begin(shared(s.lock)))
	s.requireHolders(s.lock, token, own.tokens[0])
	s.leave(own)

	writer := s.rivalQueues("writer", s.lock)
	inner := s.requireBorrowed("a call behind a writer", outer.Begin(shared(s.lock)), token)
	sibling := s.requireBorrowed("a try beside it", outer.Begin(within(0, shared(s.lock))), token)
	deeper := s.requireBorrowed("a call inside a borrower", inner.Begin(shared(s.lock)), token)
	adding := s.enter("a call that adds a lock", inner.Begin(shared(s.other, s.lock)))
	s.requireHolders(s.other, adding.tokens[0])
	s.requireHolders(s.lock, adding.tokens[1:]...)
	s.leave(adding, sibling)
	s.requireHolders(s.other)

	try := within(0, shared(s.lock))
	s.requireRefused("a call outside the block", c.Begin(try))
	s.requireRefused("a call of a second client", outer.Begin(ofSecondClient(try)))
	withHold := try
	withHold.HoldMillis = longTTL.Milliseconds()
	s.requireRefused("a call with a minimum hold", outer.Begin(withHold))

	s.leave(outer)
	s.requireRefused("a call after the outermost block", outer.Begin(try))
	s.leave(s.requireBorrowed("a call inside a borrower after the outermost block", deeper.Begin(try), token))
	s.leave(inner)
	s.requireHolders(s.lock, token)
	s.requireNext(writer, func() { s.leave(deeper) })
}

// A lock is renewed until its last user has ended, and a loss reaches it.
func nestedLifetime(s *scene) {
	c := s.startClient(shortTTL)
	outliving := func(lock string) block {
		outer := s.enter("the holder of "+lock, c.Begin(shared(lock)))
		defer s.leave(outer)
		s.rivalQueues("writer", lock)
		return s.requireBorrowed("a borrower of "+lock, outer.Begin(shared(lock)), outer.tokens...)
	}
	orphan := outliving(s.other)
	s.requireKept(orphan.Call, s.other)
	s.forceRelease(s.other)
	if err := orphan.AwaitLoss(s.ctx); err != nil {
		s.t.Fatalf("a loss does not stop a borrower: %v", err)
	}
}

// A call that may wait for itself warns once, and waits.
func nestedLimits(s *scene) {
	c := s.startClient(longTTL)
	upgraded, foreign, leading := s.namespace+"/upgraded", s.namespace+"/foreign", s.namespace+"/leading"

	reader := s.enter("a reader", c.Begin(shared(upgraded)))
	s.requireRefused("an upgrade", reader.Begin(within(briefWait, exclusive(upgraded))))

	holder := s.enter("a holder", c.Begin(exclusive(foreign)))
	s.requireRefused("a second client", holder.Begin(within(briefWait, ofSecondClient(exclusive(foreign)))))

	outer := s.enter("the outer call", c.Begin(exclusive(s.lock)))
	s.requireHolders(s.other)
	s.requireRefused("a shared call", outer.Begin(within(briefWait, shared(s.lock))))
	inner := outer.Begin(exclusive(s.lock))
	s.awaitQueued(inner, s.lock)
	s.leave(outer)
	s.requireGrant(inner, s.lock)

	lead := adapter.Command{Op: adapter.OpLead, Locks: []string{leading}, Encloses: true}
	outer = s.enter("the call around a candidate", c.Begin(exclusive(leading)))
	candidate := outer.Begin(lead)
	s.awaitQueued(candidate, leading)
	s.leave(outer)
	s.enter("the candidate", candidate)

	s.requireSelfWaitWarnings(c, upgraded, foreign, s.lock, leading)
}

// Python's reentrant mutexes with one name lend to each other, but only within a thread. Web frameworks copy a
// request's context to other threads.
func nestedMutexes(s *scene) {
	c, command := s.startClient(longTTL), reentrant(exclusive(s.lock))
	command.Mutexes = 2
	outer := s.enter("a mutex inside another", c.Begin(command))
	s.requireHolders(s.lock, outer.tokens...)
	s.requireRefused("a mutex in another thread", outer.Begin(within(0, command)))
	s.release(outer.Call, s.lock)
}

// An inner lockd run -s borrows from a shared outer run if a writer waits, also if it adds a lock. Inside an exclusive
// run, it is refused.
func nestedRuns(s *scene) {
	adapterLine := s.commandLine
	startInsideRun := func(mode, lock string) *adapter.Process {
		run := []string{proc.BuildBinary(s.t), "run", mode, "--ttl", longTTL.String(), lock, "--"}
		s.commandLine = slices.Concat(run, adapterLine)
		return s.startClient(longTTL)
	}
	c := startInsideRun("--shared", s.lock)
	token := s.state(s.lock).LastToken
	s.rivalQueues("writer", s.lock)
	inner := s.requireBorrowed("a run behind a writer", c.Begin(shared(s.lock)), token)
	adding := s.enter("a run that adds a lock", c.Begin(shared(s.other, s.lock)))
	s.requireHolders(s.other, adding.tokens[0])
	s.requireHolders(s.lock, adding.tokens[1:]...)
	s.leave(adding, inner)
	s.requireHolders(s.other)
	s.requireHolders(s.lock, token)

	c = startInsideRun("--exclusive", s.other)
	s.requireRefused("a shared run inside an exclusive one", c.Begin(shared(s.other)))
}
