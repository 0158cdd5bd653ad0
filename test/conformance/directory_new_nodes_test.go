//go:build conformance

package conformance

import (
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"lockd/test/internal/adapter"
)

// The scenarios of this file are for addresses that appear in the directory's file while an old node still works.

// newNode is the proxy's address that the file lists only later.
const newNode = 2

// failNodeInUse returns a fault that takes away the old node that gets the next request.
func failNodeInUse() fault {
	const none = -1
	var gone atomic.Int64
	gone.Store(none)
	return func(r request, forward handler) (response, error) {
		if r.node != newNode {
			gone.CompareAndSwap(none, int64(r.node))
		}
		if gone.Load() == int64(r.node) {
			return response{}, errNodeIsGone
		}
		return forward(r)
	}
}

// failOnly returns a fault that takes away the addresses with these indexes.
func failOnly(nodes ...int) fault {
	return func(r request, forward handler) (response, error) {
		if slices.Contains(nodes, r.node) {
			return response{}, errNodeIsGone
		}
		return forward(r)
	}
}

// strangerCounts are the requests that another cluster has got.
type strangerCounts struct{ refused, served atomic.Int64 }

// injectStranger has newNode lead to another cluster, which accepts the client. The fault handles the other addresses.
func (s *scene) injectStranger(others fault) *strangerCounts {
	counts, toStranger := new(strangerCounts), &proxy{nodes: s.stranger.urls, transport: s.proxy.transport}
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if r.node != newNode {
			return others(r, forward)
		}
		r.node = 0
		r.header.Set("Authorization", "Bearer "+s.stranger.token)
		out, err := toStranger.forward(r)
		if out.status == http.StatusMisdirectedRequest {
			counts.refused.Add(1)
		} else if err == nil {
			counts.served.Add(1)
		}
		return out, err
	})
	return counts
}

// A client uses the file's new addresses after the first failure. It could not wait for each old one to time out.
func directoryNewNodes(s *scene) {
	addrs := s.proxy.addrs
	dir := s.newDirectory(files{"addresses": addrs[0] + "\n" + addrs[1]})
	c := s.startClientAt(nil, shortTTL, inDirectory(dir))
	call := s.acquire(c, adapter.Forever, s.lock)
	s.replaceAddresses(dir, addrs[newNode])
	var isNewNodeUsed atomic.Bool
	failFirst := failNodeInUse()
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if r.node == newNode {
			isNewNodeUsed.Store(true)
		}
		return failFirst(r, forward)
	})
	s.await("the client uses the new node while an old one works", func() bool {
		s.release(s.acquire(c, adapter.Forever, s.other), s.other)
		return isNewNodeUsed.Load()
	})
	s.failNodes(0, 1)
	s.requireKept(call, s.lock)
	s.release(call, s.lock)
}

// A holder follows the file also while its work blocks its thread.
func directoryNewNodesWhileBlocked(s *scene) {
	dir := s.newDirectory(files{"addresses": s.proxy.addrs[0]})
	command := adapter.Acquire(adapter.Forever, s.lock)
	command.BusyMillis = (shortTTL + 2*time.Second).Milliseconds()
	call := s.startClientAt(nil, shortTTL, inDirectory(dir)).Begin(command)
	s.await("the client has the lock", func() bool { return s.isHeldByClient(s.lock) })
	s.replaceAddresses(dir, s.proxy.addrs[1])
	s.failNodes(0)
	s.requireGrant(call, s.lock)
	s.requireKept(call, s.lock)
	s.release(call, s.lock)
}

// If the file has been prepared for another cluster, that takes over only when all old nodes have failed.
func directoryOfNextCluster(s *scene) {
	addrs := s.proxy.addrs
	dir := s.newDirectory(files{"addresses": addrs[0] + "\n" + addrs[1]})
	c := s.startClientAt(nil, longTTL, inDirectory(dir))
	s.release(s.acquire(c, adapter.Forever, s.lock), s.lock)
	s.replaceAddresses(dir, addrs[newNode])
	stranger := s.injectStranger(failNodeInUse())
	s.release(s.acquire(c, adapter.Forever, s.lock), s.lock)
	if stranger.served.Load() > 0 {
		s.t.Fatalf("the client has used another cluster while its own works")
	}

	stranger = s.injectStranger(failOnly(0, 1))
	call := c.Begin(adapter.Acquire(adapter.Forever, s.lock))
	if _, err := call.AwaitGrant(s.ctx); err != nil || stranger.served.Load() == 0 {
		s.t.Fatalf("the client does not move to the next cluster: %v", err)
	}
	s.require(call.Release(s.ctx))
}

// Once the client's cluster has confirmed the file, another cluster in it never takes over, not even in an outage.
func directoryOfTwoClusters(s *scene) {
	const rounds = 4
	addrs := s.proxy.addrs
	dir := s.newDirectory(files{"addresses": addrs[0]})
	c := s.startClientAt(nil, longTTL, inDirectory(dir))
	s.release(s.acquire(c, adapter.Forever, s.lock), s.lock)
	s.replaceAddresses(dir, addrs[newNode]+"\n"+addrs[1])
	atFirst := s.injectStranger(failOnly(0))
	s.release(s.acquire(c, adapter.Forever, s.lock), s.lock)

	inOutage := s.injectStranger(failOnly(0, 1))
	call := c.Begin(adapter.Acquire(adapter.Forever, s.lock))
	s.await("several requests to the other cluster", func() bool {
		return inOutage.refused.Load() >= rounds || inOutage.served.Load() > 0
	})
	if atFirst.served.Load()+inOutage.served.Load() > 0 {
		s.t.Fatalf("two holders are possible: another cluster has served the client")
	}
	s.injectStranger(failOnly(0))
	s.requireGrant(call, s.lock)
	s.release(call, s.lock)
}
