package lease

import (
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

func TestLongLeaseDoesNotAgeItsLock(t *testing.T) {
	for days, want := range map[int64]bool{1: true, 14: false} {
		s := loaded(0, 0)
		s.Apply(5, 5, acquireCommand(createLeaseForDays(s, 1, days), "nightly", 0))
		if got := s.SummarizeLock("jobs", "nightly"); got.Holders != 1 || (got.FirstGrantedAtUnixMs != 0) != want {
			t.Errorf("a TTL of %d days: %+v, want one holder and an age: %t", days, got, want)
		}
	}
}
