package lease

import (
	"fmt"
	"strings"
	"testing"

	"lockd/lease/leasepb"
)

func TestQuotaLockEntriesPerLease(t *testing.T) {
	s := loaded(1, maxLockEntriesPerLease-1)
	id := numberedLease(0)
	two := acquireCommand(id, "one", 0)
	two.GetAcquire().Locks = append(two.GetAcquire().Locks, &leasepb.LockRequest{Namespace: "jobs", Lock: "two", Permits: 1})
	if r := s.Apply(1, 1, two).Result; r.Code != leasepb.Code_QUOTA_EXCEEDED {
		t.Errorf("two more: %v", r)
	}
	if r := s.Apply(1, 1, acquireCommand(id, "one", 0)).Result; r.Code != leasepb.Code_OK {
		t.Errorf("one more: %v", r)
	}
	// A lease can always repeat an acquire for the locks that it has.
	for lock, want := range map[string]leasepb.Code{"one": leasepb.Code_OK, "two": leasepb.Code_QUOTA_EXCEEDED} {
		if r := s.Apply(1, 1, acquireCommand(id, lock, 1000)).Result; r.Code != want {
			t.Errorf("%s: %v", lock, r)
		}
	}
}

// Queue entries count like held locks. Otherwise a lease could exceed its limit when they
// are granted.
func TestQuotaCountsQueueEntries(t *testing.T) {
	s := loaded(1, maxLockEntriesPerLease-1)
	s.Apply(1, 1, createCommand(numberedLease(1)))
	s.Apply(1, 1, acquireCommand(numberedLease(1), "taken", 0))
	id := numberedLease(0)
	if r := s.Apply(1, 1, acquireCommand(id, "taken", 1000)).Result; r.Code != leasepb.Code_QUEUED {
		t.Errorf("the last lock within the quota: %v", r)
	}
	if r := s.Apply(1, 1, acquireCommand(id, "one", 0)).Result; r.Code != leasepb.Code_QUOTA_EXCEEDED {
		t.Errorf("one more: %v", r)
	}
}

func TestQuotaAttemptsPerRequest(t *testing.T) {
	s := loaded(1, 1)
	attempt := func(number uint64) *leasepb.Result {
		cmd := acquireCommand(numberedLease(1), "lock-0000000", 1000)
		cmd.GetAcquire().OneShot = &leasepb.NewLease{TtlMs: 1000}
		cmd.GetAcquire().Attempt = &leasepb.Attempt{Boot: 1, Id: number}
		return s.Apply(1, 1, cmd).Result
	}
	for n := range uint64(maxAttemptsPerRequest) {
		if r := attempt(n); r.Code != leasepb.Code_QUEUED {
			t.Fatalf("attempt %d: %v", n, r)
		}
	}
	if r := attempt(maxAttemptsPerRequest); r.Code != leasepb.Code_QUOTA_EXCEEDED {
		t.Errorf("one more: %v", r)
	}
	if r := attempt(0); r.Code != leasepb.Code_QUEUED {
		t.Errorf("the first one again: %v", r)
	}
	if got := s.Stats(); got.Waiters != 1 {
		t.Errorf("%+v", got)
	}
}

// transactionCommand returns an acquire for one lock in each of the namespaces.
func transactionCommand(id ID, names ...string) *leasepb.Command {
	cmd := acquireCommand(id, "x", 0)
	cmd.GetAcquire().Locks = nil
	for _, name := range names {
		cmd.GetAcquire().Locks = append(cmd.GetAcquire().Locks, &leasepb.LockRequest{Namespace: name, Lock: "x", Permits: 1})
	}
	return cmd
}

// atHome returns a state that owns only the namespace jobs, with a lease.
func atHome() *State {
	s := New()
	hash := HashNamespace("jobs")
	s.Apply(1, 1, &leasepb.Command{Format: Format, Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: &leasepb.ClaimInitialRanges{Ranges: []*leasepb.HashRange{{First: hash, Last: hash}}}}})
	s.Apply(1, 1, createCommand(numberedLease(0)))
	return s
}

func TestQuotaPendingTransactions(t *testing.T) {
	s, id := atHome(), numberedLease(0)
	for n := range maxPendingTransactions {
		if r := s.Apply(1, 1, transactionCommand(id, fmt.Sprintf("n%d", n))).Result; r.Code != leasepb.Code_QUEUED {
			t.Fatalf("transaction %d: %v", n, r)
		}
	}
	if r := s.Apply(1, 1, transactionCommand(id, "more")).Result; r.Code != leasepb.Code_QUOTA_EXCEEDED {
		t.Errorf("one more: %v", r)
	}
	if r := s.Apply(1, 1, transactionCommand(id, "n7")).Result; r.Code != leasepb.Code_QUEUED {
		t.Errorf("one of them again: %v", r)
	}
	if got := s.Stats().Transactions; got != maxPendingTransactions {
		t.Errorf("%d transactions", got)
	}
}

// TestQuotaLockEntriesOfRemoteLease: intents count too.
func TestQuotaLockEntriesOfRemoteLease(t *testing.T) {
	s := New()
	hash := HashNamespace("p")
	s.Apply(1, 1, &leasepb.Command{Format: Format, Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: &leasepb.ClaimInitialRanges{Ranges: []*leasepb.HashRange{{First: hash, Last: hash}}}}})
	id := numberedLease(0)
	prepare := func(n uint64) *leasepb.Result {
		a := acquireCommand(id, "x", 0).GetAcquire()
		a.Locks = []*leasepb.LockRequest{{Namespace: "p", Lock: fmt.Sprint(n), Permits: 1}}
		return s.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_Prepare{Prepare: &leasepb.Prepare{
			Transaction: TransactionID{HomeHash: id.HomeHash(), Number: n}.Message(), Acquire: a,
		}}}).Result
	}
	for n := range uint64(maxLockEntriesPerLease) {
		if r := prepare(n + 1); r.Code != leasepb.Code_OK {
			t.Fatalf("lock %d: %v", n, r)
		}
	}
	if r := prepare(maxLockEntriesPerLease + 1); r.Code != leasepb.Code_QUOTA_EXCEEDED {
		t.Errorf("one more: %v", r)
	}
	if r := prepare(1); r.Code != leasepb.Code_OK {
		t.Errorf("the first again: %v", r)
	}
}

// All replicas must refuse the same commands, and v0.2.0 does not count the namespaces of remote
// leases.
func TestQuotaDoesNotCountNamespacesOfRemoteLeases(t *testing.T) {
	s := New()
	hash := HashNamespace("p")
	s.Apply(1, 1, &leasepb.Command{Format: Format, Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: &leasepb.ClaimInitialRanges{Ranges: []*leasepb.HashRange{{First: hash, Last: hash}}}}})
	id := numberedLease(0)
	transaction := TransactionID{HomeHash: id.HomeHash(), Number: 1}.Message()
	a := acquireCommand(id, "x", 0).GetAcquire()
	a.Locks[0].Namespace = "p"
	vote := s.Apply(2, 1, &leasepb.Command{Op: &leasepb.Command_Prepare{Prepare: &leasepb.Prepare{Transaction: transaction, Acquire: a}}}).Result
	s.Apply(3, 1, &leasepb.Command{Op: &leasepb.Command_Finish{Finish: &leasepb.Finish{
		Transaction: transaction, Lease: id[:], Namespace: "p", Commit: true, DecisionNumber: 5,
		Locks: []*leasepb.PreparedLock{{Namespace: "p", Lock: "x", Token: vote.Grants[0].Token}},
	}}})
	if l := s.leaseRecord(id); l == nil || !l.listsNamespace("p") {
		t.Fatalf("the remote lease is %+v", l)
	}
	if got, want := s.stateBytes(), s.derived.recordBytes+namespaceBytes; got != want {
		t.Errorf("the group has %d bytes, and %d for other replicas", got, want)
	}
}

// TestQuotaOfAGroup: a full group refuses new leases, locks and waits. It accepts
// repeats, renewals and releases.
func TestQuotaOfAGroup(t *testing.T) {
	s := loaded(1, 2)
	id, other := numberedLease(0), numberedLease(1)
	s.Apply(1, 1, createCommand(other))
	full := s.Stats().Bytes
	apply := func(cmd *leasepb.Command, most int64) leasepb.Code {
		cmd.MaxGroupBytes = most
		return s.Apply(1, 1, cmd).Result.Code
	}
	for name, cmd := range map[string]*leasepb.Command{
		"a lock":  acquireCommand(other, "new", 0),
		"a wait":  acquireCommand(other, "lock-0000000", 1000),
		"a lease": createCommand(numberedLease(2)),
	} {
		if code := apply(cmd, full); code != leasepb.Code_GROUP_FULL {
			t.Errorf("%s: %v", name, code)
		}
	}
	for _, cmd := range []*leasepb.Command{
		acquireCommand(id, "lock-0000000", 0), // held already
		createCommand(id),                     // existing lease
		releaseCommand(id, "lock-0000000"),
		{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: other[:]}}},
	} {
		if code := apply(cmd, 1); code != leasepb.Code_OK {
			t.Errorf("%v: %v", cmd, code)
		}
	}
	if code := apply(acquireCommand(id, "new", 0), full); code != leasepb.Code_OK {
		t.Errorf("after the releases: %v", code)
	}
	if err := s.Check(); err != nil {
		t.Fatal(err)
	}
}

// TestKeysKeepNoMetadata: an idempotency key outlives its lock, and must not keep its metadata.
func TestKeysKeepNoMetadata(t *testing.T) {
	s := loaded(1, 0)
	id, hash := numberedLease(0), hashText("key")
	cmd := acquireCommand(id, "one", 0)
	cmd.Format, cmd.Key = 3, &leasepb.IdempotencyKey{Hash: hash[:], BodyHash: hash[:]}
	cmd.GetAcquire().Metadata = []*leasepb.MetadataPair{{Key: "build", Value: strings.Repeat("x", 4000)}}
	if r := s.Apply(1, 1, cmd).Result; r.Code != leasepb.Code_OK {
		t.Fatal(r)
	}
	if view := s.Lock("jobs", "one"); len(view.Holders[0].Metadata) != 1 {
		t.Errorf("the holder is %v", view.Holders[0])
	}
	s.Apply(1, 1, releaseCommand(id, "one"))
	if size := len(encode(t, s.Snapshot())); size > 2000 {
		t.Errorf("the snapshot has %d bytes", size)
	}
}

// TestStateBytesOfReleasedLocks: what a lock leaves behind counts too. Otherwise a client
// that releases all its locks could fill the memory with lock-delays.
func TestStateBytesOfReleasedLocks(t *testing.T) {
	s := loaded(1, 0)
	id, before := numberedLease(0), s.Stats().Bytes
	for n := range 100 {
		release := releaseCommand(id, fmt.Sprint(n))
		release.GetRelease().LockDelayMs = 1000
		s.Apply(1, 1, acquireCommand(id, fmt.Sprint(n), 0))
		if r := s.Apply(1, 1, release).Result; r.Code != leasepb.Code_OK {
			t.Fatal(r)
		}
	}
	if got := s.Stats(); got.HeldLocks > 0 || got.Bytes < before+100*lockDelayBytes {
		t.Errorf("%+v, and %d bytes before", got, before)
	}
}

// TestQuotaOfLeasesPerCaller: the leases of each maker are counted, also those of waiting
// requests.
func TestQuotaOfLeasesPerCaller(t *testing.T) {
	s := loaded(1, 1) // its lease has no maker
	create := func(n int, maker string) leasepb.Code {
		cmd := createCommand(numberedLease(n))
		cmd.GetCreateLease().New.MadeBy, cmd.MaxLeasesPerCaller = maker, 2
		return s.Apply(1, 1, cmd).Result.Code
	}
	waitWith := func(n int) leasepb.Code {
		cmd := acquireCommand(numberedLease(n), "lock-0000000", 1000)
		cmd.GetAcquire().OneShot, cmd.MaxLeasesPerCaller = &leasepb.NewLease{TtlMs: 1000, MadeBy: "ci"}, 2
		return s.Apply(1, 1, cmd).Result.Code
	}
	expect := func(what string, got, want leasepb.Code) {
		t.Helper()
		if got != want {
			t.Errorf("%s: %v, want %v", what, got, want)
		}
	}
	expect("the first", create(1, "ci"), leasepb.Code_OK)
	expect("the second, with a wait", waitWith(2), leasepb.Code_QUEUED)
	expect("the third", create(3, "ci"), leasepb.Code_TOO_MANY_LEASES)
	expect("the third, with a wait", waitWith(3), leasepb.Code_TOO_MANY_LEASES)
	expect("the first again", create(1, "ci"), leasepb.Code_OK)
	expect("another caller", create(4, "web"), leasepb.Code_OK)
	expect("a caller without a name", create(5, ""), leasepb.Code_OK)
	expect("another without a name", create(6, ""), leasepb.Code_TOO_MANY_LEASES)
	id := numberedLease(1)
	expect("a lock of an existing lease", s.Apply(1, 1, acquireCommand(id, "new", 0)).Result.Code, leasepb.Code_OK)
	s.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id[:]}}})
	expect("the third, after the end of the first", create(3, "ci"), leasepb.Code_OK)
	if err := s.Check(); err != nil {
		t.Fatal(err)
	}
}
