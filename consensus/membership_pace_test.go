package consensus

import (
	"slices"
	"testing"
	"time"
)

// Each case runs for 300 ticks of 100 ms, with an election timeout of 5 ticks.
func TestPace(t *testing.T) {
	type change struct {
		tick int
		pace Pace
	}
	// lagging is a member that has what the leader had some ticks ago, while the log grows by 10,000 entries a tick.
	lagging := func(ticks int) PeerProgress {
		return PeerProgress{RecentlyActive: true, EntriesBehind: uint64(ticks) * 10000}
	}
	for name, test := range map[string]struct {
		member func(tick int) PeerProgress
		want   []change
	}{
		"no lag":     {func(int) PeerProgress { return lagging(0) }, []change{{1, PaceKeepsUp}}},
		"heavy load": {func(int) PeerProgress { return lagging(3) }, []change{{4, PaceKeepsUp}}},
		"pauses of 4 s": {
			func(tick int) PeerProgress { return lagging((tick - 1) % 40) }, []change{{1, PaceKeepsUp}},
		},
		"always 6 s late": {func(int) PeerProgress { return lagging(60) }, []change{{6, PaceBehind}}},
		"stuck for 10 s": {func(tick int) PeerProgress {
			if tick >= 100 && tick < 200 {
				return lagging(tick - 99)
			}
			return lagging(0)
		}, []change{{1, PaceKeepsUp}, {151, PaceBehind}, {201, PaceKeepsUp}}},
		"silent with the whole log": {
			func(tick int) PeerProgress { return PeerProgress{RecentlyActive: tick < 100} },
			[]change{{1, PaceKeepsUp}, {150, PaceBehind}},
		},
	} {
		tracker, last := newPaceTracker(100*time.Millisecond, 500*time.Millisecond), PaceUnknown
		var got []change
		for tick := 1; tick <= 300; tick++ {
			progress := []PeerProgress{test.member(tick)}
			progress[0].MatchIndex = uint64(1000+tick)*10000 - progress[0].EntriesBehind
			tracker.tick(1, progress)
			if progress[0].Pace != last {
				last = progress[0].Pace
				got = append(got, change{tick, last})
			}
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

func TestPaceIsNotInheritedFromAnEarlierTerm(t *testing.T) {
	tracker := newPaceTracker(100*time.Millisecond, 500*time.Millisecond)
	tracker.tick(1, []PeerProgress{{RecentlyActive: true, MatchIndex: 7}})
	progress := []PeerProgress{{RecentlyActive: true, EntriesBehind: 8}}
	if tracker.tick(3, progress); progress[0].Pace != PaceUnknown {
		t.Errorf("got the pace %d", progress[0].Pace)
	}
}
