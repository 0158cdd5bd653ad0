package lease

import (
	"fmt"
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
