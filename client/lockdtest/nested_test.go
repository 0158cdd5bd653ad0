package lockdtest_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/client/lockdtest"
)

// readAheadOfWriter returns a shared lock on data/a, for which a writer waits. The channel gets the writer's result.
func readAheadOfWriter(t *testing.T, node *lockdtest.Node) (*client.Client, *client.Lock, <-chan error) {
	t.Helper()
	reader, writer := node.Client(), node.Client()
	reader.TTL, reader.MaxWait = time.Minute, time.Minute
	outer, err := reader.Lock(t.Context(), client.Shared("data/a"))
	if err != nil {
		t.Fatal(err)
	}
	written := make(chan error, 1)
	go func() {
		l, err := writer.Lock(t.Context(), client.Exclusive("data/a"))
		if err == nil {
			err = l.Unlock()
		}
		written <- err
	}()
	for state, err := range reader.Watch(t.Context(), "data/a") {
		if err != nil {
			t.Fatal(err)
		}
		if state.QueueLength > 0 {
			break
		}
	}
	return reader, outer, written
}

func TestNestedReaderPassesWaitingWriter(t *testing.T) {
	t.Parallel()
	reader, outer, written := readAheadOfWriter(t, lockdtest.Start(t))
	inner, err := reader.Lock(outer.Context(), client.Shared("data/a"), client.Pool("data/pool", "disk"))
	if err != nil {
		t.Fatal(err)
	}
	if inner.Token() != outer.Token() || len(inner.Resources()) != 1 {
		t.Errorf("the inner lock has the token %d, and the resources %q", inner.Token(), inner.Resources())
	}
	if err := outer.Unlock(); err != nil {
		t.Fatal(err)
	}
	var state client.State
	err = reader.Do(t.Context(), client.Request{Lock: api.LockName{Namespace: "data", Lock: "a"}}, &state)
	if err != nil || len(state.Holders) != 1 || state.Holders[0].LeaseID != inner.LeaseID() {
		t.Errorf("before the last user has ended, the holders are %v: %v", state.Holders, err)
	}
	if err := errors.Join(inner.Unlock(), <-written); err != nil {
		t.Error(err)
	}
}

func TestBorrowerSeesLockTakenAway(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	reader, outer, written := readAheadOfWriter(t, node)
	inner, err := reader.Lock(outer.Context(), client.Shared("data/a"))
	if err != nil {
		t.Fatal(err)
	}
	if inner.Token() != outer.Token() {
		t.Fatalf("the inner lock has the token %d, want the borrowed %d", inner.Token(), outer.Token())
	}
	if err := outer.Unlock(); err != nil || !errors.Is(inner.Context().Err(), context.Canceled) {
		t.Errorf("Unlock returns %v, and the borrower's context has the error %v", err, inner.Context().Err())
	}
	node.Take("data/a")
	if err := inner.Unlock(); !errors.Is(err, client.ErrLost) {
		t.Errorf("the last Unlock returns %v", err)
	}
	if err := <-written; err != nil {
		t.Error(err)
	}
}
