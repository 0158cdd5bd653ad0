package guard

import (
	"context"
	"sync/atomic"

	"lockd/internal/access"
)

// "lockd access enable" lets anyone take every lock, so that clients can get their tokens one by one. A node without
// TLS serves that access only to private networks. A secure node has no such restriction, and would serve it to the
// whole world. So it checks all callers by a policy without that access. The stored policy keeps it for the other nodes.

// securePolicies are the Policies of a node with Config.IsSecure.
type securePolicies struct {
	Policies
	// last keeps the result for one stored policy, because the Guard recognizes an unchanged policy by its address.
	last atomic.Pointer[servedPolicy]
}

type servedPolicy struct{ stored, served *access.Policy }

// AccessPolicy implements Policies.
func (s *securePolicies) AccessPolicy(ctx context.Context) (*access.Policy, error) {
	stored, err := s.Policies.AccessPolicy(ctx)
	if err != nil {
		return nil, err
	}
	last := s.last.Load()
	if last == nil || last.stored != stored {
		last = &servedPolicy{stored, stored.WithoutUnlimitedAnonymousLocks()}
		s.last.Store(last) // a race costs a caller only a second check
	}
	return last.served, nil
}
