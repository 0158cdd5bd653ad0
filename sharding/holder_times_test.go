package sharding

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"lockd/lease"
	"lockd/lease/leasepb"
)

func TestR35ReadsShareALimitAtEachHome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var limits homeQueryLimits
		var queries atomic.Int64
		hang := func(ctx context.Context, _ lease.ID) (*leasepb.LeaseView, error) {
			queries.Add(1)
			<-ctx.Done()
			return nil, ctx.Err()
		}
		respond := func(context.Context, lease.ID) (*leasepb.LeaseView, error) { return new(leasepb.LeaseView), nil }
		ids := []lease.ID{{1}, {2}}

		ctx, cancel := context.WithCancel(t.Context())
		var readers sync.WaitGroup
		for range 1000 {
			readers.Go(func() { limits.read(ctx, 1, ids, hang) })
		}
		synctest.Wait()
		if got := limits.read(t.Context(), 2, ids, respond); len(got) != len(ids) {
			t.Errorf("another group returns %v", got)
		}
		cancel()
		readers.Wait()
		if got := queries.Load(); got != maxOpenHomeQueries {
			t.Errorf("the silent group got %d queries, want %d", got, maxOpenHomeQueries)
		}
		if got := limits.read(t.Context(), 1, ids, respond); len(got) != len(ids) {
			t.Errorf("after its readers have left, the group returns %v", got)
		}
	})
}
