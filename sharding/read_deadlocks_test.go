package sharding

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// parseWaits parses waits such as "a:x<b,c": the lease a waits for the lock x, which b and c
// hold. A lease name in capital letters waits for a permit of two. With "a+b:x<c", the caller of a holds b.
func parseWaits(text string) (waits []*leasepb.LockView) {
	for wait := range strings.FieldsSeq(text) {
		waiter, rest, _ := strings.Cut(wait, ":")
		lock, holders, _ := strings.Cut(rest, "<")
		waiter, held, _ := strings.Cut(waiter, "+")
		v := &leasepb.LockView{Namespace: "jobs", Lock: lock}
		w := &leasepb.Waiter{Lease: testLease(waiter), Owner: waiter, Permits: 1, AtUnixMs: 7}
		for _, name := range held {
			w.HeldLeases = append(w.HeldLeases, testLease(string(name)))
		}
		if strings.ToUpper(waiter) == waiter {
			w.Mode, v.Limit = leasepb.Mode_MODE_PERMIT, 2
		}
		v.Queue = []*leasepb.Waiter{w}
		for i, h := range strings.Split(holders, ",") {
			v.Holders = append(v.Holders, &leasepb.Holder{Lease: testLease(h), Permits: 1, Token: uint64(i + 1)})
		}
		waits = append(waits, v)
	}
	return waits
}

func testLease(name string) []byte {
	id := lease.ID{0: 1}
	copy(id[1:], strings.ToLower(name))
	return id[:]
}

func describeDeadlocks(found []*shardpb.Deadlock) string {
	var circles []string
	for _, d := range found {
		var circle []string
		for _, l := range d.Leases {
			name := l.Owner
			if l.WaitingLease != nil {
				name = string(l.WaitingLease[1]) + "+" + string(l.Lease[1])
			}
			circle = append(circle, name+":"+l.Lock)
		}
		circles = append(circles, strings.Join(circle, ">"))
	}
	return strings.Join(circles, " ")
}

func TestFindDeadlocks(t *testing.T) {
	for _, test := range []struct{ name, waits, want string }{
		{"nobody waits", "", ""},
		{"a queue", "a:x<c b:x<c c:y<d", ""},
		{"two leases", "a:x<b b:y<a", "a:x>b:y"},
		{"three leases, and one behind them", "a:x<b b:y<c c:z<a d:x<b", "a:x>b:y>c:z"},
		{"the first lease is behind the circle", "a:x<b b:y<c c:z<b", "b:y>c:z"},
		{"two circles", "a:x<b b:y<a c:z<d d:v<c", "a:x>b:y c:z>d:v"},
		{"one of several shared holders", "a:x<f,b b:y<a", "a:x>b:y"},
		{"a holder of a permit goes on", "A:x<f,b b:y<a", ""},
		{"no holder of a permit goes on", "A:x<b,c b:y<a c:z<a", "A:x>c:z"},
		{"a lease that waits twice", "a:v<f a:x<b b:y<a", "a:x>b:y"},
		{"a lease for each acquire", "c+a:x<b d+b:y<a", "c+a:x>d+b:y"},
		{"nested locks in the same order", "c+a:x<b d+b:y<f e:z<a", ""},
		{"several held leases", "c+fag:x<b b:y<a", "c+a:x>b:y"},
		{"a caller waits for itself", "c+a:x<a", "c+a:x"},
		{"a caller names its own lease", "a+a:x<b b:y<a", "a:x>b:y"},
		{"another permit is given back", "C+a:x<a,f", ""},
	} {
		waits := parseWaits(test.waits)
		if got := describeDeadlocks(findDeadlocks(waits, waits)); got != test.want {
			t.Errorf("%s: %q, not %q", test.name, got, test.want)
		}
	}
}

func TestR40DeadlockOnlyIfAllLocksAre(t *testing.T) {
	// The waits of lease a are one request for any lock.
	for _, test := range []struct{ name, waits, want string }{
		{"the holder of its last lock continues", "a+h:x<b a+h:y<f b:z<h", ""},
		{"the holder of its first lock continues", "a+h:y<f a+h:x<b b:z<h", ""},
		{"that holder waits for one who continues", "a+h:x<b a+h:y<c b:z<h c:v<f", ""},
		{"its caller holds one of the locks", "a+h:x<h a+h:y<f", ""},
		{"all holders wait for its caller", "a+h:x<b a+h:y<c b:z<h c:z<h", "a+h:x>b:z"},
		{"its caller holds all the locks", "a+hi:x<h a+hi:y<i", "a+h:x"},
	} {
		waits := parseWaits(test.waits)
		for _, v := range waits {
			v.Queue[0].Any = v.Queue[0].Owner == "a"
		}
		if got := describeDeadlocks(findDeadlocks(waits, waits)); got != test.want {
			t.Errorf("%s: %q, not %q", test.name, got, test.want)
		}
	}
}

// A request for few permits waits for the one before it in the queue, which wants more.
func TestDeadlockBehindTheHeadOfAQueue(t *testing.T) {
	waits := parseWaits("A:x<b b:y<a")
	waits[0].Limit, waits[0].NextPermits = 5, 5
	if got := describeDeadlocks(findDeadlocks(waits, waits)); got != "A:x>b:y" {
		t.Errorf("%q", got)
	}
	waits[0].NextPermits = 1
	if got := findDeadlocks(waits, waits); len(got) > 0 {
		t.Errorf("there is room for it: %q", describeDeadlocks(got))
	}
}

// Only a circle that both looks show existed at one moment.
func TestDeadlocksNeedTwoLooks(t *testing.T) {
	circle := "a:x<b b:y<a"
	for name, change := range map[string]func(waits []*leasepb.LockView){
		"a wait began later":     func(w []*leasepb.LockView) { w[0].Queue[0].AtUnixMs++ },
		"the lock was got again": func(w []*leasepb.LockView) { w[1].Holders[0].Token++ },
		"another lock":           func(w []*leasepb.LockView) { w[0].Lock = "z" },
	} {
		earlier := parseWaits(circle)
		change(earlier)
		if got := findDeadlocks(earlier, parseWaits(circle)); len(got) > 0 {
			t.Errorf("%s: %s", name, describeDeadlocks(got))
		}
	}
}

// With exclusive locks, a lease is in a deadlock if and only if following the holders leads
// back to it.
func TestFindDeadlocksFindsEveryCircle(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const leases = 8
		next := make(map[string]string)
		var text strings.Builder
		for i := range leases {
			name := string(rune('a' + i))
			if holder := rapid.IntRange(0, 2*leases).Draw(t, "holder"); holder < leases && holder != i {
				next[name] = string(rune('a' + holder))
				fmt.Fprintf(&text, "%s:l%s<%s ", name, name, next[name])
			}
		}
		var want []string
		for name := range next {
			at := next[name]
			for range leases {
				if at == name {
					want = append(want, name)
					break
				}
				at = next[at]
			}
		}
		var got []string
		waits := parseWaits(text.String())
		for _, d := range findDeadlocks(waits, waits) {
			for i, l := range d.Leases {
				got = append(got, l.Owner)
				if follower := d.Leases[(i+1)%len(d.Leases)].Owner; next[l.Owner] != follower {
					t.Fatalf("%s: %s waits for %s, not %s", text.String(), l.Owner, next[l.Owner], follower)
				}
			}
		}
		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Fatalf("%s: %v are in deadlocks, not %v", text.String(), got, want)
		}
	})
}

// A multi-lock blocks a lock that it does not hold. Here "a" waits for the free lock y behind one of "b".
func TestDeadlockThroughAMultilock(t *testing.T) {
	type waiter = leasepb.Waiter
	for _, test := range []struct {
		name           string
		ahead, request *waiter // the multi-lock at y, and the request with which b waits for x
		namespace      string  // of x
		isDeadlock     bool
	}{
		{"it heads the queue", &waiter{ArrivalNumber: 4}, &waiter{ArrivalNumber: 4}, "jobs", true},
		{"it has an intent", &waiter{TransactionNumber: 4}, &waiter{TransactionNumber: 4}, "other", true},
		{"another request of its lease waits", &waiter{ArrivalNumber: 4}, &waiter{ArrivalNumber: 5}, "jobs", false},
		{"the same number in another group", &waiter{ArrivalNumber: 4}, &waiter{ArrivalNumber: 4}, "other", false},
		{"an intent of an earlier round", &waiter{TransactionNumber: 3}, &waiter{TransactionNumber: 4}, "other", false},
	} {
		look := func() []*leasepb.LockView {
			waits := parseWaits("a:y<- b:x<a")
			waits[0].Holders, waits[0].Ahead, waits[1].Namespace = nil, test.ahead, test.namespace
			test.ahead.Lease = testLease("b")
			request := waits[1].Queue[0]
			request.ArrivalNumber, request.TransactionNumber = test.request.ArrivalNumber, test.request.TransactionNumber
			return waits
		}
		found := findDeadlocks(look(), look())
		if got := describeDeadlocks(found); (got == "a:y>b:x") != test.isDeadlock || len(found) > 1 {
			t.Errorf("%s: %q", test.name, got)
		} else if test.isDeadlock && (!found[0].Leases[0].BehindMultilock || found[0].Leases[1].BehindMultilock) {
			t.Errorf("%s: %v", test.name, found[0])
		}
		earlier := look()
		earlier[0].Ahead = nil
		if got := findDeadlocks(earlier, look()); len(got) > 0 {
			t.Errorf("%s, in one look only: %s", test.name, describeDeadlocks(got))
		}
	}
}

// crowdedDeadlock returns a deadlock in which many waits name one held lease. The other holders of their semaphore have
// waits that can end.
func crowdedDeadlock(waiters int) []*leasepb.LockView {
	text := "B+a:x<a,c,d,e"
	for i := range waiters {
		text += fmt.Sprintf(" w%d+a:x<a,c,d,e v%[1]d+cde:y<f", i)
	}
	return parseWaits(text)
}

func TestDeadlockInACrowd(t *testing.T) {
	waits := crowdedDeadlock(maxDeadlockWaits)
	if got := describeDeadlocks(findDeadlocks(waits, waits)); got != "w+a:x" {
		t.Errorf("found %q", got)
	}
}

func BenchmarkDeadlockInACrowd(b *testing.B) {
	waits := crowdedDeadlock(maxDeadlockWaits)
	for b.Loop() {
		findDeadlocks(waits, waits)
	}
}
