//go:build conformance

package conformance

import (
	"fmt"
	"slices"

	"lockd/internal/testing/proc"
	"lockd/test/internal/adapter"
)

// Nested calls borrow the enclosing grant, and none of them warns.
func nestedBorrowing(s *scene) {
	c := s.startClient(longTTL)
	s.lendShared(c)
	s.lendInTurn(c, s.namespace+"/exclusive")
	s.lendEachName(c, s.namespace+"/a", s.namespace+"/b")
	s.requireSelfWaitWarnings(c)
}

// A shared call inside a shared hold gets a grant of its own, but borrows the enclosing one if a writer waits. Only the
// same client lends, and each block until it ends. The writer gets the lock after the last borrower.
func (s *scene) lendShared(c *adapter.Process) {
	outer := s.enter("the outer call", c.Begin(shared(s.lock)))
	token := outer.tokens[0]
	own := s.enter("a call without a writer", outer.Begin(shared(s.lock)))
	s.requireHolders(s.lock, token, own.tokens[0])
	s.leave(own, s.requireBorrowed("a reentrant call", outer.Begin(reentrant(shared(s.lock))), token))

	writer := s.rivalQueues("writer", s.lock)
	inner := s.requireBorrowed("a call behind a writer", outer.Begin(shared(s.lock)), token)
	sibling := s.requireBorrowed("a try beside it", outer.Begin(within(0, shared(s.lock))), token)
	deeper := s.requireBorrowed("a call inside a borrower", inner.Begin(shared(s.lock)), token)
	adding := s.enter("a call that adds a lock", inner.Begin(shared(s.other, s.lock)))
	s.requireHolders(s.other, adding.tokens[0])
	s.requireHolders(s.lock, adding.tokens[1:]...)
	s.leave(adding, sibling)
	s.requireHolders(s.other)

	try := within(0, reentrant(shared(s.lock)))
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

// With the option, each holder or borrower lends an exclusive grant to one call at a time.
func (s *scene) lendInTurn(c *adapter.Process, lock string) {
	wait := reentrant(exclusive(lock))
	try := within(0, wait)
	outer := s.enter("the outer call", c.Begin(wait))
	token := outer.tokens[0]
	s.requireRefused("a call outside the block", c.Begin(try))
	s.requireRefused("a call of a second client", outer.Begin(ofSecondClient(try)))
	s.requireRefused("a call without the option", outer.Begin(within(0, exclusive(lock))))

	// Each wait that runs out also gives the call before it the time to begin its own.
	first := s.requireBorrowed("the first child", outer.Begin(wait), token)
	cancelled := outer.Begin(reentrant(adapter.Acquire(adapter.Forever, lock)))
	s.requireRefused("a try beside a child", outer.Begin(try))
	secondCall := outer.Begin(wait)
	s.requireRefused("a wait beside a child", outer.Begin(within(briefWait, wait)))
	thirdCall := outer.Begin(reentrant(shared(lock)))
	s.requireWaiting(cancelled)
	cancelled.Cancel()
	s.requireNoGrant(cancelled)

	grandchild := s.requireBorrowed("a grandchild", first.Begin(wait), token)
	s.requireRefused("a try beside a grandchild", first.Begin(try))
	s.leave(first)
	s.requireRefused("a wait beside a grandchild whose parent has ended", outer.Begin(within(briefWait, wait)))
	s.requireWaiting(secondCall)
	s.leave(grandchild)
	second := s.requireBorrowed("the second child", secondCall, token)
	s.requireRefused("a wait inside a child that has ended", first.Begin(within(briefWait, wait)))
	s.requireWaiting(thirdCall)
	s.leave(second)

	third := s.requireBorrowed("a shared child", thirdCall, token)
	s.requireRefused("a shared try beside it", outer.Begin(within(0, reentrant(shared(lock)))))
	s.requireEnd("an upgrade inside it", third.Begin(wait), adapter.Failed)
	s.leave(
		s.requireBorrowed("a shared call inside it", third.Begin(reentrant(shared(lock))), token),
		s.requireBorrowed("another one, without the option", third.Begin(shared(lock)), token),
		third,
	)
	s.leave(s.requireBorrowed("a try inside a child that has ended", first.Begin(try), token))
	s.requireHolders(lock, token)
	s.release(outer.Call, lock)
}

// The names of a multi-lock are lent separately, and borrowed together or not at all.
func (s *scene) lendEachName(c *adapter.Process, a, b string) {
	outer := s.enter("the outer multi-lock", c.Begin(exclusive(a, b)))
	ofA := s.requireBorrowed("a call for one name", outer.Begin(reentrant(exclusive(a))), outer.tokens[0])
	s.requireRefused("a wait for both names", outer.Begin(within(briefWait, reentrant(exclusive(b, a)))))
	ofB := s.requireBorrowed("a try for the other", outer.Begin(within(0, reentrant(exclusive(b)))), outer.tokens[1])
	both := outer.Begin(reentrant(exclusive(b, a)))
	s.leave(ofA)
	s.requireWaiting(both)
	// If this call queued behind the one for both names, each would wait for the other.
	s.leave(s.requireBorrowed("a call inside a borrower", ofB.Begin(reentrant(exclusive(a))), outer.tokens[0]))
	s.leave(ofB)
	s.leave(s.requireBorrowed("a call for both names", both, outer.tokens[1], outer.tokens[0]))
	s.release(outer.Call, a, b)
}

// After the outermost block, a call that waits for its turn queues like any other. The last borrower releases the lock
// with the outermost holder's report, and its own terms have no effect.
func (s *scene) lendUntilOutermostEnds(c *adapter.Process, lock string) {
	holding, borrowing := exclusive(lock), reentrant(exclusive(lock))
	holding.ExitStatus, borrowing.ExitStatus = new(3), new(4)
	borrowing.Owner, borrowing.Metadata, borrowing.TTLMillis = "child", leaderMetadata, 1000
	outer := s.enter("the outer call", c.Begin(holding))
	token := outer.tokens[0]
	child := s.requireBorrowed("a child with its own terms", outer.Begin(borrowing), token)
	next := outer.Begin(reentrant(exclusive(lock)))
	s.requireRefused("a wait beside it", outer.Begin(within(briefWait, reentrant(exclusive(lock)))))

	s.leave(outer)
	s.awaitQueued(next, lock)
	s.leave(s.requireBorrowed("a call inside the child after that", child.Begin(within(0, borrowing)), token))
	holder := s.requireHolders(lock, token)[0]
	if holder.Owner != clientOwner || len(holder.Metadata) > 0 || holder.ExpiresInMillis <= borrowing.TTLMillis {
		s.t.Fatalf("the holder is %+v, want the terms of the outer call", holder)
	}
	s.leave(child)
	s.requireGrant(next, lock)
	s.requireReport(lock, token, holding.ExitStatus)
	s.release(next, lock)
}

// A lock is renewed until its last user has ended, and a loss reaches all users before a rival gets the lock. Closing
// the client ends the borrowers too.
func nestedLifetime(s *scene) {
	c := s.startClient(shortTTL)
	s.lendUntilOutermostEnds(c, s.namespace+"/handed-on")
	borrow := func(lender block, lock string) block {
		return s.requireBorrowed("a borrower of "+lock, lender.Begin(reentrant(exclusive(lock))), lender.tokens...)
	}
	outliving := func(lock string) block {
		outer := s.enter("the holder of "+lock, c.Begin(exclusive(lock)))
		defer s.leave(outer)
		return borrow(outer, lock)
	}
	closed := s.namespace + "/closed"
	orphan, closedOrphan := outliving(s.other), outliving(closed)
	outer := s.enter("the outer call", c.Begin(exclusive(s.lock)))
	child := borrow(outer, s.lock)
	grandchild := borrow(child, s.lock)

	s.forceRelease(s.lock)
	s.requireKept(orphan.Call, s.other)
	s.rivalTakes(s.lock)
	for _, user := range []block{grandchild, child, outer} {
		s.requireHasStopped(user.Call)
	}
	s.forceRelease(s.other)
	s.requireStopsFirst(orphan.Call, s.other)

	if err := c.Close(s.ctx); err != nil {
		s.t.Fatalf("close the client: %v", err)
	}
	if err := closedOrphan.AwaitLoss(s.ctx); err != nil {
		s.t.Fatalf("closing does not stop a borrower: %v", err)
	}
	s.requireHolders(closed)
}

// Some calls never borrow, although most of them lend. With the option, a call that could only wait for itself fails.
// Without it, the call warns once, and waits.
func nestedLimits(s *scene) {
	c := s.startClient(longTTL)
	s.neverBorrow(c)
	upgraded, foreign, leading := s.namespace+"/upgraded", s.namespace+"/foreign", s.namespace+"/leading"

	reader := s.enter("a reader", c.Begin(shared(upgraded)))
	s.requireEnd("an upgrade", reader.Begin(reentrant(exclusive(upgraded))), adapter.Failed)
	s.requireRefused("an upgrade without the option", reader.Begin(within(briefWait, exclusive(upgraded))))

	holder := s.enter("a holder", c.Begin(exclusive(foreign)))
	s.requireRefused("a second client", holder.Begin(within(briefWait, ofSecondClient(reentrant(exclusive(foreign))))))

	outer := s.enter("the outer call", c.Begin(exclusive(s.lock)))
	s.requireEnd("a partly covered multi-lock", outer.Begin(reentrant(exclusive(s.other, s.lock))), adapter.Failed)
	s.requireHolders(s.other)
	s.requireRefused("a shared call without the option", outer.Begin(within(briefWait, shared(s.lock))))
	inner := outer.Begin(exclusive(s.lock))
	s.awaitQueued(inner, s.lock)
	s.leave(outer)
	s.requireGrant(inner, s.lock)

	lead := reentrant(adapter.Command{Op: adapter.OpLead, Locks: []string{leading}, Encloses: true})
	outer = s.enter("the call around a candidate", c.Begin(exclusive(leading)))
	candidate := outer.Begin(lead)
	s.awaitQueued(candidate, leading)
	s.leave(outer)
	leader := s.enter("the candidate", candidate)
	s.requireBorrowed("a call of the leader", leader.Begin(reentrant(exclusive(leading))), leader.tokens...)

	s.requireSelfWaitWarnings(c, upgraded, foreign, s.lock, leading)
}

// neverBorrow makes each kind of call inside an exclusive hold, and a reentrant call inside it. None of them warns.
func (s *scene) neverBorrow(c *adapter.Process) {
	for i, tt := range []struct {
		kind    string
		set     func(*adapter.Command)
		outcome adapter.Outcome
	}{
		{"a minimum hold", func(c *adapter.Command) { c.HoldMillis = longTTL.Milliseconds() }, adapter.Refused},
		{"a rank", func(c *adapter.Command) { c.Rank = 7 }, adapter.Refused},
		{"a superseding call", func(c *adapter.Command) { c.Supersede = true }, adapter.Refused},
		{"any", func(c *adapter.Command) { c.Any, c.WaitMillis = true, new(briefWait.Milliseconds()) }, adapter.Refused},
		{"a job", func(c *adapter.Command) {
			c.Op, c.HoldMillis, c.Ending = adapter.OpJob, jobHold.Milliseconds(), adapter.Returns
		}, adapter.Skipped},
	} {
		lock := fmt.Sprint(s.namespace, "/kind", i)
		plain, command := reentrant(exclusive(lock)), within(0, reentrant(exclusive(lock)))
		tt.set(&command)
		outer := s.enter("the call around "+tt.kind, c.Begin(plain))
		s.requireEnd(tt.kind, outer.Begin(command), tt.outcome)
		s.leave(outer)
		if command.Any {
			command.WaitMillis = nil
		}
		outer = s.enter(tt.kind, c.Begin(command))
		s.leave(s.requireBorrowed("a call inside "+tt.kind, outer.Begin(plain), outer.tokens...), outer)
	}

	lock := s.namespace + "/semaphore"
	plain, permit, pool := reentrant(exclusive(lock)), reentrant(exclusive(lock)), reentrant(exclusive(lock))
	permit.Limit, pool.Pool = 1, []string{"gpu"}
	outer := s.enter("the call around a permit", c.Begin(plain))
	s.requireNoGrant(outer.Begin(within(0, permit)))
	s.requireNoGrant(outer.Begin(within(0, pool)))
	s.leave(outer)
	outer = s.enter("a permit", c.Begin(permit))
	s.requireRefused("a permit inside a permit", outer.Begin(within(briefWait, permit)))
	s.requireNoGrant(outer.Begin(within(0, plain)))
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
