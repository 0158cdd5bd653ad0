package lease

import (
	"lockd/lease/leasepb"
)

// A caller that can have only one request open waits in rounds, and is in no queue between two of them. If each round
// began at the back, a lock whose queue takes longer than a round would never reach it. So a keyed acquire that returns
// soon after its wait ran out gets the arrival number that it had (R43).
//
// The state keeps nothing of a caller that is away. The entry that ends the wait reports the place in its Outcome. The
// leader remembers it, and writes it into the command of the caller's next round. All replicas then decide by that
// command alone.

// PlaceKey identifies the rounds of one wait. They have the same Idempotency-Key, which covers the caller and the
// path, and the same body.
type PlaceKey struct {
	key      keyRef
	bodyHash KeyHash
}

// LeftPlace is the place of a keyed acquire whose wait has run out.
type LeftPlace struct {
	Key   PlaceKey
	Place *leasepb.Place
}

// PlaceKeyOf returns the key of a command's wait. ok is false unless the command is a valid keyed acquire that waits.
func PlaceKeyOf(cmd *leasepb.Command) (key PlaceKey, ok bool) {
	op := acquire{cmd.GetAcquire()}
	if cmd.GetKey() == nil || op.GetWaitMs() == 0 || validateKey(cmd.Key, op) != "" || op.validate() != "" {
		return PlaceKey{}, false
	}
	scoped := op.scopedKey(cmd.Key)
	hash, bodyHash := scoped.Hash, scoped.BodyHash
	if len(scoped.CanonicalHash) > 0 {
		hash, bodyHash = scoped.CanonicalHash, scoped.CanonicalBodyHash
	}
	return PlaceKey{key: keyRef{homeHash: op.keyHome(), hash: KeyHash(hash)}, bodyHash: KeyHash(bodyHash)}, true
}

// SetPlace gives a command the place that its wait has left. Only groups whose format has places report any, so all
// replicas can read the command.
func SetPlace(cmd *leasepb.Command, place *leasepb.Place) {
	cmd.Place, cmd.Format = place, max(cmd.Format, uint64(oldNoPlaces)+1)
}

// noteLeftPlace reports the place of a request, before the attempt with index i leaves it because its wait is over.
func (s *State) noteLeftPlace(r *queuedRequest, i int) {
	leaving := &r.attempts[i]
	if !leaving.hasIdempotencyKey() || s.followsOldRule(oldNoPlaces) {
		return
	}
	for j, other := range r.attempts {
		if j != i && other.keyHash != nil && *other.keyHash == *leaving.keyHash {
			return // the caller overlaps its rounds, and still waits
		}
	}
	ref := leaving.keyRef(r.lease)
	s.outcome.LeftPlaces = append(s.outcome.LeftPlaces, LeftPlace{
		Key: PlaceKey{key: ref, bodyHash: s.keyRecord(ref.homeHash, ref.hash).bodyHash},
		Place: &leasepb.Place{
			ArrivalNumber: r.arrivalNumber, QueuedAtUnixMs: r.queuedAtMillis, LastMove: s.lastMoveOf(r.anchorLock()),
		},
	})
}

// lastMoveOf returns the number of the last move of a lock's namespace that has ended in this group, or 0.
func (s *State) lastMoveOf(lock lockName) uint64 {
	hash := HashNamespace(lock.namespace)
	return s.endedMoves.lastNumberIn(hashRanges{{First: hash, Last: hash}})
}

// canReturnTo reports whether a request that is about to be queued can have a place, which may be nil. The leader has
// written the place into the command without knowing the entries ahead of it.
func (s *State) canReturnTo(place *leasepb.Place, r *queuedRequest) bool {
	if place == nil || r.isPrepare() || s.followsOldRule(oldNoPlaces) {
		return false
	}
	wasIssued := place.ArrivalNumber != 0 && place.ArrivalNumber <= s.lastArrivalNumber
	// Another attempt of the lease may have stayed in the request, and a successor may have taken its number (R33).
	isVacant := s.queuedRequest(place.ArrivalNumber) == nil
	// A move gives the waiting requests new numbers, even if it is cancelled. The old one would overtake all of them.
	hasMoved := place.LastMove != s.lastMoveOf(r.anchorLock())
	return wasIssued && isVacant && !hasMoved
}

// returnToPlace queues a request in its old place. The time of the place stays too, so that queues remain in order of
// time. The request may be grantable there, although it was not at the back.
func (s *State) returnToPlace(l *lease, r *queuedRequest, place *leasepb.Place) {
	r.arrivalNumber, r.queuedAtMillis = place.ArrivalNumber, place.QueuedAtUnixMs
	s.enqueueRequest(l, r)
	for _, requested := range r.requestedLocks {
		if requested.needsGrant {
			lock := s.mutableLock(requested.lock)
			lock.queue.passedArrival = min(lock.queue.passedArrival, r.arrivalNumber-1)
			s.scheduleRecheck(lock)
		}
	}
}
