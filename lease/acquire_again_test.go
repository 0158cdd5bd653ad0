package lease

import (
	"strings"
	"testing"

	"lockd/lease/leasepb"
)

const (
	firstRun   = "acquire far/x a oneshot ns=far"
	failedRun  = "release far/x a status=3 delay=2h"
	repeatRun  = "acquire far/x repeat oneshot ns=far again"
	pauseOfJob = "acquire far/x p oneshot ns=far ttl=72h"
)

func TestR50RepeatOfAFailedRun(t *testing.T) {
	const failedAndOpen = "release far/x a status=3"
	for name, c := range map[string]struct {
		before   []string
		obstacle string // "" if the repeat is granted
	}{
		"within the hold":    {[]string{firstRun, failedRun}, ""},
		"after the hold":     {[]string{firstRun, failedAndOpen}, ""},
		"after a pause":      {[]string{firstRun, failedAndOpen, pauseOfJob, "expire p"}, ""},
		"a remembered rank":  {[]string{firstRun + " rank=6", failedAndOpen}, ""},
		"an unknown job":     {nil, "knows no run"},
		"only a plain hold":  {[]string{firstRun, "release far/x a delay=2h"}, "knows no run"},
		"a success":          {[]string{firstRun, "release far/x a status=0 delay=2h"}, "has succeeded"},
		"an expiry":          {[]string{firstRun, "expire a"}, "may still be working"},
		"a forced release":   {[]string{firstRun, "force far/x"}, "may still be working"},
		"a live run":         {[]string{firstRun}, "running or paused"},
		"a pause":            {[]string{firstRun, failedAndOpen, pauseOfJob}, "running or paused"},
		"a pause, taken":     {[]string{firstRun, failedAndOpen, pauseOfJob, "force far/x"}, "another holder"},
		"a colleague's turn": {[]string{firstRun, failedRun, "acquire far/x b oneshot ns=far again"}, "running or paused"},
		"a reader's delay beside the failure": {
			[]string{
				"acquire far/x:shared r oneshot ns=far", "acquire far/x:shared a oneshot ns=far",
				"release far/x r delay=1h", failedRun,
			},
			"another holder",
		},
	} {
		for way, travel := range travels {
			t.Run(name+", "+way, func(t *testing.T) {
				s := newTwoGroups(t, Format)
				s.do(c.before...)
				travel(s)
				delays := len(s.lockDelays("far", "x"))
				got := s.result(repeatRun)
				s.do("snapshot")
				if c.obstacle == "" {
					if got.Code != leasepb.Code_OK || len(s.lockDelays("far", "x")) > 0 {
						t.Errorf("got %v, and the lock-delays %v", got, s.lockDelays("far", "x"))
					}
					return
				}
				isRefused := got.JobRefusal == leasepb.JobRefusal_JOB_REFUSAL_NOT_REPEATED
				if !isRefused || !strings.Contains(got.Detail, c.obstacle) || len(s.lockDelays("far", "x")) != delays {
					t.Errorf("got %v, want a refusal with %q that ends no lock-delay", got, c.obstacle)
				}
			})
		}
	}
}

func TestR50RepeatPassesNoWaiter(t *testing.T) {
	s := newTwoGroups(t, Format)
	s.do(firstRun, failedRun, "acquire far/x w oneshot ns=far wait=9s attempt=1/1")
	if got := s.result(repeatRun); !strings.Contains(got.Detail, "waiting") || len(s.lockDelays("far", "x")) != 1 {
		t.Errorf("got %v", got)
	}
}

func TestR50RepeatWaitsForAnIntent(t *testing.T) {
	s := formatScript{newScript(t), Format}
	s.do("own far", firstRun, "release far/x a status=3", "prepare 1 far/x m ns=jobs")
	if got := s.result(repeatRun); got.Code != leasepb.Code_RESERVED {
		t.Errorf("got %v", got)
	}
}

func TestR50RetryOfARepeatGetsItsGrant(t *testing.T) {
	s := newTwoGroups(t, Format)
	s.do(firstRun, failedRun)
	first, retry := s.result(repeatRun+" key=k"), s.result(repeatRun+" key=k")
	if retry.Code != leasepb.Code_OK || retry.Grants[0].Token != first.Grants[0].Token {
		t.Errorf("got %v, and then %v", first, retry)
	}
}

// The last run has failed, although an earlier one for the same time has succeeded.
func TestR50RepeatIgnoresItsDueTime(t *testing.T) {
	s := newTwoGroups(t, Format)
	s.do(runDue("a", "mon", "0")...)
	s.do(runDue("b", "noon", "1")...)
	if got := s.result(repeatRun + dueMeta + "mon"); got.Code != leasepb.Code_OK {
		t.Errorf("got %v", got)
	}
}

func TestMalformedRepeats(t *testing.T) {
	for _, line := range []string{
		repeatRun + " wait=9s attempt=1/1", repeatRun + " supersede", repeatRun + " any",
		"acquire far/x:shared r oneshot ns=far again", "acquire far/x,far/y r oneshot ns=far again", "acquire far/x l again",
	} {
		// A replica of the last release ignores the field.
		for format, want := range map[uint64]leasepb.Code{uint64(oldNoAgain): leasepb.Code_OK, Format: leasepb.Code_INVALID} {
			s := newTwoGroups(t, format)
			s.do("create l ns=far")
			if got := s.result(line).Code; got != want {
				t.Errorf("%s in format %d: %v, want %v", line, format, got, want)
			}
		}
	}
}
