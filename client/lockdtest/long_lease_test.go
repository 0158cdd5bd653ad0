package lockdtest_test

import (
	"errors"
	"testing"
	"time"

	"lockd/client"
	"lockd/client/lockdtest"
)

func TestLongLeaseNeedsTheOption(t *testing.T) {
	t.Parallel()
	c := patientClient(lockdtest.Start(t))
	o, freeze := client.Options{TTL: 48 * time.Hour}, client.Exclusive("deploy/production")
	_, err := c.TryLockWith(t.Context(), o, freeze)
	if refusal, ok := errors.AsType[*client.Error](err); !ok || refusal.Field != "ttl" {
		t.Fatalf("without the option: %v, want a refusal of the TTL", err)
	}

	o.AllowLongLease = true
	l, err := c.TryLockWith(t.Context(), o, freeze)
	if err != nil {
		t.Fatal(err)
	}
	if left := l.Remaining(); left > time.Hour {
		t.Errorf("the holder may work for %v, want an hour at most", left)
	}
	if err := l.Unlock(); err != nil {
		t.Fatal(err)
	}
}
