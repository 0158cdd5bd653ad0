package datagroup

import "testing"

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
