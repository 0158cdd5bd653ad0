package lease

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"lockd/lease/leasepb"
)

// stateWithOwners has leases of five hosts in two namespaces. Some hold or wait under the owner of another host.
func stateWithOwners(t *testing.T) *State {
	s := loaded(0, 0)
	for i := range 40 {
		home := []string{"jobs", "other"}[i%2]
		id := NewID(home, [12]byte{byte(i + 1)})
		create := &leasepb.CreateLease{
			Lease: id[:], Namespace: home, New: &leasepb.NewLease{TtlMs: 1000, Owner: fmt.Sprint("ci@host-", i%5)},
		}
		s.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: create}})
		if i%3 != 0 {
			continue
		}
		acquire := acquireCommand(id, fmt.Sprint("lock-", i%4), 1000)
		acquire.GetAcquire().Owner, acquire.GetAcquire().Attempt.Id = fmt.Sprint("job@host-", i%7), uint64(i+1)
		s.Apply(1, 1, acquire)
	}
	if s.Stats().Waiters == 0 {
		t.Fatal("nobody waits")
	}
	return s
}

func TestOwnerSearchAgreesWithAScan(t *testing.T) {
	s := stateWithOwners(t)
	for _, text := range []string{"host-3", "host-6", "job@", "host", "nobody"} {
		matches := func(v *leasepb.LeaseView) bool {
			hasOwner := func(g *leasepb.Grant) bool { return strings.Contains(g.Owner, text) }
			return strings.Contains(v.Owner, text) || slices.ContainsFunc(slices.Concat(v.Locks, v.Waiting), hasOwner)
		}
		matching := func(views []*leasepb.LeaseView) (ids []ID) {
			for _, v := range views {
				if matches(v) {
					ids = append(ids, IDFromBytes(v.Lease))
				}
			}
			return ids
		}
		for _, namespace := range []string{"", "jobs", "other"} {
			all, _ := s.Leases(namespace, ID{}, 1000)
			for _, budget := range []int{1, 2, 7, 1000} {
				var got []ID
				pages := 0
				for after, more := (ID{}), true; more; pages++ {
					var page []*leasepb.LeaseView
					page, more = s.searchOwners(containsText(text), namespace, after, 3, budget)
					if len(page)-len(matching(page)) > 1 {
						t.Fatalf("%q: a page has several leases that do not match: %v", text, page)
					}
					if got = append(got, matching(page)...); more {
						after = IDFromBytes(page[len(page)-1].Lease)
					}
				}
				if want := matching(all); !slices.Equal(got, want) {
					t.Errorf("%q in %q with budget %d: found %v, want %v", text, namespace, budget, got, want)
				}
				if pages*budget < len(all) {
					t.Errorf("%q: %d pages with budget %d have looked at %d leases", text, pages, budget, len(all))
				}
			}
		}
	}
}

func TestSearchesIgnoreCaseOnlyOnRequest(t *testing.T) {
	s := stateWithOwners(t)
	for _, text := range []string{"ci@host-3", "job@"} {
		want, _ := s.LeasesOfOwner(text, "", ID{}, 100)
		exact, _ := s.LeasesOfOwner(strings.ToUpper(text), "", ID{}, 100)
		folded, _ := s.LeasesOfOwnerInAnyCase(strings.ToUpper(text), "", ID{}, 100)
		if len(want) == 0 || len(exact) > 0 || len(folded) != len(want) {
			t.Errorf("%q: %d leases; in capitals %d, and in any case %d", text, len(want), len(exact), len(folded))
		}
	}
	s.Apply(1, 1, acquireCommand(createLeaseForDays(s, 101, 1), "Änderung", 0))
	for _, text := range []string{"äNDER", "OBS/änd"} {
		for ignoreCase, want := range map[bool]int{false: 0, true: 1} {
			locks, _, _ := s.Locks(LockListOptions{Namespace: "jobs", Contains: text, IgnoreCase: ignoreCase, Limit: 9})
			if len(locks) != want {
				t.Errorf("%q with IgnoreCase %t: found %v", text, ignoreCase, locks)
			}
		}
	}
}

func TestLeaseShowsSinceWhenItWaits(t *testing.T) {
	s := loaded(2, 1)
	acquire := acquireCommand(numberedLease(1), "lock-0000000", 1000)
	acquire.AtUnixMs += 5000
	s.Apply(1, 1, acquire)
	if v, _ := s.Lease(numberedLease(1)); len(v.Waiting) != 1 || v.Waiting[0].AtUnixMs != acquire.AtUnixMs {
		t.Errorf("the waits are %v", v.Waiting)
	}
}

func TestNameSearchEndsAtItsBound(t *testing.T) {
	s := loaded(5, maxSearchedRecords/4)
	name := func(i int) string { return fmt.Sprintf("lock-%07d", i) }
	options := LockListOptions{Namespace: "jobs", Contains: "2345", Limit: 100}
	for _, want := range [][]string{
		{name(2345), name(12345), name(maxSearchedRecords - 1)},
		{name(22345), name(23450), name(23451), name(23452), name(23453), name(23454), name(23455), name(23456),
			name(23457), name(23458), name(23459)},
	} {
		locks, next, _ := s.Locks(options)
		if got := convertAll(locks, (*leasepb.LockView).GetLock); !slices.Equal(got, want) {
			t.Fatalf("after %q: found %v, want %v", options.StartAfter, got, want)
		}
		options.StartAfter = next
	}
	if options.StartAfter != "" {
		t.Errorf("the search continues after %q", options.StartAfter)
	}
}

// BenchmarkOwnerSearch measures the longest page: one without a match.
func BenchmarkOwnerSearch(b *testing.B) {
	s := loaded(50_000, 1)
	for b.Loop() {
		s.LeasesOfOwner("nobody", "", ID{}, 1000)
	}
}
