package lockdtest_test

import (
	"context"
	"errors"
	"flag"
	"os"
	"testing"
	"time"

	"lockd/client"
	"lockd/client/lockdtest"
	"lockd/internal/testing/testenv"
)

// testTimeout bounds waits for conditions that come about in any case.
const testTimeout = time.Minute

func TestMain(m *testing.M) {
	testenv.UnsetLockdVariables()
	// The parallel tests mostly wait for timers, so the number of cores is too low a default.
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	os.Exit(m.Run())
}

// patientClient returns a client that keeps its locks however busy the machine is.
func patientClient(node *lockdtest.Node) *client.Client {
	c := node.Client()
	c.TTL = time.Hour
	return c
}

func waitDone(t *testing.T, ctx context.Context) {
	t.Helper()
	select {
	case <-ctx.Done():
	case <-time.After(testTimeout):
		t.Fatal("the context is not done")
	}
}

func mustLock(t *testing.T, c *client.Client, wants ...client.Want) *client.Lock {
	t.Helper()
	l, err := c.Lock(t.Context(), wants...)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestWithNode(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	t.Run("held locks are refused and say by whom", func(t *testing.T) {
		alice, bob := patientClient(node), patientClient(node)
		alice.Owner = "alice"
		l := mustLock(t, alice, client.Exclusive("held/a b/c"))
		_, err := bob.TryLock(t.Context(), client.Exclusive("held/a b/c"))
		refusal, ok := errors.AsType[*client.Error](err)
		if !errors.Is(err, client.ErrHeld) || !ok || len(refusal.Holders) != 1 || refusal.Holders[0].Owner != "alice" || refusal.Detail == "" {
			t.Fatalf("%v: %+v", err, refusal)
		}
		if _, err := bob.TryLock(t.Context(), client.Exclusive("held/free"), client.Shared("held/a b/c")); !errors.Is(err, client.ErrHeld) {
			t.Fatal(err)
		}
		if err := l.Unlock(); err != nil {
			t.Fatal(err)
		}
		if next := mustLock(t, bob, client.Exclusive("held/a b/c")); next.Token() <= l.Token() {
			t.Errorf("token %d after %d", next.Token(), l.Token())
		}
	})
	t.Run("a waiting client gets the lock", func(t *testing.T) {
		alice, bob := patientClient(node), patientClient(node)
		l := mustLock(t, alice, client.Exclusive("wait/a"), client.Exclusive("wait/b"))
		granted := make(chan error, 1)
		go func() {
			_, err := bob.Lock(t.Context(), client.Exclusive("wait/b"))
			granted <- err
		}()
		waitForQueue(t, alice, "wait/b")
		if err := l.Unlock(); err != nil {
			t.Fatal(err)
		}
		if err := <-granted; err != nil {
			t.Fatal(err)
		}
	})
	t.Run("locks that are taken away", func(t *testing.T) {
		t.Parallel()
		c := node.Client()
		expired, taken := mustLock(t, c, client.Exclusive("away/expired")), mustLock(t, c, client.Permit("away/taken", 2))
		node.Expire("away/expired")
		token := node.Take("away/taken")
		for _, l := range []*client.Lock{expired, taken} {
			waitDone(t, l.Context())
			if cause := context.Cause(l.Context()); !errors.Is(cause, client.ErrLost) {
				t.Error(cause)
			}
			if err := l.Unlock(); !errors.Is(err, client.ErrLost) {
				t.Error(err)
			}
		}
		if token <= taken.Token() {
			t.Errorf("token %d after %d", token, taken.Token())
		}
	})
	t.Run("a node that hangs", func(t *testing.T) {
		t.Parallel()
		node := lockdtest.Start(t)
		alice, bob := node.Client(), patientClient(node)
		l := mustLock(t, alice, client.Exclusive("hang/a"))
		resume := node.Hang()
		waitDone(t, l.Context())
		if err := l.Unlock(); !errors.Is(err, client.ErrLost) {
			t.Error(err)
		}
		resume()
		if next := mustLock(t, bob, client.Exclusive("hang/a")); next.Token() <= l.Token() {
			t.Errorf("token %d after %d", next.Token(), l.Token())
		}
	})
}

func TestLockThatIsTakenAway(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	l, err := node.Client().Lock(t.Context(), client.Exclusive("jobs/migration"))
	if err != nil {
		t.Fatal(err)
	}
	node.Take("jobs/migration")
	<-l.Context().Done() // the work has to stop now
}

// A leader that has lost its lock is called again when it leads again, and its own error
// ends Lead.
func TestLead(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	errDone := errors.New("done")
	var tokens []uint64
	err := node.Client().Lead(t.Context(), "jobs/leader", func(ctx context.Context, token uint64) error {
		tokens = append(tokens, token)
		if len(tokens) == 2 {
			return errDone
		}
		node.Expire("jobs/leader")
		waitDone(t, ctx)
		return ctx.Err()
	})
	if err != errDone || len(tokens) != 2 || tokens[0] >= tokens[1] {
		t.Errorf("tokens %d: %v", tokens, err)
	}
}
