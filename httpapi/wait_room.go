package httpapi

import (
	"cmp"
	"context"
	"sync"
	"time"

	"lockd/httpapi/guard"
	"lockd/internal/overload"
)

const (
	// maxReservedPlaces bounds the reserve of a waitRoom, which otherwise is an eighth of it.
	maxReservedPlaces = 256
	// reservedPlacesPerLock has room for the overlapping requests of one waiting client.
	reservedPlacesPerLock = 4
	// bodyBytesPerPlace is the size of a body that, with its decoded copies, needs as much memory as a connection.
	bodyBytesPerPlace = 16 << 10
)

// waitTarget is what a request waits for. The lock is empty for an event stream.
type waitTarget struct{ namespace, lock string }

// waitRequest is what a waitRoom knows of a request.
type waitRequest struct {
	target     waitTarget
	id         waitID
	hasKey     bool // it is an acquire that may belong to a queued wait
	mayOverlap bool // its client may send another request before this one completes
}

// overlappingWait is what a waitRoom knows of a wait whose requests may overlap.
type overlappingWait struct {
	open int // requests at this node
	// placesEach is the size of its requests while the first one at this node is open, and 0 afterwards. The wait may
	// be new, so that nobody has places for its further requests yet.
	placesEach int
	// timeouts counts its recent timeouts here. They keep it known while its client tries other nodes.
	timeouts int
}

// expected returns the places that its further requests will need.
func (o *overlappingWait) expected() int { return max(maxOverlappingRequests-o.open, 0) * o.placesEach }

// waitRoom divides guard.Quotas.AllWaits among locks and namespaces. Its methods are safe for concurrent use.
//
// Clients send a wait even for a lock that turns out to be free. If the crowd at one lock could take every place,
// nobody would get any lock. So the last places are a reserve, of which a lock gets a few, and a namespace a quarter.
//
// A long wait consists of overlapping requests, and loses its place in the lock's queue if the next one is refused. So
// new waits leave a headroom of the reserve's size, and the places that are expected to be needed soon. Clients send
// each request to another node, so only the leader of the lock's group knows whether a request is a further one.
type waitRoom struct {
	places int // 0: unlimited

	mu           sync.Mutex
	usedCommon   int
	usedReserved int
	expected     int                // places that new waits must leave for further requests
	byLock       map[waitTarget]int // reserved places in use
	byNamespace  map[string]int     // reserved places in use
	crowds       map[waitTarget]int // common places of requests that may overlap
	overlapping  map[waitID]*overlappingWait
}

func newWaitRoom(places int) *waitRoom {
	return &waitRoom{
		places: places, byLock: make(map[waitTarget]int), byNamespace: make(map[string]int),
		crowds: make(map[waitTarget]int), overlapping: make(map[waitID]*overlappingWait),
	}
}

// enter takes the places for a request, if there are any. The caller must then call leave once. If isOnlyIfQueued is
// set, the request must be refused unless its wait is already queued.
func (w *waitRoom) enter(r waitRequest, bodyBytes int) (leave func(), isOnlyIfQueued, ok bool) {
	if w.places == 0 {
		return func() {}, false, true
	}
	need := placesFor(bodyBytes)
	reserve := w.reserve()
	common := w.places - reserve
	w.mu.Lock()
	defer w.mu.Unlock()
	isReserved, mayBeNew := false, false
	switch {
	case w.usedCommon+w.expected+need <= w.placesForNewWaits():
		mayBeNew = true
	case w.isWithinShare(r.target, need, reserve) && !w.joinsCrowd(r):
		isReserved = true
	case r.hasKey && w.usedCommon+need <= common:
		isOnlyIfQueued = true
	default:
		return nil, false, false
	}
	w.count(r, isReserved, need)
	endOverlap := func() {}
	if r.mayOverlap {
		endOverlap = w.beginOverlap(r.id, need, mayBeNew)
	}
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		endOverlap()
		w.count(r, isReserved, -need)
	}, isOnlyIfQueued, true
}

// joinsCrowd reports whether a request would begin or continue a long wait for a lock that has many already. The
// reserve would admit ever more of those: their further requests take the headroom, and free the reserve for the next.
func (w *waitRoom) joinsCrowd(r waitRequest) bool {
	return r.mayOverlap && w.crowds[r.target] >= reservedPlacesPerLock
}

// beginOverlap notes a request that may overlap. The first one of a wait that may be new keeps places for the further
// ones. The callers of beginOverlap and end hold w.mu.
func (w *waitRoom) beginOverlap(id waitID, places int, mayBeNew bool) (end func()) {
	isFirst := w.overlapping[id] == nil
	w.updateWait(id, func(o *overlappingWait) {
		o.open++
		if isFirst && mayBeNew {
			o.placesEach = places
		}
	})
	return func() {
		w.updateWait(id, func(o *overlappingWait) {
			o.open--
			if isFirst {
				o.placesEach = 0
			}
		})
	}
}

// updateWait changes the record of a wait, which it creates and deletes as needed. The caller holds w.mu.
func (w *waitRoom) updateWait(id waitID, change func(*overlappingWait)) {
	o := w.overlapping[id]
	if o == nil {
		o = new(overlappingWait)
		w.overlapping[id] = o
	}
	w.expected -= o.expected()
	change(o)
	w.expected += o.expected()
	if o.open == 0 && o.timeouts == 0 {
		delete(w.overlapping, id)
	}
}

func (w *waitRoom) reserve() int { return min(w.places/8, maxReservedPlaces) }

// placesForNewWaits leaves out the reserve and the headroom.
func (w *waitRoom) placesForNewWaits() int { return w.places - 2*w.reserve() }

// WaitUsage returns the part of the room for waiting requests that is in use. From 1 on, new waits get only the few
// reserved places, and most are refused. It is 0 if there is no limit.
func (s *Server) WaitUsage() float64 {
	w := s.waitRoom
	if w.places == 0 {
		return 0
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return float64(w.usedCommon+w.expected) / float64(w.placesForNewWaits())
}

func placesFor(bodyBytes int) int { return 1 + bodyBytes/bodyBytesPerPlace }

func (w *waitRoom) isWithinShare(target waitTarget, need, reserve int) bool {
	return w.byLock[target]+need <= reservedPlacesPerLock &&
		w.byNamespace[target.namespace]+need <= reserve/4 &&
		w.usedReserved+need <= reserve
}

// expectSuccessor keeps the places of a request that has timed out from new waits. Its client may have just one
// request left. If the crowd took the places meanwhile, more waits would be queued than can overlap their requests.
func (w *waitRoom) expectSuccessor(id waitID, bodyBytes int, wait time.Duration) {
	if w.places == 0 {
		return
	}
	places := placesFor(bodyBytes)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.expected += places
	w.after(successorDelay(wait), func() { w.expected -= places })
	w.updateWait(id, func(o *overlappingWait) { o.timeouts++ })
	w.after(2*wait, func() { w.updateWait(id, func(o *overlappingWait) { o.timeouts-- }) })
}

// after calls f later, with w.mu held.
func (w *waitRoom) after(delay time.Duration, f func()) {
	time.AfterFunc(delay, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		f()
	})
}

// count adds the places of a request, or subtracts them if they are negative.
func (w *waitRoom) count(r waitRequest, isReserved bool, places int) {
	if isReserved {
		w.usedReserved += places
		addCount(w.byLock, r.target, places)
		addCount(w.byNamespace, r.target.namespace, places)
		return
	}
	w.usedCommon += places
	if r.mayOverlap {
		addCount(w.crowds, r.target, places)
	}
}

func addCount[K comparable](counts map[K]int, key K, n int) {
	if counts[key] += n; counts[key] == 0 {
		delete(counts, key)
	}
}

// beginWait counts a waiting request against the limits of its caller and of the node. It returns the context for the
// Service. end must be called once.
func (s *Server) beginWait(ctx context.Context, rc *requestContext) (_ context.Context, end func(), err error) {
	endWait, err := s.beginCallerWait(rc)
	if err != nil {
		return nil, nil, err
	}
	read := waitRequest{target: waitTarget{namespace: rc.namespace, lock: rc.pathVars[1]}}
	leave, isOnlyIfQueued, ok := s.waitRoom.enter(cmp.Or(rc.waitsFor, read), rc.body.Len())
	if !ok {
		endWait()
		s.countFullWaitRoom()
		return nil, nil, guard.ErrTooManyWaits
	}
	if isOnlyIfQueued {
		ctx = overload.RefuseNewWork(ctx, guard.ErrTooManyWaits)
	}
	return ctx, func() { leave(); endWait() }, nil
}

func (s *Server) countFullWaitRoom() {
	if s.cfg.CountRefusal != nil {
		s.cfg.CountRefusal("")
	}
}
