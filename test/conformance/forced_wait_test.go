//go:build conformance

package conformance

import (
	"net/http"
	"sync/atomic"

	"lockd/test/internal/adapter"
)

// An operator ends the lease of a waiting client, and the first refusal is lost. The client learns of it from another
// request, and does not queue again.
func waitEndedByOperator(s *scene) {
	release := s.rivalTakes(s.lock)
	var wasDropped atomic.Bool
	s.proxy.inject(func(r request, forward handler) (response, error) {
		out, err := forward(r)
		if out.status == http.StatusNotFound && r.is("acquire") && !wasDropped.Swap(true) {
			return response{}, errDropped
		}
		return out, err
	})
	call := s.startClient(longTTL).Begin(adapter.Acquire(adapter.Forever, s.lock))
	s.awaitQueued(call, s.lock)
	id := s.state(s.lock).Queue[0].LeaseID
	s.cluster.do(s.t, post("/v1/leases/"+id+"/force-release", map[string]string{"reason": "bad commit"}), nil)
	s.await("the client has stopped waiting, or queued again", func() bool {
		return call.IsDone() || len(s.queue(s.lock)) > 0
	})
	if !call.IsDone() {
		s.t.Fatalf("the client has queued again")
	}
	s.requireNoGrant(call)
	release()
}
