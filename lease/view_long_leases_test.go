package lease

import (
	"slices"
	"testing"

	"lockd/lease/leasepb"
)

func createLeaseForDays(s *State, number byte, days int64) ID {
	id := NewID("jobs", [12]byte{number})
	create := &leasepb.CreateLease{Lease: id[:], Namespace: "jobs", New: &leasepb.NewLease{TtlMs: days * 86_400_000}}
	s.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: create}})
	return id
}

func TestLongLeasePageSkipsOtherLeases(t *testing.T) {
	s := stateWithOwners(t)
	first, _, last := createLeaseForDays(s, 101, 14), createLeaseForDays(s, 102, 1), createLeaseForDays(s, 103, 2)
	wantPage := func(s *State, after, want ID, wantMore bool) {
		t.Helper()
		page, more := s.LongLeasePage("", after, 1)
		if len(page) != 1 || IDFromBytes(page[0].Lease) != want || more != wantMore {
			t.Errorf("after %v: got %v and %t, want %v and %t", after, page, more, want, wantMore)
		}
	}
	before := s.CopyForScan()
	s.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: first[:]}}})
	wantPage(before, ID{}, first, true)
	wantPage(before, first, last, false)
	wantPage(s, ID{}, last, false)
	if page, _ := s.LongLeasePage("other", ID{}, 1); len(page) > 0 {
		t.Errorf("another namespace has %v", page)
	}
}

func TestDayLeasePageFollowsTheTTL(t *testing.T) {
	s := stateWithOwners(t)
	first, _, last := createLeaseForDays(s, 101, 1), createLeaseForDays(s, 102, 2), createLeaseForDays(s, 103, 1)
	want := func(s *State, ids ...ID) {
		t.Helper()
		page, more := s.DayLeasePage("", ID{}, 10)
		got := convertAll(page, func(v *leasepb.LeaseView) ID { return IDFromBytes(v.Lease) })
		if more || !slices.Equal(got, ids) {
			t.Errorf("got %v and %t, want %v", got, more, ids)
		}
	}
	changeTTL := func(id ID, millis int64) {
		change := &leasepb.ChangeLease{Lease: id[:], TtlMs: millis}
		s.Apply(1, 1, &leasepb.Command{Term: 1, Op: &leasepb.Command_ChangeLease{ChangeLease: change}})
	}
	before := s.CopyForScan()
	changeTTL(first, maxOrdinaryTTLMillis-1)
	want(s, last)
	changeTTL(first, maxOrdinaryTTLMillis)
	want(s, first, last)
	s.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: last[:]}}})
	want(s, first)
	want(before, first, last)
	if err := s.checkDerivedState(); err != nil {
		t.Error(err)
	}
}

func TestLongLeaseDoesNotAgeItsLock(t *testing.T) {
	for days, want := range map[int64]bool{1: true, 14: false} {
		s := loaded(0, 0)
		s.Apply(5, 5, acquireCommand(createLeaseForDays(s, 1, days), "nightly", 0))
		if got := s.SummarizeLock("jobs", "nightly"); got.Holders != 1 || (got.FirstGrantedAtUnixMs != 0) != want {
			t.Errorf("a TTL of %d days: %+v, want one holder and an age: %t", days, got, want)
		}
	}
}

func TestSummaryHasTheTimeOfTheOldestGrant(t *testing.T) {
	s := loaded(2, 0)
	for i, grantedAt := range []int64{1000, 2000} {
		cmd := acquireCommand(numberedLease(i), "x", 0)
		cmd.AtUnixMs, cmd.GetAcquire().Locks[0].Mode = grantedAt, leasepb.Mode_MODE_SHARED
		s.Apply(1, 1, cmd)
	}
	if got := s.SummarizeLock("jobs", "x"); got.Holders != 2 || got.FirstGrantedAtUnixMs != 1000 {
		t.Errorf("got %+v, want two holders, the first since 1000", got)
	}
}
