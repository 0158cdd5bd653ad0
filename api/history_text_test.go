package api

import (
	"testing"
	"time"
)

func TestDescribeEnd(t *testing.T) {
	for want, h := range map[string]Hold{
		"released":                      {End: HoldReleased},
		"released: nothing to do":       {End: HoldReleased, Reason: "nothing to do"},
		"succeeded":                     {End: HoldReleased, ExitStatus: new(0)},
		"succeeded: 12 rows":            {End: HoldReleased, ExitStatus: new(0), Reason: "12 rows"},
		"failed with status 1":          {End: HoldReleased, ExitStatus: new(1)},
		"failed with status 3: no disk": {End: HoldReleased, ExitStatus: new(3), Reason: "no disk"},
		"expired":                       {End: HoldExpired},
		"taken away: it hangs":          {End: HoldForced, Reason: "it hangs"},
		"taken away by ops: it hangs":   {End: HoldForced, Reason: "it hangs", ForcedBy: "ops"},
		"of-a-later-release":            {End: "of-a-later-release"},
	} {
		if got := h.DescribeEnd(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestHoldDurationIsNeverNegative(t *testing.T) {
	for ended, want := range map[int64]time.Duration{160: time.Minute, 100: 0, 97: 0} {
		h := Hold{AcquiredAt: Time{Time: time.Unix(100, 0)}, EndedAt: Time{Time: time.Unix(ended, 0)}}
		if got := h.Duration(); got != want {
			t.Errorf("from 100 to %d: %v, want %v", ended, got, want)
		}
	}
}
