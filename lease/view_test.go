package lease

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
)

// inNamespace acquires a lock in any namespace with a new one-shot lease.
func inNamespace(s *State, n int, name lockName) ID {
	id := NewID(name.namespace, [12]byte{byte(n)})
	s.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{
		Lease: id[:], OneShot: &leasepb.NewLease{TtlMs: 1000},
		Locks: []*leasepb.LockRequest{{Namespace: name.namespace, Lock: name.lock, Permits: 1}},
	}}})
	return id
}

func TestLocksPages(t *testing.T) {
	s := loaded(0, 0)
	for i, name := range []lockName{{"a", "b"}, {"jobs", "a"}, {"jobs", "ab"}, {"jobs", "abc"}, {"jobs", "b"}, {"jobs", "c"}, {"jobt", "a"}} {
		inNamespace(s, i, name)
	}
	// A lock that is closed by a lock-delay and has no holder.
	id := numberedLease(1)
	create := createCommand(id)
	create.GetCreateLease().New.LockDelayMs = 1000
	s.Apply(1, 1, create)
	s.Apply(1, 1, acquireCommand(id, "bb", 0))
	s.Apply(1, 1, &leasepb.Command{Term: 1, Op: &leasepb.Command_Expire{Expire: &leasepb.Expire{Leases: [][]byte{id[:]}}}})

	for _, test := range []struct {
		name string
		page LockListOptions
		want []string
		next string
	}{
		{"all", LockListOptions{Namespace: "jobs", Limit: 10}, []string{"a", "ab", "abc", "b", "bb", "c"}, ""},
		{"just all", LockListOptions{Namespace: "jobs", Limit: 6}, []string{"a", "ab", "abc", "b", "bb", "c"}, ""},
		{"first page", LockListOptions{Namespace: "jobs", Limit: 2}, []string{"a", "ab"}, "ab"},
		{"second page", LockListOptions{Namespace: "jobs", Limit: 2, StartAfter: "ab"}, []string{"abc", "b"}, "b"},
		{"last page", LockListOptions{Namespace: "jobs", Limit: 2, StartAfter: "b"}, []string{"bb", "c"}, ""},
		{"held", LockListOptions{Namespace: "jobs", Limit: 2, StartAfter: "abc", HeldOnly: true}, []string{"b", "c"}, ""},
		{"only not held follow", LockListOptions{Namespace: "jobs", Limit: 1, NamePrefix: "b", HeldOnly: true}, []string{"b"}, ""},
		{"prefix", LockListOptions{Namespace: "jobs", Limit: 10, NamePrefix: "ab"}, []string{"ab", "abc"}, ""},
		{"prefix and after", LockListOptions{Namespace: "jobs", Limit: 10, NamePrefix: "ab", StartAfter: "ab"}, []string{"abc"}, ""},
		{"after before the prefix", LockListOptions{Namespace: "jobs", Limit: 10, NamePrefix: "ab", StartAfter: "a"}, []string{"ab", "abc"}, ""},
		{"after behind the prefix", LockListOptions{Namespace: "jobs", Limit: 10, NamePrefix: "ab", StartAfter: "b"}, nil, ""},
		{"after one that is gone", LockListOptions{Namespace: "jobs", Limit: 10, StartAfter: "ba"}, []string{"bb", "c"}, ""},
		{"no such namespace", LockListOptions{Namespace: "none", Limit: 10}, nil, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			var got []string
			locks, next, _ := s.Locks(test.page)
			for _, v := range locks {
				got = append(got, v.Lock)
			}
			if !slices.Equal(got, test.want) || next != test.next {
				t.Errorf("got %v next %q, want %v next %q", got, next, test.want, test.next)
			}
		})
	}
}

func TestLeasesPages(t *testing.T) {
	s := loaded(0, 0)
	var ids []ID
	want := map[string][]ID{}
	for n := range 7 {
		for _, namespace := range []string{"jobs", "other"} {
			id := inNamespace(s, n, lockName{namespace, fmt.Sprint(n)})
			ids = append(ids, id)
			want[namespace] = append(want[namespace], id)
		}
	}
	slices.SortFunc(ids, func(a, b ID) int { return slices.Compare(a[:], b[:]) })
	want[""] = ids
	for namespace, all := range want {
		for limit := 1; limit <= len(all)+1; limit++ {
			var got []ID
			var after ID
			for more := true; more; {
				var page []*leasepb.LeaseView
				page, more = s.Leases(namespace, after, limit)
				if len(page) > limit || (more && len(page) < limit) {
					t.Fatalf("%q by %d: a page of %d", namespace, limit, len(page))
				}
				for _, v := range page {
					after = IDFromBytes(v.Lease)
					got = append(got, after)
				}
			}
			if !slices.Equal(got, all) {
				t.Errorf("%q by %d: %v, want %v", namespace, limit, got, all)
			}
		}
	}
	if page, more := s.Leases("none", ID{}, 10); len(page) > 0 || more {
		t.Errorf("a namespace without leases has %v", page)
	}
}

func TestLongestTTL(t *testing.T) {
	s := loaded(0, 0)
	seconds := []int64{30, 10, 20, 20, 50, 40}
	for i, ttl := range seconds {
		create := createCommand(numberedLease(i + 1))
		create.GetCreateLease().New.TtlMs = ttl * 1000
		s.Apply(1, 1, create)
	}
	id := numberedLease(2) // has a shorter TTL than before
	s.Apply(1, 1, &leasepb.Command{Term: 1, Op: &leasepb.Command_ChangeLease{ChangeLease: &leasepb.ChangeLease{Lease: id[:], TtlMs: 1000, PromisedMs: 35_000}}})
	for _, test := range []struct{ after, count, longest, seconds, last int }{
		{0, 100, 5, 50, 0}, {0, 6, 5, 50, 0}, {0, 3, 2, 35, 3}, {2, 3, 3, 20, 4}, {5, 100, 6, 40, 0}, {6, 100, 0, 0, 0},
	} {
		idOf := func(number int) ID {
			if number == 0 {
				return ID{}
			}
			return numberedLease(number)
		}
		longest, ttl, last := s.LongestTTL(idOf(test.after), test.count)
		if longest != idOf(test.longest) || ttl != int64(test.seconds)*1000 || last != idOf(test.last) {
			t.Errorf("%d after %d: %v has %d ms, the last is %v", test.count, test.after, longest, ttl, last)
		}
	}
}

func TestNamespacesPages(t *testing.T) {
	s := loaded(0, 0)
	for n, namespace := range []string{"c", "a", "b"} {
		inNamespace(s, n, lockName{namespace, "x"})
	}
	if names, next := s.Namespaces("", 2); !slices.Equal(names, []string{"a", "b"}) || next != "b" {
		t.Errorf("first page %v, next %q", names, next)
	}
	if names, next := s.Namespaces("b", 2); !slices.Equal(names, []string{"c"}) || next != "" {
		t.Errorf("last page %v, next %q", names, next)
	}
	s.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_ForceRelease{ForceRelease: &leasepb.ForceRelease{
		Lock: lockName{"b", "x"}.lockRefMessage(), LockDelayMs: new(int64(0)),
	}}})
	if names, _ := s.Namespaces("", 9); !slices.Equal(names, []string{"a", "c"}) {
		t.Errorf("a namespace in which nothing is left stays: %v", names)
	}
}

// TestViewsShowOwnersAndMetadata: the owner and metadata from a client are in the views, also
// after a restored snapshot.
func TestViewsShowOwnersAndMetadata(t *testing.T) {
	metadata := func(value string) []*leasepb.MetadataPair { return []*leasepb.MetadataPair{{Key: "k", Value: value}} }
	a, b := numberedLease(1), numberedLease(2)
	s := loaded(0, 0)
	apply := func(at int64, cmd *leasepb.Command) Outcome {
		t.Helper()
		cmd.AtUnixMs = at
		o := s.Apply(1, 1, cmd)
		if ResultError(o.Result) != nil {
			t.Fatal(o.Result)
		}
		return o
	}
	pool := func(id ID, permits int64) *leasepb.Command {
		cmd := acquireCommand(id, "pool", 1000)
		cmd.GetAcquire().Locks[0] = &leasepb.LockRequest{Namespace: "jobs", Lock: "pool", Mode: modePermit, Permits: permits, Limit: 3}
		cmd.GetAcquire().Owner, cmd.GetAcquire().Metadata = "ann's second", metadata("hold")
		return cmd
	}
	apply(10, &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{
		Lease: a[:], Namespace: "jobs", New: &leasepb.NewLease{Owner: "ann", TtlMs: 2000, LockDelayMs: 500, Metadata: metadata("lease")},
	}}})
	apply(20, createCommand(b))
	granted := apply(30, pool(a, 2))
	held := proto.CloneOf(granted.Events[0].Message())
	apply(40, pool(b, 3))

	if !proto.Equal(held, &leasepb.Event{
		Index: 1, Namespace: "jobs", Lock: "pool", Lease: a[:], Owner: "ann's second", Mode: modePermit, Token: 1, AtUnixMs: 30,
	}) {
		t.Errorf("event %v", held)
	}
	grant := &leasepb.Grant{
		Namespace: "jobs", Lock: "pool", Lease: a[:], Owner: "ann's second", Mode: modePermit, Permits: 2, Token: 1, AtUnixMs: 30,
	}
	if !proto.Equal(granted.Result, &leasepb.Result{
		Lease: a[:], Namespace: "jobs", Owner: "ann", TtlMs: 2000, Grants: []*leasepb.Grant{grant},
	}) {
		t.Errorf("result %v", granted.Result)
	}
	wantLock := &leasepb.LockView{
		Namespace: "jobs", Lock: "pool", Mode: modePermit, Limit: 3, QueueLength: 1, LastToken: 1, Index: 2, HoldersCount: 1, Permits: 2,
		Holders: []*leasepb.Holder{{
			Lease: a[:], Owner: "ann's second", Mode: modePermit, Permits: 2, Token: 1, AtUnixMs: 30,
			Metadata: metadata("hold"), ExpiresInMs: -1,
		}},
		Queue: []*leasepb.Waiter{{Lease: b[:], Owner: "ann's second", Mode: modePermit, Permits: 3, Position: 1, AtUnixMs: 40, Metadata: metadata("hold")}},
	}
	wantLease := &leasepb.LeaseView{
		Lease: a[:], Namespace: "jobs", Owner: "ann", TtlMs: 2000, LockDelayMs: 500, Metadata: metadata("lease"),
		ExpiresInMs: -1, Locks: []*leasepb.Grant{grant},
	}
	for range 2 {
		if v := s.Lock("jobs", "pool"); !proto.Equal(v, wantLock) {
			t.Errorf("lock %v", v)
		}
		if v, _ := s.Lease(a); !proto.Equal(v, wantLease) {
			t.Errorf("lease %v", v)
		}
		restored, err := DecodeSnapshot(bytes.NewReader(encode(t, s.Snapshot())))
		if err != nil {
			t.Fatal(err)
		}
		s = restored
	}

	apply(50, &leasepb.Command{Term: 1, Op: &leasepb.Command_Expire{Expire: &leasepb.Expire{Leases: [][]byte{a[:]}}}})
	wantLock = &leasepb.LockView{
		Namespace: "jobs", Lock: "pool", Mode: modePermit, Limit: 3, QueueLength: 1, LastToken: 1, Index: 3,
		Queue: wantLock.Queue, InLockDelay: true, LockDelayLeftMs: -1, LockDelayIndex: 3, Permits: 2,
	}
	if v := s.Lock("jobs", "pool"); !proto.Equal(v, wantLock) {
		t.Errorf("closed lock %v", v)
	}
	o := apply(60, &leasepb.Command{Term: 1, Op: &leasepb.Command_EndLockDelay{EndLockDelay: &leasepb.EndLockDelay{
		Locks: []*leasepb.LockDelayRef{{Lock: lockName{"jobs", "pool"}.lockRefMessage(), Index: 3}},
	}}})
	wantHolder := &leasepb.Holder{
		Lease: b[:], Owner: "ann's second", Mode: modePermit, Permits: 3, Token: 4, AtUnixMs: 60,
		Metadata: metadata("hold"), ExpiresInMs: -1,
	}
	if v := s.Lock("jobs", "pool"); len(v.Holders) != 1 || !proto.Equal(v.Holders[0], wantHolder) {
		t.Errorf("lock granted to the one that waited %v", v)
	}
	if r := o.AttemptResults[0].Result(); len(r.Grants) != 1 || r.Grants[0].AtUnixMs != 60 || r.Grants[0].Permits != 3 {
		t.Errorf("its answer %v", r)
	}
}

// A view of a lock has a bounded size, however many holders the lock has and however much
// metadata they have. It contains the number of all holders.
func TestViewsHaveAGreatestSize(t *testing.T) {
	const holders = 300
	s := loaded(0, 0)
	s.Apply(1, 1, &leasepb.Command{Format: Format, Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: &leasepb.ClaimInitialRanges{}}})
	share := func(i int, lock string, metadata int) {
		cmd := acquireCommand(numberedLease(i), lock, 0)
		op := cmd.GetAcquire()
		op.Locks[0].Mode, op.OneShot = modeShared, &leasepb.NewLease{TtlMs: 1000}
		op.Metadata = []*leasepb.MetadataPair{{Key: "k", Value: strings.Repeat("v", metadata)}}
		if o := s.Apply(1, 1, cmd); o.Result.Code != leasepb.Code_OK {
			t.Fatal(o.Result)
		}
	}
	for i := range holders {
		share(2*i, "many", 1)
		share(2*i+1, "large", 4<<10)
	}
	for lock, listed := range map[string]int{"many": 100, "large": 29} {
		v := s.Lock("jobs", lock)
		if len(v.Holders) != listed || v.HoldersCount != holders || v.Permits != holders {
			t.Errorf("%s lists %d of %d holders with %d permits, not %d of %d", lock, len(v.Holders), v.HoldersCount, v.Permits, listed, holders)
		}
		if !s.IsHeldUnderToken("jobs", lock, v.LastToken) || s.IsHeldUnderToken("jobs", lock, v.LastToken+1) {
			t.Errorf("%s: the last holder is not found by its token", lock)
		}
	}
	for i := range 50 {
		for j := range 40 {
			share(1000+50*j+i, fmt.Sprintf("page/%02d", i), 4<<10)
		}
	}
	var names []string
	for page, pages := (LockListOptions{Namespace: "jobs", NamePrefix: "page/", Limit: 1000}), 0; ; pages++ {
		locks, next, _ := s.Locks(page)
		if size := proto.Size(&leasepb.Result{BlockingLocks: locks}); size > maxPageBytes+2*maxListedBytes {
			t.Errorf("a page of %d bytes", size)
		}
		for _, v := range locks {
			names = append(names, v.Lock)
		}
		if page.StartAfter = next; next == "" {
			if pages == 0 {
				t.Error("all came in one page")
			}
			break
		}
	}
	if len(names) != 50 || !slices.IsSorted(names) {
		t.Errorf("the pages list %d locks: %v", len(names), names)
	}
}

func TestWaits(t *testing.T) {
	s := loaded(0, 0)
	holder := inNamespace(s, 1, lockName{"jobs", "a"})
	create := createCommand(numberedLease(2))
	s.Apply(1, 1, create)
	s.Apply(1, 1, acquireCommand(numberedLease(2), "b", 0))
	s.Apply(1, 1, acquireCommand(numberedLease(2), "a", 1000)) // holds b
	for i := 3; i < 6; i++ {                                   // hold nothing
		s.Apply(1, 1, createCommand(numberedLease(i)))
		s.Apply(1, 1, acquireCommand(numberedLease(i), "a", 1000))
	}
	for _, test := range []struct {
		options WaitListOptions
		want    []int
		more    bool
	}{
		{WaitListOptions{Limit: 10, MaxHolders: 10}, []int{2, 3, 4, 5}, false},
		{WaitListOptions{Limit: 4, MaxHolders: 10}, []int{2, 3, 4, 5}, false},
		{WaitListOptions{Limit: 2, MaxHolders: 10}, []int{2, 3}, true},
		{WaitListOptions{Limit: 10, MaxHolders: 10, HoldersOnly: true}, []int{2}, false},
	} {
		waits, more := s.Waits(test.options)
		var got []int
		for _, v := range waits {
			for i := range 6 {
				if IDFromBytes(v.Queue[0].Lease) == numberedLease(i) {
					got = append(got, i)
				}
			}
			if v.Lock != "a" || len(v.Queue) != 1 || len(v.Holders) != 1 || IDFromBytes(v.Holders[0].Lease) != holder {
				t.Errorf("a wait is %v", v)
			}
		}
		if !slices.Equal(got, test.want) || more != test.more {
			t.Errorf("%+v: waits of the leases %v, more: %v", test.options, got, more)
		}
	}
}

func TestViewListsTheFirstWaiterWhateverItsSize(t *testing.T) {
	large := " oneshot wait=1m meta=" + strings.Repeat("v", maxListedBytes)
	s := runLines(t, "acquire jobs/x a oneshot",
		"acquire jobs/x b attempt=1/1"+large, "acquire jobs/x c attempt=1/2"+large)
	if v := s.state.Lock("jobs", "x"); len(v.Queue) != 1 || v.QueueLength != 2 {
		t.Errorf("the view lists %d of %d waiters, want 1 of 2", len(v.Queue), v.QueueLength)
	}
}
