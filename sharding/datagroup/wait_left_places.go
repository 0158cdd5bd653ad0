package datagroup

import (
	"container/list"
	"sync"
	"sync/atomic"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// A caller with one request open at a time leaves the queue whenever its wait runs out, and then asks again. If it
// began at the back each time, it would never get a lock whose queue takes longer than one wait. So the leader
// remembers its place for a few seconds, and writes that into the next acquire with the same idempotency key (R43).

const (
	// placeRetention is the five seconds in which a caller may return (R43), and some time for the response and the
	// next request to travel.
	placeRetention = 5500 * time.Millisecond
	// maxLeftPlaces bounds the memory of a group's places to about 3 MB. Most callers return immediately, so the
	// oldest place is forgotten first.
	maxLeftPlaces = 10_000
)

// leftPlaces are the places of keyed acquires whose waits have just run out under this leader (R43). They are not
// replicated, and delay nobody.
//
// Only the group's goroutine changes them. Commands get their places before they are proposed, on the goroutines of
// their senders, which is why they are not a part of shardLeader.
type leftPlaces struct {
	count atomic.Int64 // spares most commands the mutex, and their decoding

	mu    sync.Mutex
	byKey map[lease.PlaceKey]*list.Element
	byAge list.List // of *leftPlace, the oldest first
}

type leftPlace struct {
	lease.LeftPlace
	expiresAt time.Duration
}

// WithPlace returns a client's encoded command as this replica should propose it: an acquire that returns in time
// gets the place that its last wait has left (R43). Any goroutine may call it.
func (s *Shard) WithPlace(command []byte) []byte {
	if s.places.count.Load() == 0 {
		return command
	}
	cmd, err := lease.DecodeCommand(command)
	if err != nil {
		return command // ScreenProposal reports it
	}
	key, isKeyedWait := lease.PlaceKeyOf(cmd)
	if !isKeyedWait {
		return command
	}
	place := s.places.find(key, s.requests.Now())
	if place == nil {
		return command
	}
	lease.SetPlace(cmd, place)
	if placed := shardpb.MustMarshal(cmd); len(placed) <= lease.MaxCommandBytes {
		return placed
	}
	return command
}

func (p *leftPlaces) find(key lease.PlaceKey, now time.Duration) *leasepb.Place {
	p.mu.Lock()
	defer p.mu.Unlock()
	if e := p.byKey[key]; e != nil && now <= e.Value.(*leftPlace).expiresAt {
		return e.Value.(*leftPlace).Place
	}
	return nil
}

// noteEntry must be called before the entry's results are sent, because a caller may return immediately.
func (p *leftPlaces) noteEntry(now time.Duration, cmd *leasepb.Command, o *lease.Outcome) {
	if len(o.LeftPlaces) == 0 && p.count.Load() == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	// A place serves one return. If the next wait ends in another way than by running out, a retry begins at the back.
	// A refusal leaves the place, because a lease of another group is refused until it has registered (R29).
	isAccepted := o.Result.Code == leasepb.Code_OK || o.Result.Code == leasepb.Code_QUEUED
	if key, isKeyedWait := lease.PlaceKeyOf(cmd); isKeyedWait && isAccepted {
		p.remove(key)
	}
	for _, left := range o.LeftPlaces {
		p.add(&leftPlace{LeftPlace: left, expiresAt: now + placeRetention})
	}
	for e := p.byAge.Front(); e != nil; e = p.byAge.Front() {
		oldest := e.Value.(*leftPlace)
		if p.byAge.Len() <= maxLeftPlaces && now <= oldest.expiresAt {
			break
		}
		p.remove(oldest.Key)
	}
	p.count.Store(int64(p.byAge.Len()))
}

// add and remove need the mutex.
func (p *leftPlaces) add(place *leftPlace) {
	p.remove(place.Key)
	if p.byKey == nil {
		p.byKey = make(map[lease.PlaceKey]*list.Element)
	}
	p.byKey[place.Key] = p.byAge.PushBack(place)
}

func (p *leftPlaces) remove(key lease.PlaceKey) {
	if e := p.byKey[key]; e != nil {
		p.byAge.Remove(e)
		delete(p.byKey, key)
	}
}

// forgetAll is for the end of the leadership. A follower does not track which places are used.
func (p *leftPlaces) forgetAll() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.byKey = nil
	p.byAge.Init()
	p.count.Store(0)
}
