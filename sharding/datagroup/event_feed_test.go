package datagroup

import (
	"fmt"
	"math"
	"sync"
	"testing"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

func event(index uint64, namespace, lock string) *lease.Event {
	return &lease.Event{
		Index: index, Type: leasepb.EventType_EVENT_ACQUIRED, Namespace: namespace, Lock: lock, Lease: leaseID(int(index)),
		Owner: "owner", Mode: leasepb.Mode_MODE_SHARED, Token: index, Reason: "because", AtUnixMs: 1_700_000_000_000,
	}
}

// drain reads all events that a subscription has.
func drain(s *Subscription) (indexes []uint64, lost bool) {
	for {
		events, gone := s.NextEvents()
		lost = lost || gone
		if events == nil && !gone {
			return indexes, lost
		}
		for _, e := range events {
			indexes = append(indexes, e.Index)
		}
	}
}

func TestFeedKeepsEventsUnchanged(t *testing.T) {
	f := newEventFeed()
	f.recordEvent(0, event(7, "jobs", "nightly"))
	got, _ := f.Subscribe("jobs", 0).NextEvents()
	if len(got) != 1 || got[0].String() != event(7, "jobs", "nightly").Message().String() {
		t.Fatalf("read %v", got)
	}
}

func TestSubscriptionSeesItsNamespaceOnceAndInOrder(t *testing.T) {
	f := newEventFeed()
	late := f.Subscribe("jobs", api.LastIndex)
	for i := uint64(1); i <= 20_000; i++ { // several blocks
		f.recordEvent(0, event(i, []string{"jobs", "other"}[i%2], "l"))
		if i == 9_000 {
			if got, _ := drain(late); len(got) != 4_500 {
				t.Fatalf("%d events by then", len(got))
			}
		}
	}
	for name, s := range map[string]*Subscription{"from the start": f.Subscribe("jobs", 0), "from 9,000": late, "resumed": f.Subscribe("jobs", 9_000)} {
		got, lost := drain(s)
		want := uint64(9_002)
		if name == "from the start" {
			want = 2
		}
		if lost {
			t.Errorf("%s: lost", name)
		}
		for _, index := range got {
			if index != want {
				t.Fatalf("%s: event %d, want %d", name, index, want)
			}
			want += 2
		}
		if want != 20_002 {
			t.Errorf("%s: ended before %d", name, want)
		}
	}
}

func TestSubscriptionWakesForItsNamespaceOnly(t *testing.T) {
	f := newEventFeed()
	s := f.Subscribe("jobs", api.LastIndex)
	drain(s)
	f.recordEvent(0, event(1, "other", "l"))
	select {
	case <-s.EventsReady:
		t.Fatal("woken by another namespace")
	default:
	}
	f.recordEvent(0, event(2, "jobs", "l"))
	select {
	case <-s.EventsReady:
	default:
		t.Fatal("not woken")
	}
	if got, _ := drain(s); len(got) != 1 || got[0] != 2 {
		t.Fatalf("read %v", got)
	}
	s.Close()
	f.recordEvent(0, event(3, "jobs", "l"))
	if len(f.subscriptions) != 0 {
		t.Fatal("a closed subscription is still registered")
	}
}

func TestFeedKeepsTenMinutesAndTenThousand(t *testing.T) {
	f := newEventFeed()
	for i := uint64(1); i <= 15_000; i++ {
		f.recordEvent(0, event(i, "jobs", "l"))
	}
	for i := uint64(15_001); i <= 30_000; i++ {
		f.recordEvent(feedKeepTime+time.Second, event(i, "jobs", "l"))
	}
	if f.trimmedIndex == 0 {
		t.Fatal("nothing was dropped after ten minutes")
	}
	if f.trimmedIndex > 20_000 {
		t.Fatalf("only the events after %d of 30,000 are left", f.trimmedIndex)
	}
	old := f.Subscribe("jobs", 0)
	got, lost := drain(old)
	if !lost || got[0] != f.trimmedIndex+1 {
		t.Fatalf("an older resume point: lost %v, first %d", lost, got[0])
	}
	if _, lost := drain(f.Subscribe("jobs", f.trimmedIndex)); lost {
		t.Fatal("lost, though all after the resume point is there")
	}
}

func TestFeedIsBoundedInBytes(t *testing.T) {
	f := newEventFeed()
	for i := uint64(1); i <= 1_000_000; i++ {
		f.recordEvent(0, event(i, "jobs", "l"))
	}
	if f.totalBytes > feedInitialLimit+feedBlockBytes {
		t.Fatalf("%d bytes", f.totalBytes)
	}
}

func TestFeedFollowsTheNodeBudget(t *testing.T) {
	const limit = 3 * feedBlockBytes
	f := newEventFeed()
	late := f.Subscribe("jobs", 0)
	for i := uint64(1); i <= 30_000; i++ {
		f.recordEvent(0, event(i, "jobs", "l"))
	}
	f.LimitBytes(limit)
	if f.Bytes() > limit {
		t.Fatalf("%d bytes", f.Bytes())
	}
	if _, lost := drain(late); !lost {
		t.Error("a subscriber is not notified of the dropped events")
	}
	for i := uint64(30_001); i <= 60_000; i++ {
		f.recordEvent(0, event(i, "jobs", "l"))
		if got, lost := drain(late); lost || len(got) != 1 || f.Bytes() > limit+feedBlockBytes {
			t.Fatalf("event %d: got %v, lost %v, %d bytes", i, got, lost, f.Bytes())
		}
	}
}

func TestSnapshotInTheMiddleIsALoss(t *testing.T) {
	f := newEventFeed()
	s := f.Subscribe("jobs", 0)
	f.recordEvent(0, event(1, "jobs", "l"))
	drain(s)
	f.resetToIndex(50)
	f.recordEvent(0, event(51, "jobs", "l"))
	got, lost := drain(s)
	if !lost || len(got) != 1 || got[0] != 51 {
		t.Fatalf("lost %v, read %v", lost, got)
	}
}

func TestSubscriptionSeesEventsBeforeItsFirstRead(t *testing.T) {
	f := newEventFeed()
	f.recordEvent(0, event(1, "jobs", "l"))
	now, resumed := f.Subscribe("jobs", api.LastIndex), f.Subscribe("jobs", 1)
	f.recordEvent(0, event(2, "jobs", "l"))
	for _, s := range []*Subscription{now, resumed} {
		if got, lost := drain(s); lost || len(got) != 1 || got[0] != 2 {
			t.Errorf("lost %v, read %v", lost, got)
		}
	}
}

// A client that begins with the next event has lost nothing, also if the namespace has
// come from another group since the last event of this one.
func TestSubscriptionToNewEventsLosesNothing(t *testing.T) {
	f := newEventFeed()
	f.recordEvent(0, event(1, "other", "l"))
	f.noteMovedRanges([]*leasepb.HashRange{{First: 0, Last: math.MaxUint64}}, 50)
	s := f.Subscribe("jobs", api.LastIndex)
	f.recordEvent(0, event(51, "jobs", "l"))
	if got, lost := drain(s); lost || len(got) != 1 || got[0] != 51 {
		t.Errorf("a new subscription: lost %v, read %v", lost, got)
	}
	if _, lost := drain(f.Subscribe("jobs", 1)); !lost {
		t.Error("a subscription from before the move: the missing events are not noticed")
	}
}

func TestFeedIsReadWhileItGrows(t *testing.T) {
	const events = 30_000
	f := newEventFeed()
	var readers sync.WaitGroup
	for i := range 4 {
		s := f.Subscribe(fmt.Sprint("ns-", i%2), 0)
		readers.Go(func() {
			defer s.Close()
			seen := uint64(0)
			for seen < events-uint64(i%2) {
				got, _ := s.NextEvents()
				for _, e := range got {
					if e.Index <= seen || e.Index%2 != uint64(i%2) {
						t.Errorf("event %d after %d", e.Index, seen)
						return
					}
					seen = e.Index
				}
				if got == nil {
					<-s.EventsReady
				}
			}
		})
	}
	for i := uint64(1); i <= events; i++ {
		f.recordEvent(0, event(i, fmt.Sprint("ns-", i%2), "l"))
	}
	readers.Wait()
}

func BenchmarkFeedAppend(b *testing.B) {
	f, e := newEventFeed(), event(1, "jobs", "nightly")
	b.ReportAllocs()
	for b.Loop() {
		e.Index++
		f.recordEvent(0, e)
	}
}
