package datagroup

import (
	"bytes"
	"encoding/hex"
	"math"
	"slices"
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// cacheOf returns the cache of a shard with this feed.
func cacheOf(t testing.TB, f *eventFeed, now time.Duration) []byte {
	s := newRig(t).s
	s.EventFeed = f
	return s.EncodeCache(now)
}

// loadedFeed returns the feed of a shard that has restored a snapshot at an index, and then tried to load a cache.
func loadedFeed(snapshotIndex uint64, cache []byte, now time.Duration) (*eventFeed, error) {
	s := &Shard{EventFeed: newEventFeed()}
	s.EventFeed.resetToIndex(snapshotIndex)
	return s.EventFeed, s.LoadCache(now, cache)
}

func recordRange(f *eventFeed, now time.Duration, first, last uint64) *eventFeed {
	for index := first; index <= last; index++ {
		f.recordEvent(now, event(index, "jobs", "l"))
	}
	return f
}

func wantRange(t *testing.T, s *Subscription, first, last uint64, wantsLost bool) {
	t.Helper()
	got, lost := drain(s)
	for i, index := range got {
		if index != first+uint64(i) {
			t.Fatalf("got event %d in place of %d", index, first+uint64(i))
		}
	}
	if uint64(len(got)) != last+1-first || lost != wantsLost {
		t.Fatalf("got %d events, want %d to %d; lost is %t", len(got), first, last, lost)
	}
}

// A large group takes no snapshot at the stop. Its replay then repeats events that the cache has.
func TestLoadedFeedHasEachEventOnce(t *testing.T) {
	const saved = 3000 // several blocks
	cache := cacheOf(t, recordRange(newEventFeed(), 0, 1, saved), 0)
	for _, snapshotIndex := range []uint64{1, 1700, saved} {
		f, err := loadedFeed(snapshotIndex, cache, 0)
		if err != nil {
			t.Fatal(err)
		}
		resumed, idle := f.Subscribe("jobs", 1000), f.Subscribe("jobs", saved)
		wantRange(t, idle, saved+1, saved, false)
		recordRange(f, 0, snapshotIndex+1, 2*saved)
		wantRange(t, f.Subscribe("jobs", 0), 1, 2*saved, false)
		wantRange(t, resumed, 1001, 2*saved, false)
		wantRange(t, idle, saved+1, 2*saved, false)
	}
}

func TestLoadedFeedKnowsItsGaps(t *testing.T) {
	f := newEventFeed()
	f.resetToIndex(10)
	recordRange(f, 0, 11, 20)
	hash := lease.HashNamespace("moved")
	f.noteMovedRanges([]*leasepb.HashRange{{First: hash, Last: hash}}, 20)
	f.recordEvent(0, event(21, "moved", "l"))
	f, err := loadedFeed(21, cacheOf(t, f, 0), 0)
	if err != nil {
		t.Fatal(err)
	}
	wantRange(t, f.Subscribe("jobs", 9), 11, 20, true)
	wantRange(t, f.Subscribe("jobs", 10), 11, 20, false)
	wantRange(t, f.Subscribe("moved", 19), 21, 21, true)
	wantRange(t, f.Subscribe("moved", 20), 21, 21, false)

	f.resetToIndex(30) // a snapshot from the leader
	wantRange(t, recordRange(f, 0, 31, 32).Subscribe("jobs", 20), 31, 32, true)
}

// A restart changes neither when events become too old, nor how much memory they may take.
func TestLoadedFeedDropsTheSameEvents(t *testing.T) {
	const saved, stoppedAt = 2 * feedKeepEvents, time.Hour
	for name, c := range map[string]struct {
		pause  time.Duration
		budget int64
		drops  bool
	}{
		"young": {59 * time.Second, math.MaxInt64, false},
		"old":   {time.Minute, math.MaxInt64, true},
		"large": {0, 2 * feedBlockBytes, true},
	} {
		running := newEventFeed()
		running.LimitBytes(c.budget)
		recordRange(running, stoppedAt-feedKeepTime+time.Minute, 1, saved)
		loaded, err := loadedFeed(saved, cacheOf(t, running, stoppedAt), 0)
		if err != nil {
			t.Fatal(err)
		}
		recordRange(running, stoppedAt+c.pause, saved+1, saved+2000)
		recordRange(loaded, c.pause, saved+1, saved+2000)
		if loaded.trimmedIndex != running.trimmedIndex || loaded.Bytes() != running.Bytes() {
			t.Errorf("%s: %d bytes after index %d, but %d after %d without a restart",
				name, loaded.Bytes(), loaded.trimmedIndex, running.Bytes(), running.trimmedIndex)
		}
		if drops := loaded.trimmedIndex > 0; drops != c.drops {
			t.Errorf("%s: the events up to %d are dropped", name, loaded.trimmedIndex)
		}
	}
}

func TestUnusableCacheLeavesAGap(t *testing.T) {
	sound := cacheOf(t, recordRange(newEventFeed(), 0, 1, 3), 0)
	foreign := newRig(t).s
	foreign.ClusterID, foreign.EventFeed = "other", recordRange(newEventFeed(), 0, 1, 3)
	caches := [][]byte{slices.Concat([]byte{eventCacheVersion + 1}, sound[1:]), foreign.EncodeCache(0)}
	for length := range sound {
		caches = append(caches, sound[:length])
	}
	for _, cache := range caches {
		f, err := loadedFeed(3, cache, 0)
		if err == nil {
			t.Fatalf("%x was loaded", cache)
		}
		wantRange(t, recordRange(f, 0, 4, 5).Subscribe("jobs", 1), 4, 5, true)
	}
}

func TestNoCacheBeforeItsFormat(t *testing.T) {
	for format, wantsCache := range map[uint64]bool{eventCacheFormat - 1: false, eventCacheFormat: true} {
		s := &Shard{State: lease.New(), EventFeed: newEventFeed()}
		op := &leasepb.Command_AgeRecords{AgeRecords: &leasepb.AgeRecords{}}
		s.State.Apply(2, 1, &leasepb.Command{Format: format, Op: op})
		if hasCache := s.EncodeCache(0) != nil; s.State.Format() != format || hasCache != wantsCache {
			t.Errorf("format %d: the group has format %d; it has a cache: %t", format, s.State.Format(), hasCache)
		}
	}
}

// The next release loads the caches of this one, and does not check the events in them.
func TestCacheChangesOnlyWithItsVersion(t *testing.T) {
	const recorded = "0100808080020007010501010207e807013e3a000000046a6f6273076e696768746c79" +
		"4a414f9837ce27b000000700000000000000000007056f776e657201000080d095ffbc31076265636175736504"
	f, e := newEventFeed(), event(7, "jobs", "nightly")
	e.HasExitStatus, e.ExitStatus = true, 3
	f.noteMovedRanges([]*leasepb.HashRange{{First: 1, Last: 2}}, 5)
	f.recordEvent(0, e)
	if got := hex.EncodeToString(cacheOf(t, f, time.Second)); got != recorded {
		t.Errorf("the encoding has changed: raise eventCacheVersion, and record %s", got)
	}
}

func FuzzLoadCache(f *testing.F) {
	small := recordRange(newEventFeed(), 0, 1, 2)
	small.noteMovedRanges([]*leasepb.HashRange{{First: 1, Last: 2}}, 2)
	f.Add(cacheOf(f, small, time.Second))
	small.eventBlocks[0].data = slices.Clip(small.eventBlocks[0].data) // full, so the next event compresses it
	f.Add(cacheOf(f, recordRange(small, 0, 3, 4), time.Second))
	f.Fuzz(func(t *testing.T, cache []byte) {
		feed, err := loadedFeed(9, cache, 0)
		if err != nil {
			wantRange(t, recordRange(feed, 0, 10, 10).Subscribe("jobs", 1), 10, 10, true)
			return
		}
		if feed.Bytes() > int64(len(cache)) {
			t.Fatalf("%d bytes of events from a cache of %d", feed.Bytes(), len(cache))
		}
		encoded := feed.appendTo(nil, 0)
		again, err := decodeFeed(&cacheReader{rest: encoded}, 0)
		if err != nil || !bytes.Equal(again.appendTo(nil, 0), encoded) {
			t.Fatalf("the feed does not survive a second restart: %v", err)
		}
		if feed.lastIndex < math.MaxUint64 {
			feed.recordEvent(feedKeepTime, event(feed.lastIndex+1, "jobs", "l"))
		}
		feed.LimitBytes(0)
	})
}
