//go:build conformance

package conformance

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"lockd/api"
	"lockd/internal/holderkind"
	"lockd/test/internal/adapter"
)

var leaderMetadata = map[string]string{"address": "10.0.0.7:9000"}

// One lock has its own owner, metadata and TTL, and is kept for much longer than the limit of its wait.
func ownTerms(s *scene) {
	command := adapter.Acquire(time.Second, s.lock)
	command.Owner, command.Metadata, command.TTLMillis = "job 7", leaderMetadata, shortTTL.Milliseconds()
	c := s.startClient(longTTL)
	s.acquire(c, adapter.Forever, s.other)
	call := c.Begin(command)
	if _, err := call.AwaitGrant(s.ctx); err != nil {
		s.t.Fatalf("the client does not get the lock: %v", err)
	}
	s.requireKept(call, s.lock)
	holder := s.state(s.lock).Holders[0]
	hasTTL := holder.ExpiresInMillis <= command.TTLMillis
	if holder.Owner != command.Owner || !maps.Equal(holder.Metadata, leaderMetadata) || !hasTTL {
		s.t.Fatalf("the holder is %+v, want the terms of the call", holder)
	}
	other := s.state(s.other).Holders[0]
	delete(other.Metadata, holderkind.MarkKey) // lockd run and lockd hold add it
	if len(other.Metadata) > 0 || other.ExpiresInMillis <= command.TTLMillis {
		s.t.Fatalf("the holder of the other lock is %+v, want the terms of the client", other)
	}
}

// After a job with a hold has released its locks, a replica that starts later gets none of them.
func hold(s *scene) {
	c, slashed := s.startClient(shortTTL), s.namespace+"/a//b"
	for _, locks := range [][]string{{s.lock}, {s.other, slashed}} {
		command := adapter.Acquire(0, locks...)
		command.HoldMillis = longTTL.Milliseconds()
		call := c.Begin(command)
		s.requireGrant(call, locks...)
		s.release(call, locks...)
		for _, lock := range locks {
			command.Locks = []string{lock}
			second := c.Begin(command)
			if _, err := second.AwaitGrant(s.ctx); adapter.OutcomeOf(err) != adapter.Refused {
				s.t.Fatalf("a second replica gets %v for %s, want the outcome %s", err, lock, adapter.Refused)
			}
			if left := s.state(lock).ClosedForMillis; left > command.HoldMillis+1 || left < command.HoldMillis/2 {
				s.t.Fatalf("%s is closed for %d ms, want the rest of %d", lock, left, command.HoldMillis)
			}
		}
	}
}

// A hold outlasts a crash, but renewals do not extend it.
func holdAfterCrash(s *scene) {
	var hasRenewed atomic.Bool
	s.proxy.inject(func(r request, forward handler) (response, error) {
		out, err := forward(r)
		hasRenewed.CompareAndSwap(false, r.is("keepalive") && err == nil && out.status == 200)
		return out, err
	})
	c, command := s.startClient(shortTTL), adapter.Acquire(0, s.lock)
	command.HoldMillis = longTTL.Milliseconds()
	s.requireGrant(c.Begin(command), s.lock)
	s.await("the client has renewed the lock", hasRenewed.Load)
	c.Stop()
	left, renewedAfter := s.state(s.lock).Holders[0].ExpiresInMillis, shortTTL.Milliseconds()/4
	if left < command.HoldMillis/2 || left > command.HoldMillis-renewedAfter {
		s.t.Fatalf("the lease expires in %d ms, want the rest of %d", left, command.HoldMillis)
	}
}

// The first renewal of a hold changes the TTL. It reports a lost lock as any other renewal does.
func holdLosesOneLock(s *scene) {
	command := adapter.Acquire(0, s.lock, s.other)
	command.HoldMillis = longTTL.Milliseconds()
	call := s.startClient(shortTTL).Begin(command)
	s.requireGrant(call, s.lock, s.other)
	// lockd run has changed the TTL already, and a delay of that TTL would be extended to the whole hold (R14).
	body := api.ForceReleaseRequest{Reason: "the holder hangs", LockDelay: (shortTTL - time.Second).String()}
	s.cluster.do(s.t, post(s.path(s.other)+"/force-release", body), nil)
	s.requireStopsFirst(call, s.other)
}

// Without its token, a late copy of a release could end a newer grant. So a release has the tokens, and a key.
func releaseNamesTokens(s *scene) {
	c := s.startClient(longTTL)
	for _, locks := range [][]string{{s.lock}, {s.namespace + "/a/b"}, {s.lock, s.other}} {
		call := s.acquire(c, adapter.Forever, locks...)
		var first atomic.Pointer[request]
		s.proxy.inject(func(r request, forward handler) (response, error) {
			if r.is("release") {
				first.CompareAndSwap(nil, &r)
			}
			return forward(r)
		})
		s.release(call, locks...)
		r := first.Load()
		if bytes.Count(r.body, []byte(`"token"`)) != len(locks) {
			s.t.Fatalf("the release %s names no token for some lock", r.body)
		}
		if !r.isBatch() && r.header.Get("Idempotency-Key") == "" {
			s.t.Fatalf("the release %s has no key", r.body)
		}
	}
}

// A lock outside a block is renewed, reports its loss, and is released.
func outsideBlock(s *scene) {
	c, command := s.startClient(shortTTL), adapter.Acquire(adapter.Forever, s.lock)
	command.IsBare = true
	kept := c.Begin(command)
	s.requireGrant(kept, s.lock)
	command.Locks = []string{s.other}
	taken := c.Begin(command)
	s.requireGrant(taken, s.other)
	s.forceRelease(s.other)
	s.requireStopsFirst(taken, s.other)
	if !s.isHeld(kept) {
		s.t.Fatalf("the client does not keep the lock: %v", kept.Release(s.ctx))
	}
	s.release(kept, s.lock)
}

// A follower that already watches learns the address of the next leader, and a later one reads it.
func leaderAddress(s *scene) {
	release := s.rivalTakes(s.lock)
	c := s.startClient(longTTL)
	shown := map[string]string{"address": leaderMetadata["address"], "election": "true"}
	watch := adapter.Command{Op: adapter.OpWatch, Locks: []string{s.lock}, Metadata: shown}
	early := c.Begin(watch)
	s.await("the client watches", func() bool { return s.proxy.requests.Load() >= 2 })
	leader := c.Begin(adapter.Command{Op: adapter.OpLead, Locks: []string{s.lock}, Metadata: leaderMetadata})
	s.awaitQueued(leader, s.lock)
	release()
	requireLeader := func(follower *adapter.Call) {
		err := follower.Wait(s.ctx)
		if want := []uint64{s.state(s.lock).LastToken}; err != nil || !slices.Equal(follower.Holders(), want) {
			s.t.Fatalf("the follower does not see the leader %v: %v", want, err)
		}
	}
	requireLeader(early)
	requireLeader(c.Begin(watch))
	if err := c.Close(s.ctx); err != nil || leader.Wait(s.ctx) != nil {
		s.t.Fatalf("close the leader: %v, %v", err, leader.Wait(s.ctx))
	}
}

// A candidate marks itself as a standby, unless its metadata has its own value, or would exceed 4 KiB.
func standbyMetadata(s *scene) {
	s.rivalTakes(s.lock)
	c := s.startClient(longTTL)
	fits := strings.Repeat("é", (4096-len("kk"+"election"+"true"))/2)
	for i, tt := range []struct{ own, want map[string]string }{
		{nil, map[string]string{"election": "true"}},
		{map[string]string{"election": "2026"}, map[string]string{"election": "2026"}},
		{map[string]string{"kk": fits}, map[string]string{"kk": fits, "election": "true"}},
		{map[string]string{"kkk": fits}, map[string]string{"kkk": fits}},
	} {
		c.Begin(adapter.Command{Op: adapter.OpLead, Locks: []string{s.lock}, Metadata: tt.own})
		s.await("the candidate waits", func() bool { return len(s.state(s.lock).Queue) > i })
		if got := s.state(s.lock).Queue[i].Metadata; !maps.Equal(got, tt.want) {
			s.t.Fatalf("candidate %d has the metadata %.20q, want %.20q", i, got, tt.want)
		}
	}
}

// A function that returns immediately is not called again at full speed, and not silently.
func leaderKeepsReturning(s *scene) {
	s.startClient(longTTL).Begin(adapter.Command{Op: adapter.OpLead, Locks: []string{s.lock}, IsBrief: true})
	s.requireWords(s.awaitWarning("keeps returning"), s.lock)
	before, began := s.proxy.requests.Load(), time.Now()
	time.Sleep(3 * time.Second)
	const requestsPerTerm = 4 // with second nodes
	if sent, most := s.proxy.requests.Load()-before, int64(time.Since(began)/time.Second+2)*requestsPerTerm; sent > most {
		s.t.Fatalf("the client has sent %d requests, want at most %d", sent, most)
	}
}

// A token in an argument replaces that of the environment.
func tokenArgument(s *scene) {
	c := s.startClient(shortTTL, adapter.TokenVariable+"="+s.cluster.token, "LOCKD_TOKEN=lockd_other_token")
	s.release(s.acquire(c, adapter.Forever, s.lock), s.lock)
}
