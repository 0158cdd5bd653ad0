//go:build conformance

package conformance

import (
	"net/http"
	"slices"
	"sync/atomic"

	"lockd/client"
	"lockd/test/internal/adapter"
)

// A read and a watch report all holders, although a response has only 100. If a later page fails, they retry or fail,
// but never report a part.
func manyHolders(s *scene) {
	const holders = 205
	c, rival := s.startClient(longTTL), s.rival(rivalWait, longTTL)
	var want []uint64
	join := func(metadata map[string]string) {
		l, err := rival.LockWith(s.ctx, client.Options{Metadata: metadata}, client.Shared(s.lock))
		if err != nil {
			s.t.Fatalf("the rival: %v", err)
		}
		want = append(want, l.Token())
	}
	for range holders {
		join(nil)
	}

	var pages atomic.Int64
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if r.url.Query().Has("holders_after") && pages.Add(1) == 2 {
			return errorPage(http.StatusBadGateway), nil
		}
		return forward(r)
	})
	got, err := c.State(s.ctx, s.lock)
	if adapter.OutcomeOf(err) == adapter.Failed {
		got, err = c.State(s.ctx, s.lock)
	}
	if err != nil || !slices.Equal(got, want) {
		s.t.Fatalf("the client reads %d of %d holders: %v", len(got), len(want), err)
	}

	before := s.proxy.requests.Load()
	watch := c.Begin(adapter.Command{Op: adapter.OpWatch, Locks: []string{s.lock}, Metadata: leaderMetadata})
	s.await("the client watches", func() bool { return s.proxy.requests.Load() >= before+2 })
	join(leaderMetadata)
	if err := watch.Wait(s.ctx); err != nil || !slices.Equal(watch.Holders(), want) {
		s.t.Fatalf("the watch reports %d of %d holders: %v", len(watch.Holders()), len(want), err)
	}
}
