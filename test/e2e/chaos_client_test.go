//go:build chaos

package e2e

import (
	"context"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	lockclient "lockd/client"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
	"lockd/test/internal/history"
	"lockd/test/internal/users"
)

// service is the cluster as its users see it, with the records of their requests.
type service struct {
	*users.RESTCluster
	*users.World
	close func() // lets the users complete their work

	mu     sync.Mutex
	latest map[string]int64 // time of the acquire for the latest grant, by namespace
}

// userPatience is how much longer than their waits the requests of users may take. A node that is
// paused does not answer.
const userPatience = 1200 * time.Millisecond

func newService(c *proc.Cluster, namespaces []string) *service {
	closing := make(chan struct{})
	sender := lockclient.New(c.NodeURLs()...)
	sender.HTTPClient = &http.Client{Transport: users.SingleAttempt{Transport: &http.Transport{MaxIdleConnsPerHost: 256}}}
	return &service{
		RESTCluster: &users.RESTCluster{Client: sender, NodeURLs: c.NodeURLs(), BeganAt: time.Now(), Patience: userPatience, Closing: closing},
		World:       &users.World{Namespaces: namespaces, Pause: soak.Size(300*time.Millisecond, 30*time.Millisecond)},
		close:       sync.OnceFunc(func() { close(closing) }),
		latest:      map[string]int64{},
	}
}

// Send implements users.Cluster.
func (s *service) Send(r *users.Request) {
	s.RESTCluster.Send(r)
	if r.Outcome != history.OutcomeGranted {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, op := range r.Operations {
		s.latest[op.Namespace] = max(s.latest[op.Namespace], op.CalledAt)
	}
}

// Fork implements users.Cluster.
func (s *service) Fork(f func(users.Cluster)) (wait func()) {
	return s.RESTCluster.Fork(func(users.Cluster) { f(s) })
}

func (s *service) newUser(id int, seed uint64) *users.User {
	return &users.User{Cluster: s, Rand: rand.New(rand.NewPCG(seed, uint64(id))), World: s.World, ID: id}
}

// now returns the time on the history's clock.
func (s *service) now() int64 { return int64(s.Now()) }

// latestGrant returns the time of the acquire for the latest grant in a namespace.
func (s *service) latestGrant(namespace string) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.latest[namespace]
}

// linger waits for d, or until ctx ends.
func linger(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
