package clocks

import (
	"math"
	"slices"
	"testing"
	"time"
)

func TestWrongClocks(t *testing.T) {
	const s, h = time.Second, time.Hour
	for name, test := range map[string]struct {
		readings    []time.Duration
		members     int
		hasMajority bool
		wrong       []int
	}{
		"alone":                  {[]time.Duration{0}, 1, true, nil},
		"just under a minute":    {[]time.Duration{0, 0, 59 * s}, 3, true, nil},
		"a minute ahead":         {[]time.Duration{0, 0, 60 * s}, 3, true, []int{2}},
		"the reference is wrong": {[]time.Duration{0, h, h + s}, 3, true, []int{0}},
		"two of five":            {[]time.Duration{-h, 0, s, 2 * s, h}, 5, true, []int{0, 4}},
		"the closest majority":   {[]time.Duration{0, 30 * s, 31 * s}, 3, true, nil},
		"two that differ":        {[]time.Duration{0, h}, 2, false, nil},
		"one does not report":    {[]time.Duration{0, h}, 3, false, nil},
		"all differ":             {[]time.Duration{0, 31 * s, 62 * s}, 3, false, nil},
		"half is no majority":    {[]time.Duration{0, h, h}, 4, false, nil},
		"centuries apart":        {[]time.Duration{math.MinInt64, 0, math.MaxInt64}, 3, false, nil},
	} {
		readings := make(map[uint64]time.Duration)
		for i, r := range test.readings {
			readings[uint64(i)] = r
		}
		offsets := FromMajority(readings, test.members)
		var wrong []int
		for i := range test.readings {
			if IsWrong(offsets[uint64(i)]) {
				wrong = append(wrong, i)
			}
		}
		if (offsets != nil) != test.hasMajority || !slices.Equal(wrong, test.wrong) {
			t.Errorf("%s: the offsets are %v", name, offsets)
		}
	}
}
