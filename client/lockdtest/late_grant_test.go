package lockdtest_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"lockd/client"
	"lockd/client/lockdtest"
	"lockd/internal/testing/soak"
)

// A lock that is granted just as its client gives up is free soon after, and not only
// when its TTL is over.
func TestLateGrantIsReleased(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	holder, waiter := patientClient(node), patientClient(node)
	seed := soak.Seed(1)
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	names := [][]client.Want{
		{client.Exclusive("late/one")},
		{client.Exclusive("late/one"), client.Exclusive("late/two")},
	}
	for i := range soak.Size(20, 60) {
		l := mustLock(t, holder, client.Exclusive("late/one"))
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() {
			won, err := waiter.Lock(ctx, names[i%len(names)]...)
			if err == nil {
				err = won.Unlock()
			}
			ended <- err
		}()
		waitForQueue(t, holder, "late/one")
		pause := time.Duration(random.Int64N(int64(2 * time.Millisecond)))
		time.AfterFunc(pause, cancel)
		if err := l.Unlock(); err != nil {
			t.Fatal(err)
		}
		if err := <-ended; err != nil && !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		if err := waiter.Close(); err != nil {
			t.Fatal(err)
		}
		free, err := holder.TryLock(t.Context(), client.Exclusive("late/one"))
		if err != nil {
			t.Fatalf("round %d, cancelled after %v: %v", i, pause, err)
		}
		if err := free.Unlock(); err != nil {
			t.Fatal(err)
		}
	}
}

// A cluster keeps the place of a disconnected client for a moment, and may grant it the
// lock then. Also that lock is free after Close.
func TestGrantAfterGivingUpIsReleased(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	holder, waiter := patientClient(node), patientClient(node)
	l := mustLock(t, holder, client.Exclusive("late/one"))
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		_, err := waiter.Lock(ctx, client.Exclusive("late/one"))
		ended <- err
	}()
	waitForQueue(t, holder, "late/one")
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	time.AfterFunc(500*time.Millisecond, func() { _ = l.Unlock() }) // the check below tells whether it worked
	if err := waiter.Close(); err != nil {
		t.Fatal(err)
	}
	if err := l.Unlock(); err != nil {
		t.Fatal(err)
	}
	if _, err := holder.TryLock(t.Context(), client.Exclusive("late/one")); err != nil {
		t.Error(err)
	}
}

func waitForQueue(t *testing.T, c *client.Client, name string) {
	t.Helper()
	for state, err := range c.Watch(t.Context(), name) {
		if err != nil {
			t.Fatal(err)
		}
		if state.QueueLength > 0 {
			return
		}
	}
}
