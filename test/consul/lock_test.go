package consultest

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"lockd/internal/testing/soak"
)

// noticeLimit is how soon a blocking query must report a change. Outside the soak, it only guards against hanging.
var noticeLimit = soak.Size(patience, time.Second)

// newLock returns a lock that is not yet taken. Its session outlasts the test, however late it is renewed.
func newLock(t *testing.T, c *api.Client, options api.LockOptions) *api.Lock {
	t.Helper()
	options.SessionTTL = "1h"
	lock, err := c.LockOpts(&options)
	if err != nil {
		t.Fatal(err)
	}
	return lock
}

// take acquires a lock, and returns the channel that the client closes when it is lost.
func take(t *testing.T, lock *api.Lock) <-chan struct{} {
	t.Helper()
	lost, err := lock.Lock(nil)
	if err != nil || lost == nil {
		t.Fatalf("the lock was not acquired: %v", err)
	}
	return lost
}

func isClosed(lost <-chan struct{}) bool {
	select {
	case <-lost:
		return true
	default:
		return false
	}
}

func TestLockIsHandedOver(t *testing.T) {
	t.Parallel()
	n := startCluster(t, 1)[0]
	const key = "service/reports/leader"
	first := newLock(t, n.client(t), api.LockOptions{Key: key, Value: []byte("first")})
	lost := take(t, first)
	before, _, err := n.client(t).KV().Get(key, nil)
	if err != nil || before == nil || string(before.Value) != "first" || before.Session == "" {
		t.Fatalf("key %+v, %v", before, err)
	}

	impatient := newLock(t, n.client(t), api.LockOptions{Key: key, LockTryOnce: true, LockWaitTime: 200 * time.Millisecond})
	if lost, err := impatient.Lock(nil); lost != nil || err != nil {
		t.Fatalf("a held lock was acquired, or %v", err)
	}
	if err := impatient.Destroy(); err != api.ErrLockInUse {
		t.Errorf("a held lock was destroyed: %v", err)
	}

	second := newLock(t, n.client(t), api.LockOptions{Key: key, Value: []byte("second")})
	acquired := make(chan error, 1)
	go func() {
		_, err := second.Lock(nil)
		acquired <- err
	}()
	select {
	case err := <-acquired:
		t.Fatalf("two clients hold the lock, or %v", err)
	case <-time.After(300 * time.Millisecond):
	}
	if isClosed(lost) {
		t.Error("the first client lost its lock")
	}
	if err := first.Unlock(); err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-acquired:
		if err != nil {
			t.Fatal(err)
		}
	case <-time.After(noticeLimit):
		t.Fatalf("the waiting client did not get the lock within %v", noticeLimit)
	}
	after, _, err := n.client(t).KV().Get(key, nil)
	if err != nil || after == nil || string(after.Value) != "second" || after.LockIndex <= before.LockIndex {
		t.Errorf("key %+v after %+v, %v", after, before, err)
	}
	if err := second.Unlock(); err != nil {
		t.Fatal(err)
	}
	if err := second.Destroy(); err != nil {
		t.Error(err)
	}
}

func TestSemaphoreIsRefused(t *testing.T) {
	t.Parallel()
	n := startCluster(t, 1)[0]
	semaphore, err := n.client(t).SemaphorePrefix("downloads", 3)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := semaphore.Acquire(nil); err == nil || !strings.Contains(err.Error(), "mode permit") {
		t.Errorf("the error does not name the replacement: %v", err)
	}
}

// Clients of the REST API and of Consul exclude each other.
func TestLockOfTheRESTAPIIsRespected(t *testing.T) {
	t.Parallel()
	n := startCluster(t, 1)[0]
	n.post(t, "/v1/namespaces/consul/locks/nightly/acquire", `{"ttl":"1h"}`)
	lock := newLock(t, n.client(t), api.LockOptions{Key: "nightly", LockTryOnce: true, LockWaitTime: 200 * time.Millisecond})
	if lost, err := lock.Lock(nil); lost != nil || err != nil {
		t.Errorf("a held lock was acquired, or %v", err)
	}
}

func TestForcedReleaseIsNoticed(t *testing.T) {
	t.Parallel()
	n := startCluster(t, 1)[0]
	lost := take(t, newLock(t, n.client(t), api.LockOptions{Key: "nightly"}))
	n.post(t, "/v1/namespaces/consul/locks/nightly/force-release", `{"reason":"test"}`)
	select {
	case <-lost:
	case <-time.After(noticeLimit):
		t.Errorf("the holder did not notice the release within %v", noticeLimit)
	}
}

// A lock survives the change of a leader. While there is no leader, reads fail with 500:
// api.Lock would not repeat a read that failed with 503.
func TestLockSurvivesAChangeOfLeader(t *testing.T) {
	t.Parallel()
	nodes := startWithLeaderFirst(t)
	old, n, other := nodes[0], nodes[1], nodes[2]
	options := api.LockOptions{Key: "nightly", MonitorRetries: 1000, MonitorRetryTime: 500 * time.Millisecond}
	lost := take(t, newLock(t, n.client(t), options))

	old.Kill()
	await(t, "there is another leader", func() bool { return readStatus(t, n) == http.StatusOK })
	other.Kill()
	await(t, "there is no leader", func() bool { return readStatus(t, n) == http.StatusInternalServerError })
	other.Start()
	other.AwaitReady(patience)
	await(t, "there is a leader again", func() bool { return readStatus(t, n) == http.StatusOK })

	second := newLock(t, other.client(t), api.LockOptions{Key: "nightly", LockTryOnce: true, LockWaitTime: 200 * time.Millisecond})
	if got, err := second.Lock(nil); got != nil || err != nil {
		t.Errorf("a held lock was acquired, or %v", err)
	}
	if isClosed(lost) {
		t.Error("the client gave up its lock")
	}
}

// readStatus reads a held key. It fails the test for any status but 200 and 500.
func readStatus(t *testing.T, n *node) int {
	t.Helper()
	response, err := http.Get("http://" + n.consulAddr + "/v1/kv/nightly?consistent")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	if response.StatusCode != http.StatusOK && response.StatusCode != http.StatusInternalServerError {
		t.Fatalf("%s: %s", response.Status, strings.TrimSpace(string(text)))
	}
	return response.StatusCode
}
