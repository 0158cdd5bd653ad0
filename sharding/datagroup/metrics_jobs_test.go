package datagroup

import (
	"math"
	"slices"
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

func TestLeaderReportsJobsWithItsPartOfTheRing(t *testing.T) {
	r := newRig(t)
	require := func(jobs int, isWholeRing bool) {
		t.Helper()
		if s := r.s.JobsSample(); s.Jobs.Len() != jobs || (s.RingRatio == 1) != isWholeRing {
			t.Fatalf("%d jobs in %v of the ring", s.Jobs.Len(), s.RingRatio)
		}
	}
	require(0, true)
	before := r.s.JobsSample()
	r.grant(9, "other", time.Minute)
	r.release(9, "other")
	if r.s.JobsSample() != before {
		t.Error("a lock that is not monitored has cost a new sample")
	}
	r.do(r.acquireAgo(1, 0, &leasepb.MetadataPair{Key: "overdue_after", Value: "1h"}))
	if runs := slices.Collect(r.s.JobsSample().FirstRuns.All); len(runs) != 1 || runs[0].Lock != "a" {
		t.Errorf("the first runs are %v", runs)
	}
	r.release(1, "a")
	if runs := slices.Collect(r.s.JobsSample().FirstRuns.All); len(runs) > 0 {
		t.Errorf("after the release, the first runs are %v", runs)
	}
	require(1, true)

	r.depose()
	if r.s.JobsSample() != nil {
		t.Error("a follower reports jobs")
	}
	r.elect()
	require(1, true)

	hash := lease.HashNamespace("jobs")
	move := &leasepb.Move{Number: 7, Ranges: []*leasepb.HashRange{{First: hash, Last: hash}}}
	r.do(&leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: move}}})
	require(0, false)
	r.do(&leasepb.Command{Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: move}}})
	require(1, true)
}

func TestRingRatiosAddUpToOneOnlyForTheWholeRing(t *testing.T) {
	for _, hash := range []uint64{1, 4095, 4096, math.MaxUint64 / 3, 1 << 63, math.MaxUint64 - 1} {
		below := ringRatio([]lease.HashRange{{First: 0, Last: hash - 1}})
		single := ringRatio([]lease.HashRange{{First: hash, Last: hash}})
		above := ringRatio([]lease.HashRange{{First: hash + 1, Last: math.MaxUint64}})
		if below+above == 1 || below+above+single != 1 || math.Abs(below-float64(hash)/(1<<64)) > 1e-11 {
			t.Errorf("around %d, the ratios are %v, %v and %v", hash, below, single, above)
		}
	}
}
