package httpapi

import (
	"cmp"
	"sync"
	"time"

	"lockd/api"
)

const (
	// maxReservedPlaces bounds the reserve of a waitRoom, which otherwise is an eighth of it.
	maxReservedPlaces = 256
	// reservedPlacesPerLock has room for the overlapping requests of one waiting client.
	reservedPlacesPerLock = 4
	// bodyBytesPerPlace is the size of a body that, with its decoded copies, needs as much memory as a connection.
	bodyBytesPerPlace = 16 << 10
)

var errWaitRoomFull = &api.UnavailableError{
	RetryAfter: time.Second,
	Reason: "too many requests wait at this node; ask another one, " +
		"or give this one more memory (--max-node-bytes) or open files (ulimit -n)",
}

// waitTarget is what a request waits for. The lock is empty for an event stream.
type waitTarget struct{ namespace, lock string }

// waitRoom divides guard.Quotas.AllWaits among locks and namespaces. Its methods are safe for concurrent use.
//
// Clients send a wait even for a lock that turns out to be free. If the crowd at one lock could take every place,
// nobody would get any lock. So the last places are a reserve, of which a lock gets a few, and a namespace a quarter.
type waitRoom struct {
	places int // 0: unlimited

	mu           sync.Mutex
	usedCommon   int
	usedReserved int
	byLock       map[waitTarget]int // reserved places in use
	byNamespace  map[string]int     // reserved places in use
}

func newWaitRoom(places int) *waitRoom {
	return &waitRoom{places: places, byLock: make(map[waitTarget]int), byNamespace: make(map[string]int)}
}

// enter takes the places for a request, if there are any. The caller must then call leave once.
func (w *waitRoom) enter(target waitTarget, bodyBytes int) (leave func(), ok bool) {
	need := 1 + bodyBytes/bodyBytesPerPlace
	reserve := min(w.places/8, maxReservedPlaces)
	w.mu.Lock()
	defer w.mu.Unlock()
	needsReserve := w.places > 0 && w.usedCommon+need > w.places-reserve
	if needsReserve {
		exceedsShare := w.byLock[target]+need > reservedPlacesPerLock || w.byNamespace[target.namespace]+need > reserve/4
		if exceedsShare || w.usedReserved+need > reserve {
			return nil, false
		}
	}
	w.count(target, needsReserve, need)
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.count(target, needsReserve, -need)
	}, true
}

func (w *waitRoom) count(target waitTarget, isReserved bool, places int) {
	if !isReserved {
		w.usedCommon += places
		return
	}
	w.usedReserved += places
	if w.byLock[target] += places; w.byLock[target] == 0 {
		delete(w.byLock, target)
	}
	if w.byNamespace[target.namespace] += places; w.byNamespace[target.namespace] == 0 {
		delete(w.byNamespace, target.namespace)
	}
}

// beginWait counts a waiting request against the limits of its caller and of the node. end must be called once.
func (s *Server) beginWait(x *requestContext) (end func(), err error) {
	endWait, err := s.guard.BeginWait(&x.caller)
	if err != nil {
		return nil, err
	}
	target := cmp.Or(x.waitsFor, waitTarget{namespace: x.namespace, lock: x.pathVars[1]})
	leave, ok := s.waitRoom.enter(target, x.body.Len())
	if !ok {
		endWait()
		if s.cfg.CountRefusal != nil {
			s.cfg.CountRefusal("")
		}
		return nil, errWaitRoomFull
	}
	return func() { leave(); endWait() }, nil
}
