package lease

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"lockd/lease/leasepb"
	"lockd/lease/lockhistory"
)

// In a script, every command takes at=DURATION as its time. status=N, report=TEXT, by=NAME and takenback=yes make
// its Ending. "history LOCK" prints a history.

func (c call) ending() *leasepb.Ending {
	endsHold := strings.HasPrefix(c.verb, "release") && c.has("delay")
	if !c.has("status") && !c.has("report") && !c.has("by") && !c.has("takenback") && !endsHold {
		return nil
	}
	e := &leasepb.Ending{Reason: c.option("report", ""), ForcedBy: c.option("by", ""), IsTakenBack: c.has("takenback")}
	e.EndsHold = endsHold
	if c.has("status") {
		e.ExitStatus = new(uint32(c.number("status", 0)))
	}
	return e
}

func (s *script) printHistory(name lockName) {
	history := s.state.History(name.namespace, name.lock)
	s.printf("history %v: last success at %d\n", name, history.LastSuccessUnixMs)
	for _, h := range history.Holds {
		s.printf("  %d %q %d..%d %s", h.Token, h.Owner, h.AcquiredAtUnixMs, h.EndedAtUnixMs, kindName(h.End))
		if h.ExitStatus != nil {
			s.printf(" status=%d", *h.ExitStatus)
		}
		if h.Reason != "" || h.ForcedBy != "" {
			s.printf(" reason=%q by=%q", h.Reason, h.ForcedBy)
		}
		s.printf("\n")
	}
}

func (s *script) runJob(lock string, runs int) {
	for range runs {
		lease := fmt.Sprint("l", s.index, " ns=", parseLock(s.t, lock).lock.namespace)
		s.resultOf("acquire " + lock + " " + lease + " oneshot")
		s.resultOf("release " + lock + " " + lease + " status=0")
	}
}

// A replica of the previous release ignores the Ending, and must reach the same state.
func TestOldFormatHasNoHistory(t *testing.T) {
	s := formatScript{newScript(t), uint64(oldNoHistory)}
	s.do("own jobs")
	s.command("acquire jobs/x a oneshot")
	event := s.execute("release jobs/x a status=3 report=broken at=1h").Events[0]
	if event.HasExitStatus || event.Reason != "" || len(s.state.History("jobs", "x").Holds) > 0 {
		t.Errorf("the event is %+v, and the history %v", event, s.state.History("jobs", "x"))
	}
}

func TestDropHasTheEndingOfItsLease(t *testing.T) {
	s := newScript(t)
	s.commands(`own h
		create m ns=h
		acquire h/x,far/x m
		decide commit 1 m locks=h/x:2,far/x:1
		end m forced reason=hangs by=ops status=1
		snapshot`)
	if e := s.state.DropCommands(s.leases["m"])[0].Ending; e.GetForcedBy() != "ops" || e.ExitStatus != nil {
		t.Errorf("the Drop has %v", e)
	}
}

func TestUndoneGrantIsTakenBack(t *testing.T) {
	if undo := UndoGrant(&leasepb.Result{}, true, 1)[0]; !undo.Ending.GetIsTakenBack() {
		t.Errorf("the command is %v", undo)
	}
}

func TestGroupsShareTheBudgetOfTheHistory(t *testing.T) {
	for _, c := range []struct {
		ranges hashRanges
		want   int64
	}{
		{wholeHashSpace, lockhistory.ClusterBudget},
		{hashRanges{{First: 0, Last: 1<<61 - 1}, {First: 7 << 61, Last: math.MaxUint64}}, lockhistory.ClusterBudget / 4},
		{nil, 0},
	} {
		s := New()
		if s.activeRanges = c.ranges; s.historyBudget() != c.want {
			t.Errorf("%v: %d bytes, want %d", c.ranges, s.historyBudget(), c.want)
		}
	}
}

func TestHistoryCountsTowardsAMoveButNotTowardsLimits(t *testing.T) {
	s := newScript(t)
	empty := s.state.Stats()
	for _, namespace := range []string{"a", "b", "c"} {
		s.runJob(namespace+"/x", 10)
	}
	got := s.state.Stats()
	if empty.HistoryBytes = got.HistoryBytes; got != empty || got.HistoryBytes == 0 {
		t.Errorf("the totals are %+v", got)
	}
	for most, want := range map[int]int{1: 10, 19: 10, 20: 20, 30: 30} {
		if batch := s.state.NextMoveBatch(ownAll().GetClaimInitialRanges().Ranges, most); batch.HoldCount != want {
			t.Errorf("a move of %d records has %d holds, want %d", most, batch.HoldCount, want)
		}
	}
}

func TestRestoreKeepsTheHistoryAndAddsNothing(t *testing.T) {
	s := newScript(t)
	s.runJob("jobs/x", 2)
	s.commands("budget 2\ncreate a\nacquire jobs/x,jobs/y,jobs/z a\nexpire a at=1h") // releases only jobs/x
	combined, err := CombineBackups([]*State{s.state}, 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, restored := range []*State{combined.WithoutLeases(), combined} {
		part, err := restored.SplitOff(ownAll().GetClaimInitialRanges().Ranges)
		if err != nil {
			t.Fatal(err)
		}
		first := &State{replicatedState: part.replicatedState}
		if x, z := first.History("jobs", "x"), first.History("jobs", "z"); len(x.Holds) != 3 || len(z.Holds) != 0 {
			t.Errorf("the histories are %v and %v", x, z)
		}
	}
}
