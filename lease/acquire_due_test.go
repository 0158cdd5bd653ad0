package lease

import (
	"strings"
	"testing"

	"lockd/lease/leasepb"
)

const dueMeta = " metakey=lockd_due meta="

// runDue returns the lines of a run of far/x that is due at a time, and ends with a status.
func runDue(lease, due, status string) []string {
	return []string{"acquire far/x " + lease + " oneshot ns=far" + dueMeta + due, "release far/x " + lease + " status=" + status}
}

func TestR49RunIsMadeOnce(t *testing.T) {
	const late = "acquire far/x late oneshot ns=far" + dueMeta + "mon"
	tooLong := strings.Repeat("x", 33)
	for name, c := range map[string]struct {
		runs      [][]string
		acquire   string
		isSkipped bool
	}{
		"the first":              {nil, late, false},
		"after a success":        {[][]string{runDue("a", "mon", "0")}, late, true},
		"after a failure":        {[][]string{runDue("a", "mon", "1")}, late, false},
		"after a repeat":         {[][]string{runDue("a", "mon", "1"), runDue("b", "noon", "0")}, late, true},
		"after a later failure":  {[][]string{runDue("a", "mon", "0"), runDue("b", "noon", "1")}, late, true},
		"after an earlier start": {[][]string{runDue("a", "sun", "0")}, late, false},
		"after an earlier success, and its own failure": {
			[][]string{runDue("a", "sun", "0"), runDue("b", "mon", "1")}, late, false,
		},
		"after an expiry": {[][]string{{runDue("a", "mon", "")[0], "expire a"}}, late, false},
		"with a wait":     {[][]string{runDue("a", "mon", "0")}, late + " wait=9s attempt=1/1", false},
		"shared":          {[][]string{runDue("a", "mon", "0")}, strings.Replace(late, "/x", "/x:shared", 1), false},
		"with two locks":  {[][]string{runDue("a", "mon", "0")}, strings.Replace(late, "/x", "/x,far/y", 1), false},
		"without a time":  {[][]string{runDue("a", "mon", "0")}, "acquire far/x late oneshot ns=far", false},
		"too long": {
			[][]string{runDue("a", tooLong, "0")}, "acquire far/x late oneshot ns=far" + dueMeta + tooLong, false,
		},
	} {
		for way, travel := range travels {
			t.Run(name+", "+way, func(t *testing.T) {
				s := newTwoGroups(t, Format)
				for _, run := range c.runs {
					s.do(run...)
				}
				travel(s)
				got := s.result(c.acquire)
				isSkipped := got.Code == leasepb.Code_LOCK_HELD && got.JobRefusal == leasepb.JobRefusal_JOB_REFUSAL_DONE
				if isSkipped != c.isSkipped || !isSkipped && got.Code != leasepb.Code_OK {
					t.Errorf("got %v, want it skipped: %t", got, c.isSkipped)
				}
			})
		}
	}
}

// travels are the ways on which the namespace far, in group b, may reach the state that decides an acquire.
var travels = map[string]func(formatScript){
	"in place":         func(formatScript) {},
	"after a snapshot": func(s formatScript) { s.do("snapshot") },
	"after a move":     func(s formatScript) { s.moveFar() },
}

// newTwoGroups returns a script whose current group b can move far to group a. b claims the whole ring, because its
// share of the ring is its room for histories.
func newTwoGroups(t *testing.T, format uint64) formatScript {
	s := formatScript{newScript(t), format}
	s.do("group a", "own jobs", "group b", "own all")
	return s
}

func TestR49RunThatSpansTheRiseOfTheFormat(t *testing.T) {
	s := newTwoGroups(t, uint64(oldNoDueTimes))
	s.do(runDue("a", "sun", "0")...)
	s.do(runDue("b", "mon", "0")[0])
	release := s.build(parseCall(t, runDue("b", "mon", "0")[1]))
	release.Format = Format
	s.applied(1, release)
	s.do("snapshot")
	for due, want := range map[string]leasepb.Code{"mon": leasepb.Code_LOCK_HELD, "sun": leasepb.Code_OK} {
		s.do("force far/x delay=0s")
		if got := s.result(runDue(due, due, "")[0]).Code; got != want {
			t.Errorf("the run for %s: %v, want %v", due, got, want)
		}
	}
}
