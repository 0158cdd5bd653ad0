package lease

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"lockd/internal/holderkind"
	"lockd/lease/leasepb"
)

// mustDo applies a line without checking the whole state, which would be slow with a thousand holders.
func (s formatScript) mustDo(format string, args ...any) {
	s.t.Helper()
	line := fmt.Sprintf(format, args...)
	if r := s.result(line); r.Code != leasepb.Code_OK && r.Code != leasepb.Code_QUEUED {
		s.t.Fatalf("%s: %v", line, r)
	}
}

// A lock joins its lock-delays above maxLockDelays. No hold may be lost in that, even if the semaphore was small at
// the grant.
func TestR52HoldsSurviveJoinedLockDelays(t *testing.T) {
	const others = maxLockDelays + 5
	s := formatScript{newScript(t), Format}
	s.do("acquire jobs/x:slots:2/3 job oneshot hold=2h")
	for i := range others {
		s.mustDo("acquire jobs/x:slots:1/5000 o%d oneshot resize hold=1m", i)
		s.mustDo("release jobs/x o%d", i)
	}
	s.do("acquire jobs/x:slots:1/5000 late oneshot hold=1m", "release jobs/x job", "snapshot")
	if v := s.state.Lock("jobs", "x"); v.Permits != others+3 || s.state.Stats().LockDelays != maxLockDelays {
		t.Fatalf("%d permits are taken, with %d lock-delays", v.Permits, s.state.Stats().LockDelays)
	}
	for _, d := range s.state.lockRecord(lockName{"jobs", "x"}).lockDelays {
		if milliseconds(d.delayMillis) < 2*time.Hour {
			s.mustDo("open jobs/x index=%d", d.index)
		}
	}
	s.do("snapshot")
	r := s.result("acquire jobs/x:slots:1/5000 next oneshot")
	if r.Code != leasepb.Code_OK || r.Grants[0].Slots[0] != 2 {
		t.Errorf("the slots 0 and 1 are in their hold, and the next request gets %v", r)
	}
}

func TestR52CrowdedLockRefusesAHold(t *testing.T) {
	s := formatScript{newScript(t), Format}
	s.do("own jobs")
	for i := range maxHoldsPerLock - 1 {
		s.mustDo("acquire jobs/x:permit:1/5 o%d oneshot hold=1h wait=9s attempt=1/%[1]d", i)
	}
	s.mustDo("acquire jobs/x:permit:1/5 last oneshot hold=1h wait=9s attempt=2/1")
	for _, line := range []string{
		"acquire jobs/x:permit:1/5 a oneshot hold=1h wait=9s attempt=2/2",
		"prepare 1 jobs/x:permit:1/5 f ns=far hold=1h wait=9s attempt=2/3",
	} {
		if r := s.result(line); r.Code != leasepb.Code_QUOTA_EXCEEDED || !strings.Contains(r.Detail, "minimum hold") {
			t.Errorf("%s: %v", line, r)
		}
	}
	s.mustDo("acquire jobs/x:permit:1/5 last oneshot hold=1h wait=9s attempt=2/1 try=1") // a retry adds nothing
	s.mustDo("acquire jobs/x:permit:1/5000 plain oneshot resize wait=9s attempt=2/4")
	for s.state.HasUnfinishedWork() {
		s.mustDo("proceed")
	}
	s.mustDo("acquire jobs/x writer oneshot hold=1h wait=9s attempt=2/5")
	s.do("snapshot")
	if stats := s.state.Stats(); stats.LockHolders != maxHoldsPerLock+1 || stats.LockDelays != 0 {
		t.Errorf("%d holders and %d lock-delays", stats.LockHolders, stats.LockDelays)
	}
}

// A forced release in several entries spares the holders that came after its first one.
func TestR52ForcedOpeningSparesTheHoldOfAHolder(t *testing.T) {
	s := formatScript{newScript(t), Format}
	s.do("acquire jobs/x:shared a oneshot hold=1h", "acquire jobs/x:shared b oneshot hold=1h", "release jobs/x b",
		"acquire jobs/x:shared c oneshot hold=1h", "force jobs/x last=1 delay=0s")
	if s.state.Lock("jobs", "x").InLockDelay {
		t.Error("the lock is still closed")
	}
	if s.do("release jobs/x c"); !s.state.Lock("jobs", "x").InLockDelay {
		t.Error("the later holder has lost its hold")
	}
}

func TestR52HoldCountsForTheQuotaFromItsGrant(t *testing.T) {
	plain, held := formatScript{newScript(t), Format}, formatScript{newScript(t), Format}
	plain.do("acquire jobs/x a oneshot")
	held.do("acquire jobs/x a oneshot hold=1h")
	if got := held.state.Stats().Bytes - plain.state.Stats().Bytes; got != lockDelayBytes {
		t.Errorf("the hold counts as %d bytes, want %d", got, lockDelayBytes)
	}
}

// Without the hold, such a holder would be a pause.
func TestR52HolderWithAHoldIsARun(t *testing.T) {
	s := formatScript{newScript(t), Format}
	s.do("acquire jobs/x a oneshot meta=26h metakey=overdue_after", "release jobs/x a status=0",
		"acquire jobs/x b oneshot ttl=24h hold=1h meta=unattended-day metakey=lockd_holder",
		"acquire jobs/x c oneshot wait=9s attempt=1/1")
	waits, _ := s.state.Waits(WaitListOptions{Limit: 1, MaxHolders: 1})
	holders := map[string]*leasepb.Holder{"lock": s.state.Lock("jobs", "x").Holders[0], "wait": waits[0].Holders[0]}
	for view, h := range holders {
		if kind := KindOfHolder(h, holderkind.Job{IsRefused: true}); kind != holderkind.Run {
			t.Errorf("the view of the %s has a holder of kind %d", view, kind)
		}
	}
	if v, _ := s.state.Lease(s.leases["b"]); IsFreezeLease(v) {
		t.Error("the lease is a freeze")
	}
	s.do("expire b")
	jobs, _, _ := s.state.Jobs(JobListOptions{Limit: 1})
	if job := jobs[0]; !job.LastRunFailed || job.RecentRuns[0] != leasepb.RunOutcome_RUN_EXPIRED {
		t.Errorf("after its expiry, the job is %v", job)
	}
}

// A replica of the last release does not know the fields, so even malformed ones must have no effect.
func TestR52OldFormatIgnoresHolds(t *testing.T) {
	run := func(hold string) []byte {
		s := formatScript{newScript(t), uint64(oldNoHolds)}
		s.do("own jobs", "create a"+hold, "acquire jobs/a a", "acquire jobs/b b oneshot"+hold,
			"batch l 1 0,acquire,jobs/c,c"+hold, "prepare 1 jobs/f f ns=far"+hold,
			"acquire jobs/g g ns=far here ticket=9 number=1"+hold)
		s.state.format = Format // whose snapshot shows a hold that the records have kept
		return encodeState(t, s.state)
	}
	for _, hold := range []string{" hold=1h", " hold=-1s", " hold=25h"} {
		if string(run(hold)) != string(run("")) {
			t.Errorf("%s has changed the state", hold)
		}
	}
}

func TestR52MoveBetweenCommitAndFinishStartsTheHold(t *testing.T) {
	s := formatScript{newScript(t), Format}
	s.do("group b", "own far", "prepare e1 far/x a hold=1h", "group a", "own jobs",
		"acquire jobs/x,far/x a oneshot hold=1h early=e1 locks=far/x:1", "end a")
	s.moveFar()
	for _, namespace := range []string{"jobs", "far"} {
		if got := s.lockDelays(namespace, "x"); len(got) != 1 || got[0] != time.Hour {
			t.Errorf("%s/x has the lock-delays %v", namespace, got)
		}
	}
}
