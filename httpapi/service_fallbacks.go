package httpapi

import (
	"context"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// completeService is all that the handlers call. A node implements all of it.
//
// Service is released, so it cannot get more methods. Further ones have interfaces of their own, which a program's own
// Service may lack.
type completeService struct {
	Service

	// A fallback stands in for each of these that the Service lacks.
	BackgroundKeepaliveService
	HomeLeaseService
	LeaseSearchService
	LockKeepaliveService
	LongLeaseService
	PageSearchService

	// Nothing can stand in for these. If one is nil, its handler refuses a request before it does any work.
	batches BatchService
	history HistoryService
	jobs    JobService
}

func complete(s Service) completeService {
	return completeService{
		Service:                    s,
		BackgroundKeepaliveService: implementedOr[BackgroundKeepaliveService](s, fallback{s}),
		HomeLeaseService:           implementedOr[HomeLeaseService](s, fallback{s}),
		LeaseSearchService:         implementedOr[LeaseSearchService](s, fallback{s}),
		LockKeepaliveService:       implementedOr[LockKeepaliveService](s, fallback{s}),
		LongLeaseService:           implementedOr[LongLeaseService](s, fallback{s}),
		PageSearchService:          implementedOr[PageSearchService](s, fallback{s}),
		batches:                    implementedOr[BatchService](s, nil),
		history:                    implementedOr[HistoryService](s, nil),
		jobs:                       implementedOr[JobService](s, nil),
	}
}

func implementedOr[T any](s Service, otherwise T) T {
	if own, ok := s.(T); ok {
		return own
	}
	return otherwise
}

// fallback implements optional interfaces with the methods of Service. Its searches return all leases, which the
// handler filters in any case.
type fallback struct{ Service }

func (f fallback) ReadHomeLease(ctx context.Context, id lease.ID) (*leasepb.LeaseView, error) {
	return f.ReadLease(ctx, id)
}

func (f fallback) KeepaliveLocks(ctx context.Context, id lease.ID, _ []*lease.LockCheck) lease.KeepaliveResult {
	return f.Keepalive(ctx, []lease.ID{id})[0]
}

func (f fallback) KeepaliveInBackground(ctx context.Context, id lease.ID) lease.KeepaliveResult {
	return f.Keepalive(ctx, []lease.ID{id})[0]
}

// CheckLocks leaves all checks open, so the handler reads each lock.
func (fallback) CheckLocks(context.Context, lease.ID, []*lease.LockCheck) {}

func (f fallback) ListLeasesMatching(
	ctx context.Context, _ []lease.LockPattern, namespace, after string, limit int,
) ([]*leasepb.LeaseView, string, error) {
	return f.ListLeases(ctx, namespace, after, limit)
}

func (f fallback) ListLeasesOfOwner(
	ctx context.Context, _, namespace, after string, limit int,
) ([]*leasepb.LeaseView, string, error) {
	return f.ListLeases(ctx, namespace, after, limit)
}

func (f fallback) ListLeasesOfOwnerInAnyCase(
	ctx context.Context, _, namespace, after string, limit int,
) ([]*leasepb.LeaseView, string, error) {
	return f.ListLeases(ctx, namespace, after, limit)
}

func (f fallback) ListLongLeases(
	ctx context.Context, namespace, after string, limit int,
) ([]*leasepb.LeaseView, string, error) {
	return f.ListLeases(ctx, namespace, after, limit)
}

func (f fallback) ListDayLeases(
	ctx context.Context, namespace, after string, limit int,
) ([]*leasepb.LeaseView, string, error) {
	return f.ListLeases(ctx, namespace, after, limit)
}
