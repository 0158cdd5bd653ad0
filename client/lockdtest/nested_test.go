package lockdtest_test

import (
	"errors"
	"testing"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/client/lockdtest"
)

func TestNestedReaderPassesWaitingWriter(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	reader, writer := node.Client(), node.Client()
	reader.TTL, reader.MaxWait = time.Minute, time.Minute
	outer, err := reader.Lock(t.Context(), client.Shared("data/a"))
	if err != nil {
		t.Fatal(err)
	}
	written := make(chan error, 1)
	go func() {
		_, err := writer.Lock(t.Context(), client.Exclusive("data/a"))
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
