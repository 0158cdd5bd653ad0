package lease

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
)

func TestEndOfAHoldMonitorsItsJob(t *testing.T) {
	for name, c := range map[string]struct {
		format   uint64
		key, end string
		want     string
	}{
		"an immediate plain release": {Format, "overdue_after", "", "26h"},
		"the other spelling":         {Format, "overdue-after", "status=1", "26h"},
		"another key":                {Format, "overdue", "status=1", ""},
		"a grant that is taken back": {Format, "overdue_after", "takenback=yes", ""},
		"the previous format":        {uint64(oldNoMonitoredJobs), "overdue_after", "status=0", ""},
	} {
		s := formatScript{newScript(t), c.format}
		s.do("own all")
		s.command("acquire jobs/x a oneshot meta=26h metakey=" + c.key)
		if s.state.MonitoredJobs().Len() > 0 {
			t.Errorf("%s: the job is monitored while it runs", name)
		}
		s.command("release jobs/x a " + c.end)
		s.do("snapshot")
		got := ""
		for job := range s.state.MonitoredJobs().All() {
			got += job.OverdueAfter
		}
		if got != c.want {
			t.Errorf("%s: overdue after %q, want %q", name, got, c.want)
		}
	}
}

func TestOldFormatMonitorsNoJob(t *testing.T) {
	s := formatScript{newScript(t), uint64(oldNoMonitoredJobs)}
	s.do("own all")
	s.command("acquire jobs/x a oneshot meta=26h metakey=overdue_after")
	s.command("release jobs/x a")
	if holds := s.state.History("jobs", "x").Holds; len(holds) > 0 {
		t.Errorf("a short, plain hold is recorded: %v", holds)
	}
}

func TestSnapshotHasTheCountOfEvictedJobs(t *testing.T) {
	s := formatScript{newScript(t), Format}
	s.do("own all")
	s.state.history.EvictedJobs = 3
	s.state.history.LastEvictedMs = 5000
	before := s.state
	s.do("snapshot")
	if got := s.state.LastJobEvictionMs(); got != 5000 {
		t.Errorf("the last eviction was at %d", got)
	}
	if got := s.state.MonitoredJobs().Evicted; got != 3 || s.state == before {
		t.Errorf("%d jobs count as evicted", got)
	}
}

func TestMonitoredJobsSurviveInAGroupWithLittleOfTheRing(t *testing.T) {
	s := formatScript{newScript(t), Format}
	s.do("own jobs", "create a")
	for i := range 100 {
		s.command(fmt.Sprintf("acquire jobs/%d a meta=26h metakey=overdue_after", i))
		s.command(fmt.Sprintf("release jobs/%d a status=0", i))
	}
	if got := s.state.MonitoredJobs().Len(); got != 100 {
		t.Errorf("%d of 100 jobs are left", got)
	}
}

func TestFreezeIsNoRun(t *testing.T) {
	const long, overdue = " ttl=336h", " meta=26h metakey=overdue_after"
	for name, c := range map[string]struct {
		firstRun, hold, end string
		isNoRun, fails      bool
	}{
		"a long lease expires":              {"", long, "expire b", true, false},
		"a long lease is taken":             {"", long, "force jobs/x reason=over", true, false},
		"a long lease is ended by force":    {"", long, "end b forced reason=over", true, false},
		"a long lease is released":          {"", long, "release jobs/x b delay=1s", true, false},
		"a long lease with the key":         {overdue, long + overdue, "expire b", true, false},
		"a long lease reports a failure":    {overdue, long, "release jobs/x b status=1", false, true},
		"a day is not long":                 {"", " ttl=24h", "expire b", false, true},
		"a monitored job without the key":   {overdue, "", "release jobs/x b delay=1s", true, false},
		"a manual run reports a failure":    {overdue, "", "release jobs/x b status=1", false, true},
		"a monitored job's own run expires": {overdue, overdue, "expire b", false, true},
		"a retiring run expires":            {overdue, " meta=never metakey=overdue_after", "expire b", false, true},
	} {
		for _, format := range []uint64{uint64(oldFreezesAreRuns), Format} {
			s := formatScript{newScript(t), format}
			s.do("own all", "acquire jobs/x a oneshot"+c.firstRun, "release jobs/x a status=0")
			s.do("acquire jobs/x b oneshot"+c.hold, c.end, "snapshot")
			isNoRun, fails := c.isNoRun, c.fails
			if format != Format {
				isNoRun, fails = false, c.fails || !strings.HasPrefix(c.end, "release")
			}
			holds := s.state.History("jobs", "x").Holds
			jobs, _, _ := s.state.Jobs(JobListOptions{Limit: 1})
			if len(holds) != 2 || holds[0].NoRun != isNoRun || jobs[0].LastRunFailed != fails {
				t.Errorf("%s, format %d: the holds are %v, and the job is %v", name, format, holds, jobs[0])
			}
			if !fails && (len(jobs[0].RecentRuns) != 1 || jobs[0].LastRun.GetToken() != holds[1].Token) {
				t.Errorf("%s, format %d: the freeze is among the runs of %v", name, format, jobs[0])
			}
		}
	}
}

func TestHistoryJudgesTheKindOfAHolder(t *testing.T) {
	const overdue, mark = " meta=26h metakey=overdue_after", " metakey=lockd_holder meta="
	const expire, force = "expire b", "force jobs/x reason=over"
	for _, c := range []struct {
		name, firstRun, hold, end string
		isNoRun, wasNoRun         bool // the second under oldManualRunsAreFreezes
	}{
		{"a manual run crashes", overdue, " b oneshot", expire, false, true},
		{"a manual run hangs", overdue, " b oneshot", force, false, true},
		{"a manual run of a day crashes", overdue, " b oneshot ttl=24h" + mark + "process", expire, false, true},
		{"a scheduled run of a day crashes", overdue, " b oneshot ttl=24h" + overdue, expire, false, false},
		{"a reader crashes", overdue, ":shared b oneshot", expire, true, true},
		{"a night's pause", overdue, " b oneshot ttl=12h" + mark + "unattended", force, true, true},
		{"a short pause", overdue, " b oneshot ttl=10m" + mark + "unattended", expire, true, true},
		{"an unmarked day", overdue, " b oneshot ttl=24h", expire, true, true},
		{"a script, not monitored", "", " b oneshot ttl=12h" + mark + "unattended", expire, false, false},
		{"a day's pause, not monitored", "", " b oneshot ttl=24h" + mark + "unattended-day", expire, true, false},
		{"a status", overdue, " b oneshot ttl=12h" + mark + "unattended", "release jobs/x b status=0", false, false},
	} {
		for format, want := range map[uint64]bool{uint64(oldManualRunsAreFreezes): c.wasNoRun, Format: c.isNoRun} {
			s := formatScript{newScript(t), format}
			s.do("own all", "acquire jobs/x a oneshot"+c.firstRun, "release jobs/x a status=0")
			s.do("acquire jobs/x"+c.hold, c.end, "snapshot")
			if holds := s.state.History("jobs", "x").Holds; len(holds) != 2 || holds[0].NoRun != want {
				t.Errorf("%s, format %d: the holds are %v", c.name, format, holds)
			}
		}
	}
}

func TestHistoryKnowsWhileALockIsClosed(t *testing.T) {
	for _, isForced := range []bool{false, true} {
		s := formatScript{newScript(t), Format}
		isClosed := func() bool { return s.state.history.Find(historyName(lockName{"jobs", "x"})).IsClosed }
		s.do("own all", "acquire jobs/x:shared a oneshot", "acquire jobs/x:shared b oneshot")
		s.do("release jobs/x a status=0 delay=1h", "release jobs/x b status=0 delay=1h", "snapshot")
		openFirst := func() { s.do(fmt.Sprint("open jobs/x index=", s.state.Lock("jobs", "x").LockDelayIndex)) }
		if openFirst(); !isClosed() {
			t.Error("the lock counts as open while a lock-delay runs")
		}
		if isForced {
			s.do("force jobs/x reason=retry delay=0s")
		} else {
			openFirst()
		}
		if isClosed() {
			t.Errorf("forced %t: the lock still counts as closed", isForced)
		}
	}
}

// Group b owns a single hash, so its history has no budget at all.
func TestClosedLockKeepsItsLastRun(t *testing.T) {
	for end, lines := range map[string][]string{
		"released":  {"acquire far/x a oneshot ns=far", "release far/x a status=0 delay=1h"},
		"monitored": {"acquire far/x a oneshot ns=far meta=26h metakey=overdue_after", "release far/x a status=0 delay=1h"},
		"forced":    {"acquire far/x a oneshot ns=far", "force far/x reason=stuck delay=1h"},
	} {
		s := formatScript{newScript(t), Format}
		wantKept := func(state *State, when string, want bool) {
			t.Helper()
			l := state.history.Find(historyName(lockName{"far", "x"}))
			if isKept := l != nil && l.IsKept && l.LastRun() != nil; isKept != want {
				t.Errorf("%s, %s: the history is %+v, want it kept: %t", end, when, l, want)
			}
			if size := state.Stats().KeptRunBytes; (size > 0) != want {
				t.Errorf("%s, %s: the kept runs have %d bytes", end, when, size)
			}
			if err := state.Check(); err != nil {
				t.Errorf("%s, %s: %v", end, when, err)
			}
		}
		s.do("group a", "own jobs", "group b", "own far")
		s.do(lines...)
		s.do("snapshot")
		wantKept(s.state, "after a snapshot", true)
		if batch := s.state.NextMoveBatch(s.log["b"][0].GetClaimInitialRanges().Ranges, 100); batch.RecordCount != 2 {
			t.Errorf("%s: a move counts %+v, want the lock and its run", end, batch)
		}
		s.moveFar()
		s.do("acquire jobs/y b oneshot", "release jobs/y b status=0")
		wantKept(s.state, "after a move", true)

		wantKept(s.state.WithoutLeases(), "after a restore that opens all locks", false)
		var backup bytes.Buffer
		if err := s.state.Snapshot().Encode(&backup); err != nil {
			t.Fatal(err)
		}
		decoded, err := DecodeSnapshot(&backup)
		if err != nil {
			t.Fatal(err)
		}
		restored, err := CombineSurvivors([]*State{decoded}, 0)
		if err != nil {
			t.Fatal(err)
		}
		wantKept(restored.State, "after a restore", true)

		s.do(fmt.Sprint("open far/x index=", s.state.Lock("far", "x").LockDelayIndex))
		wantKept(s.state, "after it has opened", false)
	}
}

func TestRemoteLeaseKnowsThatItIsLong(t *testing.T) {
	for name, lines := range map[string][]string{
		"from its registration": {"acquire jobs/x a ns=far here ticket=900 number=7 long=yes"},
		"from a Prepare":        {"prepare 1 jobs/x a ns=far long=yes", "finish commit 1 jobs a locks=jobs/x:1 decision=1"},
		"when its home leaves":  {"create a ns=far ttl=336h", "acquire jobs/x a", "freeze 100 far"},
		"when its lock leaves": {
			"create a ns=far ttl=336h", "acquire jobs/x a", "freeze 100 jobs", "export 100",
			"group b", "own other", "import 100 jobs", "activate 100 jobs",
		},
	} {
		for _, format := range []uint64{uint64(oldFreezesAreRuns), Format} {
			s := formatScript{newScript(t), format}
			if strings.HasPrefix(name, "when") {
				s.do("own jobs,far")
			} else {
				s.do("own jobs")
			}
			s.do(lines...)
			s.do("snapshot")
			l := s.state.leaseRecord(s.leases["a"])
			if l == nil || !l.isRemote || l.isLong() != (format == Format) {
				t.Errorf("%s, format %d: the lease is %+v", name, format, l)
			}
		}
	}
}
