package httpapi

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// searchedService has more leases than one request looks at. Every second one is wholly in another team's namespace.
// The others hold a lock of each team, and only the lock in jobs has an owner that readers of jobs may see.
type searchedService struct {
	*fakeService
	hiddenOwner string
	texts       []string // that the groups were asked for
}

const searchedLeases = 2*api.MaxPageItems + 100

func searchedID(i int) lease.ID { return lease.NewID("other", [12]byte{byte(i >> 8), byte(i)}) }

func (s *searchedService) ListLeases(
	_ context.Context, o lease.ListOptions,
) (views []*leasepb.LeaseView, next string, err error) {
	switch {
	case o.DayOnly:
		return s.dayLeases(), "", nil
	case o.Owner != "" && o.IgnoreCase:
		s.texts = append(s.texts, "any case:"+o.Owner)
	case o.Owner != "":
		s.texts = append(s.texts, o.Owner)
	}
	for i := range searchedLeases {
		id := searchedID(i)
		if id.String() <= o.After {
			continue
		}
		if len(views) == o.Limit {
			return views, searchedID(i - 1).String(), nil
		}
		v := &leasepb.LeaseView{Lease: id[:], Namespace: "other", Owner: s.hiddenOwner}
		v.Locks = []*leasepb.Grant{{Namespace: "other", Lock: "a", Owner: s.hiddenOwner, Token: 1}}
		v.Waiting = []*leasepb.Grant{{Namespace: "other", Lock: "b", Owner: s.hiddenOwner}}
		if i%2 == 0 {
			v.Locks = append(v.Locks, &leasepb.Grant{Namespace: "jobs", Lock: "a", Owner: fmt.Sprint("job-", i, "."), Token: 1})
		}
		views = append(views, v)
	}
	return views, "", nil
}

// dayLeases returns a long lease too, which the interface allows.
func (s *searchedService) dayLeases() (views []*leasepb.LeaseView) {
	for i, l := range []struct {
		namespace, owner string
		days             int64
	}{{"jobs", "for-a-day", 1}, {"jobs", "for-two-days", 2}, {"other", s.hiddenOwner, 1}} {
		id := searchedID(i)
		views = append(views, &leasepb.LeaseView{
			Lease: id[:], Namespace: l.namespace, Owner: l.owner, TtlMs: l.days * api.MaxOrdinaryTTL.Milliseconds(),
			Locks: []*leasepb.Grant{{Namespace: l.namespace, Lock: "a", Owner: l.owner, Token: 1}},
		})
	}
	return views
}

func (s *searchedService) ListLocks(_ context.Context, page api.LocksPage) ([]*leasepb.LockView, string, error) {
	s.texts = append(s.texts, page.Contains)
	free := &leasepb.LockView{Namespace: "jobs", Lock: "a-night-off"}
	return []*leasepb.LockView{fakeLock("jobs", "a-day"), fakeLock("jobs", "a-night"), free, fakeLock("jobs", "night")}, "", nil
}

// startSearched returns a function that reads a path as a caller with one rule.
func startSearched(t *testing.T, rule, hiddenOwner string) (*searchedService, func(path string) string) {
	secret, token := tokenFor(1, "ci", rule)
	s := &searchedService{fakeService: &fakeService{policy: policyOf(token)}, hiddenOwner: hiddenOwner}
	n := prepare(t, s)
	return s, func(path string) string { return n.call("GET", path, "", bearer(secret)...).wantStatus(http.StatusOK) }
}

// searchOwner returns the leases that a search finds, and the text of all its pages.
func searchOwner(t *testing.T, get func(string) string, query string) (ids []string, pages string) {
	for after := ""; ; {
		text := get("/v1/leases?" + query + "&after=" + after)
		var page api.LeasePage
		if err := json.Unmarshal([]byte(text), &page); err != nil {
			t.Fatal(err)
		}
		for _, l := range page.Leases {
			ids = append(ids, l.LeaseID)
		}
		if pages, after = pages+text, page.Next; after == "" {
			return ids, pages
		}
	}
}

func TestLeasesByOwner(t *testing.T) {
	var want []string
	for _, i := range []int{208, 2080, 2082, 2084, 2086, 2088} {
		want = append(want, searchedID(i).String())
	}
	for _, rule := range []string{"read", "read:jobs"} {
		s, get := startSearched(t, rule, "host-3")
		if got, _ := searchOwner(t, get, "owner=job-208&limit=4"); !slices.Equal(got, want) {
			t.Errorf("%s: found %v, want %v", rule, got, want)
		}
		if asksGroups := len(s.texts) > 0; asksGroups != (rule == "read") {
			t.Errorf("%s: the groups were asked for %q", rule, s.texts)
		}
	}
	_, get := startSearched(t, "read", "host-3")
	if got, _ := searchOwner(t, get, "owner=st-3&limit=1000"); len(got) != searchedLeases {
		t.Errorf("found %d leases, want %d", len(got), searchedLeases)
	}
	start(t, new(fakeService)).ask("GET", "/v1/leases?owner="+strings.Repeat("a", 513), "").wantInvalid("owner")
}

// The responses are the same, byte for byte, whether or not a hidden owner has the text.
func TestOwnerFilterCannotProbeHiddenOwners(t *testing.T) {
	_, getWith := startSearched(t, "read:jobs", "host-3")
	_, getWithout := startSearched(t, "read:jobs", "somebody")
	found, with := searchOwner(t, getWith, "owner=host-3")
	if _, without := searchOwner(t, getWithout, "owner=host-3"); len(found) > 0 || with != without {
		t.Errorf("the responses are\n%s\nand\n%s", with, without)
	}
	if lastVisible := searchedID(2 * (api.MaxPageItems - 1)); !strings.Contains(with, `"next":"`+lastVisible.String()) {
		t.Errorf("the first page does not end after %d visible leases: %s", api.MaxPageItems, with)
	}
}

func TestLocksByPartOfName(t *testing.T) {
	for _, tt := range []struct{ rule, query, want, sentText string }{
		{"read:jobs", "contains=nigh", "a-night a-night-off night", "nigh"},
		{"read:jobs", "contains=nigh&held=true", "a-night night", "nigh"},
		{"read:jobs", "contains=nigh&limit=1", "a-night next:a-night", "nigh"},
		{"read:jobs/a*", "contains=nigh", "a-night a-night-off", ""},
	} {
		s, get := startSearched(t, tt.rule, "")
		var page api.ListPage
		if err := json.Unmarshal([]byte(get("/v1/namespaces/jobs/locks?"+tt.query)), &page); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, l := range page.Locks {
			got = append(got, l.Lock)
		}
		if page.Next != "" {
			got = append(got, "next:"+page.Next)
		}
		if strings.Join(got, " ") != tt.want || s.texts[0] != tt.sentText {
			t.Errorf("%+v: found %v, and the group was asked for %q", tt, got, s.texts)
		}
	}
}

func TestOnlyPagesSearchInAnyCase(t *testing.T) {
	for _, rule := range []string{"read", "read:jobs"} {
		s, get := startSearched(t, rule, "Host-3")
		finds := func(path, text string) bool { return strings.Contains(get(path), text) }
		const owners = "/ui/locks?leases_after=&search="
		if !finds("/ui/locks?search=JOB-2098.&leases_after="+searchedID(2000).String(), searchedID(2098).String()) {
			t.Errorf("%s: the page does not find an owner in another case", rule)
		}
		if finds(owners+"hOST-3", "./leases/") != (rule == "read") {
			t.Errorf("%s: the page is wrong about the owner in the other namespace", rule)
		}
		if slices.Contains(s.texts, "any case:hOST-3") != (rule == "read") || rule != "read" && len(s.texts) > 0 {
			t.Errorf("%s: the groups were asked for %q", rule, s.texts)
		}
		const names = "/ui/locks?in=jobs&search=OBS/A-NIGHT"
		if !finds(names, "a-night-off") || finds(names, "a-day") {
			t.Errorf("%s: %s", rule, get(names))
		}
		if ids, _ := searchOwner(t, get, "owner=JOB-2"); len(ids) > 0 {
			t.Errorf("%s: the API finds %v in another case", rule, ids)
		}
		if finds("/v1/namespaces/jobs/locks?contains=NIGHT", "night") {
			t.Errorf("%s: the API finds a lock in another case", rule)
		}
	}
}

func TestPagesListTheDayLeasesThatTheirVisitorMayRead(t *testing.T) {
	for _, rule := range []string{"read", "read:jobs"} {
		_, get := startSearched(t, rule, "host-3")
		page := get("/ui/locks?show=long")
		if !strings.Contains(page, "for-a-day") || strings.Contains(page, "for-two-days") ||
			strings.Contains(page, "host-3") != (rule == "read") {
			t.Errorf("%s: %s", rule, page)
		}
	}
}
