package datagroup

import (
	"math"
	"testing"

	"lockd/lease/leasepb"
)

// A stream keeps what it has decoded until its client reads it.
func TestSubscriptionDecodesFewEventsAtATime(t *testing.T) {
	f := newEventFeed()
	for i := range uint64(3000) {
		f.recordEvent(0, event(i+1, "jobs", "l"))
	}
	s := f.Subscribe("jobs", 0)
	first, _ := s.NextEvents()
	if len(first) == 0 || len(first) > 100 || s.SeenIndex() != uint64(len(first)) {
		t.Errorf("read %d events, up to index %d", len(first), s.SeenIndex())
	}
	if rest, lost := drain(s); len(first)+len(rest) != 3000 || lost {
		t.Errorf("read %d and %d events; lost: %v", len(first), len(rest), lost)
	}
}

// The events that were dropped are all of other namespaces.
func TestIdleSubscriptionLosesNothingToABusyNamespace(t *testing.T) {
	const last = 5000
	allRanges := []*leasepb.HashRange{{Last: math.MaxUint64}}
	for name, tt := range map[string]struct {
		meanwhile func(*eventFeed)
		wantLost  bool
	}{
		"nothing else": {func(*eventFeed) {}, false},
		"a snapshot":   {func(f *eventFeed) { f.resetToIndex(last + 1) }, true},
		"a move":       {func(f *eventFeed) { f.noteMovedRanges(allRanges, last+1) }, true},
		"its event is dropped": {func(f *eventFeed) {
			for i := range uint64(last) {
				f.recordEvent(0, event(last+2+i, "busy", "l"))
			}
		}, true},
	} {
		f := newEventFeed()
		f.LimitBytes(0)
		s := f.Subscribe("quiet", 0)
		drain(s)
		for i := range uint64(last) {
			f.recordEvent(0, event(i+1, "busy", "l"))
		}
		f.recordEvent(0, event(last+1, "quiet", "l"))
		tt.meanwhile(f)
		if got, lost := drain(s); lost != tt.wantLost || !lost && len(got) != 1 {
			t.Errorf("%s: lost %v, read %v", name, lost, got)
		}
	}
}
