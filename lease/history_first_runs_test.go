package lease

import (
	"slices"
	"testing"
)

const withOverdueAfter = " metakey=overdue_after meta="

// wantFirstRuns checks the view for metrics and the list, whose runs are written as LOCK=OVERDUE_AFTER.
func wantFirstRuns(t *testing.T, s *State, want ...string) {
	t.Helper()
	var viewed, listed []string
	for run := range s.FirstRuns().All {
		viewed = append(viewed, run.Lock+"="+run.OverdueAfter)
	}
	jobs, _, _ := s.CopyForScan().Jobs(JobListOptions{Limit: 100})
	for _, j := range jobs {
		if j.FirstRunSinceUnixMs != nil {
			listed = append(listed, j.Lock.Lock+"="+j.OverdueAfter)
		}
	}
	if !slices.Equal(viewed, want) || !slices.Equal(listed, want) {
		t.Errorf("the view has %q and the list %q, want %q", viewed, listed, want)
	}
}

func TestFirstRunsFollowTheHolders(t *testing.T) {
	s := formatScript{newScript(t), Format}
	s.do("own all", "create a", "create b")
	for _, step := range []struct {
		line string
		want []string
	}{
		{"acquire jobs/retires a" + withOverdueAfter + "never", nil},
		{"acquire jobs/x a meta=1", nil},
		{"acquire jobs/x b wait=9s attempt=1/1" + withOverdueAfter + "3h", nil},
		{"acquire jobs/x a" + withOverdueAfter + "1h", []string{"x=1h"}},
		{"snapshot", []string{"x=1h"}},
		{"acquire jobs/x a meta=2", nil},
		{"release jobs/x a status=0", []string{"x=3h"}},
		{"acquire jobs/s:shared b" + withOverdueAfter + "4h", []string{"s=4h", "x=3h"}},
		{"acquire jobs/s:shared a" + withOverdueAfter + "5h", []string{"s=4h", "x=3h"}},
		{"release jobs/s b", []string{"x=3h"}}, // the other holder is one of a monitored job now
		{"release jobs/x b", nil},
		{"acquire jobs/x b" + withOverdueAfter + "3h", nil},
	} {
		before := s.state.FirstRuns()
		runsBefore := slices.Collect(before.All)
		s.do(step.line)
		wantFirstRuns(t, s.state, step.want...)
		if !slices.Equal(slices.Collect(before.All), runsBefore) {
			t.Errorf("%q has changed an earlier view", step.line)
		}
	}
}

func TestFirstRunMovesWithItsNamespace(t *testing.T) {
	s := formatScript{newScript(t), Format}
	s.do("own jobs", "group b", "own far", "acquire far/x a oneshot ns=far"+withOverdueAfter+"1h")
	wantFirstRuns(t, s.state, "x=1h")
	s.moveFar()
	wantFirstRuns(t, s.state, "x=1h")
	s.do("group b")
	wantFirstRuns(t, s.state)
}
