package lease

import (
	"testing"
	"time"

	"lockd/lease/leasepb"
)

// An operator reads the TTL, and sends it as the delay. In between, the holder can raise it and rely on that (S1).
func TestR14ForcedDelayCoversARaisedTTL(t *testing.T) {
	for _, tt := range []struct {
		laterTTLs       []string
		requested, want time.Duration
	}{
		{[]string{"1h"}, 30 * time.Second, time.Hour},
		{[]string{"10m", "1h"}, 30 * time.Second, time.Hour},
		{[]string{"10s", "1h"}, 10 * time.Second, time.Hour},
		{[]string{"1h", "10m promised=50m"}, 30 * time.Second, 50 * time.Minute},
		{[]string{"1h", "10s promised=50m"}, 10 * time.Second, 50 * time.Minute},
		{[]string{"1h"}, 2 * time.Hour, 2 * time.Hour},
		{[]string{"1h"}, 5 * time.Second, 5 * time.Second},
	} {
		s := formatScript{newScript(t), Format}
		s.do("own jobs", "create a ttl=30s", "acquire jobs/x a")
		for _, ttl := range tt.laterTTLs {
			s.do("ttl a ttl=" + ttl)
		}
		id, requested := s.leases["a"], tt.requested.Milliseconds()
		lock := lockName{"jobs", "x"}
		force := &leasepb.ForceRelease{Lock: lock.lockRefMessage(), LockDelayMs: &requested}
		end := &leasepb.EndLease{Lease: id[:], Forced: true, LockDelayMs: &requested}
		for name, cmd := range map[string]*leasepb.Command{
			"lock":  {Op: &leasepb.Command_ForceRelease{ForceRelease: force}},
			"lease": {Op: &leasepb.Command_EndLease{EndLease: end}},
		} {
			restarted := mustDecode(t, s.state.Snapshot())
			mustApply(t, restarted, cmd)
			if got := milliseconds(restarted.lockRecord(lock).lockDelays[0].delayMillis); got != tt.want {
				t.Errorf("%v: forcing the %s closes the lock for %v", tt, name, got)
			}
		}

		lost := &leasepb.LostLock{Lease: id[:], Lock: &leasepb.LockRef{Namespace: "far", Lock: "x"}, Token: 1}
		note := &leasepb.NoteLostLocks{Locks: []*leasepb.LostLock{lost}, LockDelayMs: requested}
		noted := s.applied(1, &leasepb.Command{Op: &leasepb.Command_NoteLostLocks{NoteLostLocks: note}}).Result
		if got := milliseconds(noted.LockDelayMs); got != tt.want {
			t.Errorf("%v: a lock in another group is closed for %v", tt, got)
		}
	}
}
