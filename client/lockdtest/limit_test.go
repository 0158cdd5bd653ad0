package lockdtest_test

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"lockd/client"
	"lockd/client/lockdtest"
)

// Twenty workers share five permits, and then six, while they work. There are never more at
// work than the limit, and in the end there is room for as many as the greater one.
func TestLimitChangesUnderLoad(t *testing.T) {
	t.Parallel()
	const before, after, rounds = 5, 6, 20
	c := patientClient(lockdtest.Start(t))
	var limit, working atomic.Int64
	limit.Store(before)
	var workers sync.WaitGroup
	for range 20 {
		workers.Go(func() {
			for round := range rounds {
				if round == rounds/2 {
					limit.Store(after) // by the first worker that comes here
				}
				want := client.Want{Name: "apis/maps", Mode: client.ModePermit, Permits: 1, Limit: int(limit.Load()), Resize: true}
				l, err := c.Lock(t.Context(), want)
				if err != nil {
					t.Error(err)
					return
				}
				now := working.Add(1)
				if greatest := limit.Load(); now > greatest {
					t.Errorf("%d at work, the limit is %d", now, greatest)
				}
				time.Sleep(2 * time.Millisecond) // the work
				working.Add(-1)
				if err := l.Unlock(); err != nil {
					t.Error(err)
				}
			}
		})
	}
	workers.Wait()
	// A free lock takes the limit of its next request, so it is filled before the limit is raised.
	for range before {
		mustLock(t, c, client.Permit("apis/maps", before))
	}
	raised := client.Want{Name: "apis/maps", Mode: client.ModePermit, Permits: 1, Limit: after, Resize: true}
	if _, err := c.TryLock(t.Context(), raised); err != nil {
		t.Fatal(err)
	}
	if _, err := c.TryLock(t.Context(), raised); !errors.Is(err, client.ErrHeld) {
		t.Errorf("a permit beyond the limit: %v", err)
	}
}
