package lease

import (
	"fmt"
	"strings"
	"testing"

	"lockd/lease/leasepb"
)

func TestR40WaitsOfAlternatives(t *testing.T) {
	s := formatScript{newScript(t), Format}
	s.do("create reader", "acquire jobs/x:shared a oneshot", "acquire jobs/y b oneshot", "acquire jobs/z reader",
		"acquire jobs/y,jobs/x job oneshot any wait=9s attempt=1/1", "acquire jobs/x:shared reader wait=9s attempt=1/2")
	describe := func(o WaitListOptions) (text string) {
		waits, _ := s.state.Waits(o)
		for _, v := range waits {
			text += fmt.Sprintf("%s:%s any=%t ahead=%t; ",
				s.names[IDFromBytes(v.Queue[0].Lease)], v.Lock, v.Queue[0].Any, v.Ahead != nil)
		}
		return text
	}
	const all = "job:x any=true ahead=false; reader:x any=false ahead=false; "
	if got := describe(WaitListOptions{Limit: 10}); got != all {
		t.Errorf("the waits are %q, want %q", got, all)
	}
	if got := s.state.Stats().Waiters; got != 2 {
		t.Errorf("%d waiters, want 2", got)
	}
	// The request for any lock holds none, and the reader gets x as soon as b releases y.
	if got := describe(WaitListOptions{Limit: 10, HoldersOnly: true}); got != "" {
		t.Errorf("the waits that can be part of a deadlock are %q, want none", got)
	}
}

// One release frees all 64 locks, whose grants exceed the budget of an entry many times.
func TestR40LongQueuesAreServedInOrder(t *testing.T) {
	const waiters = 3 * MaxLocksPerAcquire
	var names []string
	for i := range MaxLocksPerAcquire {
		names = append(names, fmt.Sprint("jobs/", i))
	}
	s, all := formatScript{newScript(t), Format}, strings.Join(names, ",")
	apply := func(line string) { s.state.Apply(1, 1, s.build(parseCall(t, line))) }
	apply("acquire " + all + " holder oneshot")
	for i := range waiters {
		apply(fmt.Sprintf("acquire %s w%d oneshot any wait=9s attempt=1/%d", all, i, i+1))
	}
	apply("end holder")
	if !s.state.HasUnfinishedWork() {
		t.Fatal("one entry has granted all locks")
	}
	for i := range waiters {
		for s.state.HasUnfinishedWork() {
			apply("proceed")
		}
		name := fmt.Sprint("w", i)
		held, _ := s.state.RemoteLease(s.leases[name], "")
		if len(held) != 1 || held[0].Lock != fmt.Sprint(i%MaxLocksPerAcquire) {
			t.Fatalf("%s holds %v, want only lock %d", name, held, i%MaxLocksPerAcquire)
		}
		apply("end " + name)
	}
	if err := s.state.Check(); err != nil || s.state.Stats().Leases != 0 {
		t.Errorf("at the end: %v, and %+v", err, s.state.Stats())
	}
}

// The state machine never queues such a request, but a damaged snapshot could contain one.
func TestR40CheckFindsMalformedAlternatives(t *testing.T) {
	for name, damage := range map[string]func(*queuedRequest){
		"held":        func(r *queuedRequest) { r.requestedLocks[1].needsGrant = false },
		"shared":      func(r *queuedRequest) { r.requestedLocks[1].mode = modeShared },
		"superseding": func(r *queuedRequest) { r.requestedLocks[1].supersedes = true },
		"a Prepare":   func(r *queuedRequest) { r.transactionID.Number = 1 },
	} {
		t.Run(name, func(t *testing.T) {
			s := newScript(t)
			s.commands("acquire jobs/x,jobs/y h oneshot\nacquire jobs/x,jobs/y a oneshot any wait=9s attempt=1/1")
			if err := s.state.checkRecords(); err != nil {
				t.Fatalf("before the damage: %v", err)
			}
			damage(s.state.queuedRequests.Items()[0])
			if err := s.state.checkRecords(); err == nil || !strings.Contains(err.Error(), "malformed alternative") {
				t.Errorf("got %v, want a malformed alternative", err)
			}
		})
	}
}

// The intent cannot make x available, so the try must not wait for its outcome.
func TestTryForAnyLockIgnoresAnIntentThatChangesNothing(t *testing.T) {
	s := formatScript{newScript(t), Format}
	s.do("own jobs", "acquire jobs/x:shared reader oneshot", "acquire jobs/y writer oneshot",
		"prepare 1 jobs/x:shared remote ns=far", "prepare 2 jobs/z remote ns=far")
	if got := s.result("acquire jobs/x,jobs/y job oneshot any").Code; got != leasepb.Code_LOCK_HELD {
		t.Errorf("behind a holder and an intent: got %v, want LOCK_HELD", got)
	}
	if got := s.result("acquire jobs/z,jobs/y job oneshot any").Code; got != leasepb.Code_RESERVED {
		t.Errorf("behind only an intent: got %v, want RESERVED", got)
	}
}
