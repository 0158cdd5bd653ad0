//go:build conformance

package conformance

import (
	"context"

	"lockd/test/internal/adapter"
)

// Inside a lost lock, a call that asks to borrow fails, although the lock is free: a new grant would let stale work
// pass the fence. If the call names its lender, it also fails after the end of that block.
func nestedLoss(s *scene) {
	c := s.startClient(longTTL)
	outer := s.enter("the outer call", c.Begin(lingering(exclusive(s.lock))))
	child := s.requireBorrowed("a child", outer.Lend(lingering(exclusive(s.lock))), outer.tokens...)
	named, inherited := outer.Lend(exclusive(s.lock)), outer.Begin(reentrant(exclusive(s.lock)))
	s.requireRefused("a wait beside the child", outer.Lend(within(briefWait, exclusive(s.lock))))

	s.takeAway(s.lock)
	s.requireEnd("a call that waits for its turn", named, adapter.Lost)
	s.requireEnd("one that has not named its lender", inherited, adapter.Lost)
	s.requireEnd("a later call", outer.Begin(reentrant(exclusive(s.lock))), adapter.Lost)
	s.requireEnd("a try inside the child", child.Lend(within(0, shared(s.lock))), adapter.Lost)
	s.requireHolders(s.lock)
	s.requireOwnGrant("a call that does not ask to borrow", outer.Begin(exclusive(s.lock)), outer)

	s.leaveLost(child, outer)
	s.requireEnd("a call that names the ended child", child.Lend(exclusive(s.lock)), adapter.Lost)
	s.requireEnd("a call that names the ended outer block", outer.Lend(exclusive(s.lock)), adapter.Lost)

	unaware := s.enter("a call that will not renew its lock", c.Begin(exclusive(s.other)))
	s.takeAway(s.other)
	s.leaveLost(unaware)
	s.requireEnd("a call that names it", unaware.Lend(exclusive(s.other)), adapter.Lost)
	s.requireHolders(s.other)
	s.endBeforeLossIsNoticed(c, s.namespace+"/unnoticed")
}

// endBeforeLossIsNoticed ends a block as gather and Promise.all do when the fence has refused one child. It seems to end
// normally, because its release waits for a borrower. The other children must not get a new token.
func (s *scene) endBeforeLossIsNoticed(c *adapter.Process, lock string) {
	outer := s.enter("a block whose loss is not noticed", c.Begin(exclusive(lock)))
	child := s.requireBorrowed("its child", outer.Lend(exclusive(lock)), outer.tokens...)
	waiting := outer.Lend(exclusive(lock))
	s.requireRefused("a wait beside the child", outer.Lend(within(briefWait, exclusive(lock))))
	s.takeAway(lock)
	s.leave(outer)
	s.requireEnd("a call that was waiting for its turn", waiting, adapter.Lost)
	s.requireHasStopped(child.Call)
	s.requireEnd("a later call that names the block", outer.Lend(exclusive(lock)), adapter.Lost)
	s.await("the new grant is released", func() bool { return !s.isHeldByClient(lock) })
}

// An inherited context protects only while the lost block is open, so that a retry after it acquires as usual. A call
// that was waiting for its turn fails even if the block ends first.
func nestedInheritedLoss(s *scene) {
	c, borrowing := s.startClient(shortTTL), reentrant(exclusive(s.lock))
	outer := s.enter("the outer call", c.Begin(borrowing))
	child := s.requireBorrowed("a child", outer.Begin(borrowing), outer.tokens...)
	waiting := outer.Begin(borrowing)
	s.requireRefused("a wait beside the child", outer.Begin(within(briefWait, borrowing)))
	s.takeAway(s.lock)
	s.requireEnd("a call that waits for its turn", waiting, adapter.Lost)
	s.requireHasStopped(child.Call)
	s.requireHasStopped(outer.Call)
	s.requireOwnGrant("a retry after the block", outer.Begin(borrowing), outer)
}

// A borrower that outlives the outermost block still lends, or its own nested calls would wait for it. A loop that
// restarts itself from inside its block lets a writer in nevertheless.
func nestedOutliving(s *scene) {
	c := s.startClient(longTTL)
	s.restartInside(c, s.namespace+"/plain", shared, (*adapter.Call).Begin)
	s.restartInside(c, s.namespace+"/named", exclusive, (*adapter.Call).Lend)

	// Without a writer, readers may hand a lock on for as long as they like.
	try := within(0, shared(s.lock))
	reader := s.enter("the first reader", c.Begin(try))
	for range 6 {
		next := s.enter("the next reader", reader.Lend(try))
		s.leave(reader)
		reader = next
	}
	s.release(reader.Call, s.lock)
}

// restartInside runs a loop beside a writer. Each round waits for a helper, starts the next round, and works on briefly.
func (s *scene) restartInside(
	c *adapter.Process, lock string,
	mode func(...string) adapter.Command, nest func(*adapter.Call, adapter.Command) *adapter.Call,
) {
	const maxRounds = 6
	round := s.enter("the first round", c.Begin(mode(lock)))
	writer := s.rivalQueues("writer", lock)
	second := s.requireBorrowed("the second round", nest(round.Call, mode(lock)), round.tokens...)
	s.leave(round)
	round = second
	for range maxRounds {
		s.leave(s.requireBorrowed("a helper", nest(round.Call, mode(lock)), round.tokens...))
		next := nest(round.Call, mode(lock))
		working, cancel := context.WithTimeout(s.ctx, briefWait)
		_, err := next.AwaitGrant(working)
		cancel()
		s.log.Printf("the round ends, and the next one has got %v", err)
		s.leave(round)
		s.await("the next round or the writer has the lock", func() bool { return next.WasGranted() || writer.isDone() })
		if writer.isDone() {
			s.requireServed(writer)
			s.awaitQueued(next, lock)
			return
		}
		round = s.requireBorrowed("the next round", next, round.tokens...)
	}
	s.t.Fatalf("the loop keeps the writer out of %s for %d rounds", lock, maxRounds)
}

// A call that names a block borrows from it, or from the blocks that this one has named, from any thread or task and
// without a warning. If it names a lock that was released, it is an ordinary call.
func nestedNamed(s *scene) {
	c := s.startClient(longTTL)
	wait, try := exclusive(s.lock), within(0, exclusive(s.lock))
	outer := s.enter("the outer call", c.Begin(wait))
	first := s.requireBorrowed("the first child", outer.Lend(wait), outer.tokens...)
	second := outer.Lend(wait)
	s.requireRefused("a wait beside it", outer.Lend(within(briefWait, wait)))
	s.leave(s.requireBorrowed("a grandchild", first.Lend(wait), outer.tokens...))
	s.requireWaiting(second)
	s.leave(first)
	s.leave(s.requireBorrowed("the second child", second, outer.tokens...))
	s.leave(s.requireBorrowed("a call that names an ended child", first.Lend(try), outer.tokens...))

	between := s.enter("a call for another lock", outer.Lend(exclusive(s.other)))
	s.leave(s.requireBorrowed("a call that names it", between.Lend(try), outer.tokens...), between)
	s.requireRefused("a call of a second client", outer.Lend(ofSecondClient(try)))
	s.release(outer.Call, s.lock, s.other)
	s.requireOwnGrant("a call that names a released lock", outer.Lend(try), outer)
	s.requireSelfWaitWarnings(c)
	s.requireDeprecations(c, 0)
}

// A borrower that names the outer lock again borrows from its own block, because it has the outer one's turn itself.
func nestedOwnThread(s *scene) {
	c := s.startClient(longTTL)
	twice := exclusive(s.lock)
	twice.IsTwice = true
	outer := s.enter("the outer call", c.Begin(reentrant(twice)))
	inner := s.requireBorrowed("a call inside a borrower", outer.Lend(twice), outer.tokens...)
	s.requireRefused("a try beside it", outer.Lend(within(0, exclusive(s.lock))))
	s.leave(inner)
	s.release(outer.Call, s.lock)

	// So does a reader that names a released lock. Behind the writer, it would wait for itself.
	twice.IsShared = true
	release := s.rivalTakes(s.lock)
	reader := outer.Lend(twice)
	s.awaitQueued(reader, s.lock)
	writer := s.rivalQueues("writer", s.lock)
	release()
	s.await("the inner reader has passed the writer", reader.WasGranted)
	s.release(reader)
	s.await("the writer has the lock", writer.isDone)
	s.requireServed(writer)
	s.requireDeprecations(c, 0)
}

// An unrelated request can inherit the context of a holder, as from a connection that was opened under the lock. It
// does not get in, whichever locks of its own it names. A call that waits for a turn which its context has warns.
func nestedStrangers(s *scene) {
	c, try := s.startClient(longTTL), within(0, exclusive(s.lock))
	released := s.enter("an earlier holder", c.Begin(exclusive(s.lock)))
	s.leave(released)
	holder := s.enter("the holder", c.Begin(exclusive(s.lock)))
	s.requireRefused("a stranger that names no lock", holder.Begin(try))
	s.requireRefused("one that names a released lock", holder.Begin(naming(released, try)))
	own := s.enter("a stranger with a lock of its own", holder.Begin(exclusive(s.other)))
	s.requireRefused("a call that names that", own.Begin(naming(own, try)))

	reader := s.requireBorrowed("a shared child", holder.Lend(shared(s.lock)), holder.tokens...)
	s.requireRefused("a stranger in its context", reader.Begin(within(0, shared(s.lock))))
	s.leave(reader)

	child := s.requireBorrowed("a child", holder.Lend(exclusive(s.lock)), holder.tokens...)
	waiting := child.Begin(naming(holder, exclusive(s.lock)))
	s.await("the client has warned", func() bool { return len(s.warnings("wait for itself")) > 0 })
	s.requireWaiting(waiting)
	s.leave(child)
	s.leave(s.requireBorrowed("the child's task", waiting, holder.tokens...))
	s.requireSelfWaitWarnings(c, s.lock)
	s.requireDeprecations(c, 0)
}

// The option reentrant still lends an exclusive lock to another task, and calls that deprecated once. It has no reason
// to do so for a shared lock.
func nestedDeprecation(s *scene) {
	lendTwice := func(command adapter.Command, wantWarnings int) {
		c := s.startClient(longTTL)
		for range 2 {
			outer := s.enter("the outer call", c.Begin(command))
			s.leave(s.requireBorrowed("a task", outer.Begin(reentrant(command)), outer.tokens...), outer)
		}
		s.requireDeprecations(c, wantWarnings)
	}
	lendTwice(shared(s.lock), 0)
	lendTwice(exclusive(s.lock), 1)
}
