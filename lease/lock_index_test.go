package lease

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
)

// shown has the last view of each lock, from whichever group had it.
type shown map[lockName]*leasepb.LockView

// follow applies a command and compares the views of the locks before and after the
// entry. A lock that looks different has a greater index, and is among the changed locks.
// No index and no last token decreases.
func (v shown) follow(t failer, s *State, names []lockName, cmd *leasepb.Command, o Outcome) {
	changed := make(map[lockName]bool)
	for namespace, name := range o.ChangedLocks {
		changed[lockName{namespace, name}] = true
	}
	for _, name := range names {
		if !s.ownsNamespace(name.namespace) {
			continue
		}
		before, now := v[name], s.Lock(name.namespace, name.lock)
		v[name] = now
		if before == nil {
			continue
		}
		if now.Index < before.Index || now.LastToken < before.LastToken {
			t.Fatalf("after %v lock %v goes back from\n%v to\n%v", cmd, name, before, now)
		}
		same := proto.CloneOf(now)
		same.Index = before.Index
		if proto.Equal(same, before) {
			continue
		}
		if now.Index == before.Index {
			t.Fatalf("after %v lock %v has changed and kept its index: it was\n%v and is\n%v", cmd, name, before, now)
		}
		same.LastToken = before.LastToken // free locks can share their last token
		if !proto.Equal(same, before) && !changed[name] && !o.ActiveRangesChanged {
			t.Fatalf("after %v lock %v has changed, and the outcome does not tell: it was\n%v and is\n%v", cmd, name, before, now)
		}
	}
}

// The index of a lock does not grow when other locks change, whether the lock is held or
// free. It grows at the end of a lock-delay and of a reservation.
func TestIndexIsTheLocksOwn(t *testing.T) {
	s := loaded(3, 0)
	a, b, c := numberedLease(0), numberedLease(1), numberedLease(7)
	apply := func(cmd *leasepb.Command) *leasepb.Result {
		t.Helper()
		r := s.Apply(1, 1, cmd).Result
		if r.Code != leasepb.Code_OK {
			t.Fatal(r)
		}
		return r
	}
	apply(acquireCommand(a, "held", 0))
	apply(acquireCommand(a, "free", 0))
	apply(releaseCommand(a, "free"))
	held, free := s.Lock("jobs", "held"), s.Lock("jobs", "free")
	if free.Index <= held.Index || free.LastToken != free.Index {
		t.Errorf("a lock that was released has index %d and last token %d", free.Index, free.LastToken)
	}
	for range 10 {
		apply(acquireCommand(b, "other", 0))
		apply(releaseCommand(b, "other"))
	}
	if now := s.Lock("jobs", "held"); !proto.Equal(now, held) {
		t.Errorf("a lock was\n%v and is\n%v", held, now)
	}
	if now := s.Lock("jobs", "free"); !proto.Equal(now, free) {
		t.Errorf("a free lock was\n%v and is\n%v", free, now)
	}

	apply(&leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{
		Lease: c[:], Namespace: "jobs", New: &leasepb.NewLease{TtlMs: 1000, LockDelayMs: 500},
	}}})
	apply(acquireCommand(c, "closed", 0))
	apply(&leasepb.Command{Term: 1, Op: &leasepb.Command_Expire{Expire: &leasepb.Expire{Leases: [][]byte{c[:]}}}})
	closed := s.Lock("jobs", "closed")
	if !closed.InLockDelay {
		t.Fatal(closed)
	}
	apply(&leasepb.Command{Term: 1, Op: &leasepb.Command_EndLockDelay{EndLockDelay: &leasepb.EndLockDelay{
		Locks: []*leasepb.LockDelayRef{{Lock: lockName{"jobs", "closed"}.lockRefMessage(), Index: s.lockRecord(lockName{"jobs", "closed"}).lockDelays[0].index}},
	}}})
	if now := s.Lock("jobs", "closed"); now.InLockDelay || now.Index <= closed.Index {
		t.Errorf("at the end of its lock-delay a lock was\n%v and is\n%v", closed, now)
	}
}

// S6: the home group may have committed, and given the client the token of an intent whose Finish never arrives.
func TestLastTokenCoversTheIntentOfAnEndedLease(t *testing.T) {
	for _, end := range []string{"lost far delay=1m", "drop jobs a expired delay=1s", "drop jobs a"} {
		s := formatScript{newScript(t), Format}
		s.do("own jobs", "acquire jobs/x:shared reader oneshot") // keeps the lock's record
		token := s.result("prepare 1 jobs/x:shared a ns=far").Grants[0].Token
		s.do(end)
		if got := s.state.Lock("jobs", "x").LastToken; got != token {
			t.Errorf("after %q, the last token is %d, want %d", end, got, token)
		}
	}
}
