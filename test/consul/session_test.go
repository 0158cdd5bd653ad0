package consultest

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
)

func createSession(t *testing.T, c *api.Client, entry api.SessionEntry) string {
	t.Helper()
	id, _, err := c.Session().Create(&entry, nil)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

func tryAcquire(t *testing.T, c *api.Client, key, session string) bool {
	t.Helper()
	acquired, _, err := c.KV().Acquire(&api.KVPair{Key: key, Session: session}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return acquired
}

func TestSessionWithoutTTLIsRefused(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)[0].client(t)
	id, _, err := c.Session().Create(&api.SessionEntry{Name: "scheduler"}, nil)
	if err == nil || !strings.Contains(err.Error(), "needs a TTL") {
		t.Errorf("session %q, error %v", id, err)
	}
}

func TestDestroyedSessionLeavesALockDelay(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)[0].client(t)
	next := createSession(t, c, api.SessionEntry{TTL: "10m"})
	for _, behavior := range []string{api.SessionBehaviorRelease, api.SessionBehaviorDelete} {
		held, released, brief := behavior+"/held", behavior+"/released", behavior+"/brief"
		delayedSince := time.Now()
		long := createSession(t, c, api.SessionEntry{TTL: "10m", Behavior: behavior, LockDelay: time.Minute})
		short := createSession(t, c, api.SessionEntry{TTL: "10m", Behavior: behavior, LockDelay: time.Millisecond})
		if !tryAcquire(t, c, held, long) || !tryAcquire(t, c, released, long) || !tryAcquire(t, c, brief, short) {
			t.Fatal("a free key was not acquired")
		}
		if ok, _, err := c.KV().Release(&api.KVPair{Key: released, Session: long}, nil); !ok || err != nil {
			t.Fatalf("release: %v, %v", ok, err)
		}
		for _, session := range []string{long, short, long} {
			if _, err := c.Session().Destroy(session, nil); err != nil {
				t.Fatal(err)
			}
		}

		if pair, _, err := c.KV().Get(held, nil); pair != nil || err != nil {
			t.Errorf("the holder cannot see that it has lost %s: %+v, %v", held, pair, err)
		}
		if !tryAcquire(t, c, released, next) {
			t.Errorf("%s has a lock-delay", released)
		}
		await(t, "the short lock-delay ends", func() bool { return tryAcquire(t, c, brief, next) })
		if tryAcquire(t, c, held, next) && time.Since(delayedSince) < time.Minute {
			t.Errorf("%s was acquired during its lock-delay", held)
		}
	}
}
