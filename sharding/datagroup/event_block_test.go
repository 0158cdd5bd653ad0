package datagroup

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// busyEvents returns the events of clients that acquire and release locks in batches, each with a new lease.
func busyEvents(count int) (events []lease.Event) {
	const batch = 32
	random := rand.NewChaCha8([32]byte{})
	for len(events) < count {
		now := 1_700_000_000_000 + int64(len(events)/batch)
		for range batch {
			var id [12]byte
			_, _ = random.Read(id[:]) // never fails
			namespace, index := fmt.Sprint("team-", random.Uint64()%16), uint64(len(events)+1)
			events = append(events, lease.Event{
				Index: index, Type: leasepb.EventType_EVENT_ACQUIRED, Token: index, AtUnixMs: now,
				Namespace: namespace, Lock: fmt.Sprint("order-", random.Uint64()%10_000),
				Lease: lease.NewID(namespace, id), Owner: "worker@host-0001", Mode: leasepb.Mode_MODE_EXCLUSIVE,
			})
		}
		for _, e := range events[len(events)-batch:] {
			e.Index, e.Type, e.AtUnixMs = uint64(len(events)+1), leasepb.EventType_EVENT_RELEASED, now+1
			events = append(events, e)
		}
	}
	return events
}

func feedOf(events []lease.Event) *eventFeed {
	f := newEventFeed()
	f.LimitBytes(math.MaxInt64)
	for i := range events {
		f.recordEvent(0, &events[i])
	}
	return f
}

func TestCompressedEventsAreUnchanged(t *testing.T) {
	events := busyEvents(5000)
	events[10].Token = 0 // as in a queue
	events[11].Token = math.MaxUint64
	events[12].Reason = strings.Repeat("larger than a block ", feedBlockBytes/10)
	for i := range events {
		events[i].Namespace = "jobs"
	}
	s := feedOf(events).Subscribe("jobs", 0)
	for len(events) > 0 {
		got, lost := s.NextEvents()
		if lost || len(got) == 0 {
			t.Fatalf("%d events are missing; lost: %v", len(events), lost)
		}
		for i, e := range got {
			if want := events[i].Message(); !proto.Equal(e, want) {
				t.Fatalf("read %v, want %v", e, want)
			}
		}
		events = events[len(got):]
	}
}

func TestFeedCountsCompressedBytes(t *testing.T) {
	events := busyEvents(100_000)
	f := feedOf(events)
	var stored int64
	for _, b := range f.eventBlocks {
		stored += int64(len(b.data))
	}
	if f.Bytes() != stored || stored > 24*int64(len(events)) {
		t.Errorf("%d events take %d bytes, and count as %d", len(events), stored, f.Bytes())
	}
}

// A subscription is in the middle of a block when that is compressed, and again when it is dropped.
func TestSubscriptionInTheMiddleOfABlock(t *testing.T) {
	f := newEventFeed()
	s := f.Subscribe("jobs", 0)
	var recorded, read uint64
	for _, count := range []int{300, 10_000} {
		for range count {
			recorded++
			f.recordEvent(0, event(recorded, "jobs", "l"))
		}
		got, lost := s.NextEvents()
		if lost || len(got) == 0 || got[0].Index != read+1 {
			t.Fatalf("after event %d: lost %v, read %v", read, lost, got)
		}
		read += uint64(len(got))
	}
	f.LimitBytes(0)
	got, lost := drain(s)
	if !lost || got[0] != f.trimmedIndex+1 || uint64(len(got)) != recorded-f.trimmedIndex {
		t.Errorf("lost %v, read %d events from %d on; dropped up to %d", lost, len(got), got[0], f.trimmedIndex)
	}
}

func BenchmarkFeedOfBusyGroup(b *testing.B) {
	events := busyEvents(200_000)
	f := feedOf(events)
	b.Run("record", func(b *testing.B) {
		for b.Loop() {
			feedOf(events)
		}
		b.ReportMetric(float64(b.Elapsed())/float64(b.N*len(events)), "ns/event")
		b.ReportMetric(float64(f.Bytes())/float64(len(events)), "B/event")
	})
	b.Run("skip", func(b *testing.B) {
		for b.Loop() {
			s := f.Subscribe("quiet", 0)
			drain(s)
			s.Close()
		}
		b.ReportMetric(float64(b.Elapsed())/float64(b.N*len(events)), "ns/event")
	})
}
