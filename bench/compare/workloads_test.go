package main

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"lockd/bench/load"
	"lockd/internal/testing/proc"
)

func TestExclusionChecker(t *testing.T) {
	for name, tt := range map[string]struct {
		first, second uint64
		hasLeft, isOK bool
	}{
		"one after the other":    {1, 2, true, true},
		"without tokens":         {0, 0, true, true},
		"overlap":                {1, 2, false, false},
		"overlap without tokens": {0, 0, false, false},
		"the same token":         {2, 2, true, false},
		"an older token":         {2, 1, true, false},
	} {
		var c exclusionChecker
		if err := c.enter(tt.first); err != nil {
			t.Fatal(err)
		}
		if tt.hasLeft {
			c.leave()
		}
		if err := c.enter(tt.second); (err == nil) != tt.isOK {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// measureFake runs four workers against a fake service. It returns only after an error, or after proc.Patience.
func measureFake(t *testing.T, w lockWorkload, lock locker) error {
	r := &workerRound{runner: newPairRunner(w, []string{"a", "b", "c"})}
	config := load.Config{Addrs: []string{"fake"}, Warmup: proc.Patience, Duration: time.Millisecond}
	_, err := r.measure(t.Context(), config, slices.Repeat([]locker{lock}, 4))
	return err
}

func TestCollidingWorkloadsFindTwoHolders(t *testing.T) {
	grantAlways := func(_ context.Context, names []string) (grant, error) {
		return grant{tokens: slices.Repeat([]uint64{1}, len(names)), release: func() error { return nil }}, nil
	}
	for _, name := range []string{"hot", "contend", "transfer"} {
		if err := measureFake(t, lockWorkloads[name], grantAlways); err == nil {
			t.Errorf("%s accepts a service that grants every request", name)
		}
	}
}

func TestOneErrorDuringTheWarmUpFailsTheRound(t *testing.T) {
	errLost := errors.New("lost")
	var releases atomic.Int64
	release := func() error {
		if releases.Add(1) == 10 {
			return errLost
		}
		return nil
	}
	lock := func(context.Context, []string) (grant, error) { return grant{release: release}, nil }
	if err := measureFake(t, lockWorkloads["pair"], lock); !errors.Is(err, errLost) {
		t.Errorf("got %v, want %v", err, errLost)
	}
}

// The entries of a round are divided by its pairs. So those must include the pairs that outlast the measured time, and
// exclude the delays with which the workers start.
func TestRoundCountsEachPairOnce(t *testing.T) {
	var acquires, releases atomic.Uint64
	lock := func(context.Context, []string) (grant, error) {
		acquires.Add(1)
		return grant{release: func() error { releases.Add(1); return nil }}, nil
	}
	r := &workerRound{runner: newPairRunner(lockWorkloads["hold"], []string{"a", "b", "c"})}
	config := load.Config{Addrs: []string{"fake"}, Duration: time.Millisecond}
	if _, err := r.measure(t.Context(), config, slices.Repeat([]locker{lock}, 4)); err != nil {
		t.Fatal(err)
	}
	if pairs := r.pairs.Load(); pairs == 0 || pairs != acquires.Load() || pairs != releases.Load() {
		t.Errorf("%d pairs for %d acquires and %d releases", pairs, acquires.Load(), releases.Load())
	}
}

func TestOwnLocksOfWorkersAreDistinct(t *testing.T) {
	r := newPairRunner(lockWorkloads["multi"], []string{"a", "b", "c", "d"})
	owners := map[string]int{}
	for worker := range 12 {
		pair := r.pairFunc(worker, func(_ context.Context, names []string) (grant, error) {
			namespaces := map[string]bool{}
			for _, name := range names {
				if owner, isUsed := owners[name]; isUsed && owner != worker {
					t.Fatalf("workers %d and %d use %s", owner, worker, name)
				}
				namespace, _, _ := strings.Cut(name, "/")
				owners[name], namespaces[namespace] = worker, true
			}
			if len(namespaces) != 3 {
				t.Fatalf("%v are not in three namespaces", names)
			}
			return grant{release: func() error { return nil }}, nil
		})
		for range 2 * ownNames {
			if err := pair(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestMultiLockInOneNamespace(t *testing.T) {
	r := newPairRunner(lockWorkloads["multi-same"], []string{"a", "b"})
	pair := r.pairFunc(1, func(_ context.Context, names []string) (grant, error) {
		isElsewhere := func(name string) bool { return !strings.HasPrefix(name, "b/") }
		if len(slices.Compact(slices.Sorted(slices.Values(names)))) != 3 || slices.ContainsFunc(names, isElsewhere) {
			t.Errorf("%v are not three locks of the worker's namespace", names)
		}
		return grant{release: func() error { return nil }}, nil
	})
	for range 2 * ownNames {
		if err := pair(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRenewalsShareOneGrant(t *testing.T) {
	var calls []string
	call := func(name string) func() error { return func() error { calls = append(calls, name); return nil } }
	r := newPairRunner(lockWorkloads["grant-keepalive"], []string{"a"})
	renew := r.pairFunc(0, func(context.Context, []string) (grant, error) {
		return grant{renew: call("renew"), release: call("release")}, call("acquire")()
	})
	err := errors.Join(renew(t.Context()), renew(t.Context()), r.releaseRenewedLocks())
	if want := []string{"acquire", "renew", "renew", "release"}; err != nil || !slices.Equal(calls, want) {
		t.Errorf("got %v and %v, want %v", calls, err, want)
	}
}
