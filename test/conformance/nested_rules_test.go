//go:build conformance

package conformance

import (
	"context"

	"lockd/test/internal/adapter"
)

// A borrower that outlives the outermost block still lends, or its own nested calls would wait for it. A loop that
// restarts itself from inside its block lets a writer in nevertheless.
func nestedOutliving(s *scene) {
	c := s.startClient(longTTL)
	s.restartInside(c, s.namespace+"/plain", shared, (*adapter.Call).Begin)

	// Without a writer, readers may hand a lock on for as long as they like.
	try := within(0, shared(s.lock))
	reader := s.enter("the first reader", c.Begin(try))
	for range 6 {
		next := s.enter("the next reader", reader.Begin(try))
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
