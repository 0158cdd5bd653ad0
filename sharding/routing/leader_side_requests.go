package routing

import "sync"

// A LeaderRequest talks to one group at a time, so work in several groups would cost one round trip after the other. To
// save that time, its job can start further requests and wait for them later. A release does so for its parts
// (release_parallel.go), and an acquire for the read of its lease (command_early_read.go).

// sideRequests are leader requests that run beside the job that has started them. The job waits for them by returning
// a ReplicaRequest with awaited set. Each ends by its own deadline, even if the job is abandoned.
type sideRequests struct {
	mu      sync.Mutex
	running int
	onDone  func() // nil until the job waits
}

// start runs a request. If the request cannot start or loses its group, its job gets no response, and the error is
// stored in dispatchErr. start must not be called after then.
func (s *sideRequests) start(rs *Requests, req *LeaderRequest, dispatchErr *error) {
	s.mu.Lock()
	s.running++
	s.mu.Unlock()
	rs.Dispatch(req, func(err error) {
		*dispatchErr = err
		s.mu.Lock()
		s.running--
		isLast, onDone := s.running == 0, s.onDone
		s.mu.Unlock()
		if isLast && onDone != nil {
			onDone()
		}
	})
}

// then calls onDone when all requests have completed. Their jobs may be read from then on.
func (s *sideRequests) then(onDone func()) {
	s.mu.Lock()
	s.onDone = onDone
	isDone := s.running == 0
	s.mu.Unlock()
	if isDone {
		onDone()
	}
}
