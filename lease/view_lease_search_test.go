package lease

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"lockd/lease/leasepb"
)

// searchAll returns the ids of all pages of a search, and the records that it has visited.
func searchAll(s *State, budget int, patterns []LockPattern, namespace string, limit int) (ids []ID, steps int) {
	var after ID
	for more := true; more; {
		var page []*leasepb.LeaseView
		search := leaseSearch{state: s, budget: budget}
		page, more = search.page(patterns, namespace, after, limit)
		steps += search.steps + len(page)
		for _, v := range page {
			after = IDFromBytes(v.Lease)
			ids = append(ids, after)
		}
	}
	return ids, steps
}

// isVisibleNaively reports whether a reader may see a lease, or must query another group to find out.
func isVisibleNaively(v *leasepb.LeaseView, p LockPattern) bool {
	matches := func(pattern, name string) bool {
		start, isPrefix := strings.CutSuffix(pattern, "*")
		return pattern == "" || pattern == name || isPrefix && strings.HasPrefix(name, start)
	}
	matchesGrant := func(g *leasepb.Grant) bool { return matches(p.Namespace, g.Namespace) && matches(p.Lock, g.Lock) }
	return matchesGrant(&leasepb.Grant{Namespace: v.Namespace}) ||
		slices.ContainsFunc(slices.Concat(v.Locks, v.Waiting), matchesGrant) ||
		slices.ContainsFunc(v.RemoteNamespaces, func(name string) bool { return matches(p.Namespace, name) })
}

// viewOfTransactions lists all locks that the pending transactions of a lease name. The search goes by these, although
// the lease's own view omits a lock that it held when the transaction began and has released since.
func viewOfTransactions(s *State, v *leasepb.LeaseView) *leasepb.LeaseView {
	view := &leasepb.LeaseView{Namespace: v.Namespace}
	for t := range s.pendingTransactionsOf(s.leaseRecord(IDFromBytes(v.Lease))) {
		for _, w := range t.requestedLocks {
			view.Waiting = append(view.Waiting, &leasepb.Grant{Namespace: w.lock.namespace, Lock: w.lock.lock})
		}
	}
	return view
}

// checkLeaseSearch compares searches for the names in a state with a scan. The tests of scripts and transactions call
// it after every step.
func checkLeaseSearch(s *State) error {
	all, _ := s.Leases("", ID{}, 1<<20)
	if len(all) == 0 || len(all) > 20 {
		return nil
	}
	v := all[s.counter%uint64(len(all))]
	patterns := []LockPattern{{Namespace: v.Namespace}}
	for _, name := range v.RemoteNamespaces[:min(2, len(v.RemoteNamespaces))] {
		patterns = append(patterns, LockPattern{Namespace: name[:1] + "*"})
	}
	for _, g := range slices.Concat(v.Waiting[:min(2, len(v.Waiting))], v.Locks[:min(2, len(v.Locks))]) {
		patterns = append(patterns, LockPattern{Namespace: g.Namespace}, LockPattern{Namespace: "*", Lock: g.Lock})
	}
	for _, p := range patterns {
		var want []ID
		for _, v := range all {
			if isVisibleNaively(v, p) || isVisibleNaively(viewOfTransactions(s, v), p) {
				want = append(want, IDFromBytes(v.Lease))
			}
		}
		if got, _ := searchAll(s, leaseSearchBudget, []LockPattern{p}, "", 2); !slices.Equal(got, want) {
			return fmt.Errorf("the search for %+v finds the leases %v, not %v", p, got, want)
		}
	}
	return nil
}

// stateWithTeams has 12 leases of a team, and four times as many of others as requested.
func stateWithTeams(t *testing.T, others int) *State {
	s, number := loaded(0, 0), 0
	add := func(home, namespace, lock string) {
		number++
		id := NewID(home, [12]byte{byte(number), byte(number >> 8)})
		create := &leasepb.CreateLease{Lease: id[:], Namespace: home, New: &leasepb.NewLease{TtlMs: 1000}}
		s.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: create}})
		acquire := acquireCommand(id, fmt.Sprint(lock, number), 0)
		acquire.GetAcquire().Locks[0].Namespace = namespace
		if r := s.Apply(1, 1, acquire).Result; r.Code != leasepb.Code_OK {
			t.Fatal(r)
		}
	}
	for range 3 {
		add("team-a", "team-a", "x")
		add("team-b", "other", "x")
		add("default", "team-a", "x")
		add("default", "common", "team-")
	}
	for i := range others {
		add("other", "other", "x")
		add("default", "other", "x")
		add("common", "common", "x")
		add(fmt.Sprint("other", i), "common", "x")
	}
	if err := s.Check(); err != nil {
		t.Fatal(err)
	}
	return s
}

var teamPatterns = []LockPattern{{Namespace: "team-*"}, {Namespace: "team-a"}, {Namespace: "common", Lock: "team-*"}}

func TestListingATeamDoesNotVisitOthers(t *testing.T) {
	alone, crowded := stateWithTeams(t, 0), stateWithTeams(t, 500)
	for namespace, count := range map[string]int{"": 12, "default": 6, "other": 0} {
		want, wantSteps := searchAll(alone, leaseSearchBudget, teamPatterns, namespace, 5)
		got, steps := searchAll(crowded, leaseSearchBudget, teamPatterns, namespace, 5)
		if len(want) != count || !slices.Equal(got, want) || steps != wantSteps {
			t.Errorf("home %q: %d leases in %d steps among others, and %d in %d alone; want %d leases",
				namespace, len(got), steps, len(want), wantSteps, count)
		}
	}
}

func TestSearchBeyondItsBudgetMissesNothing(t *testing.T) {
	s := stateWithTeams(t, 3)
	want, _ := searchAll(s, leaseSearchBudget, teamPatterns, "", 100)
	for budget := range 20 {
		got, _ := searchAll(s, budget, teamPatterns, "", 2)
		got = slices.DeleteFunc(got, func(id ID) bool { return !slices.Contains(want, id) })
		if !slices.Equal(got, want) {
			t.Errorf("with a budget of %d: %v, want %v", budget, got, want)
		}
	}
}

func TestSourceHeadsHaveAStrictOrder(t *testing.T) {
	ascending := []sourceHead{{ID{1}, 0}, {ID{1}, 1}, {ID{2}, 0}, {ID{2}, 1}}
	for i, a := range ascending {
		for j, b := range ascending {
			if got := lessSourceHead(a, b); got != (i < j) {
				t.Errorf("head %d is less than head %d: %t", i, j, got)
			}
		}
	}
}
