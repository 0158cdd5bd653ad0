package lease

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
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

func TestQuotaWaitersPerLock(t *testing.T) {
	s := loaded(1, 1)
	oneShot := func(n int) *leasepb.Result {
		cmd := acquireCommand(numberedLease(n), "lock-0000000", 1000)
		cmd.GetAcquire().OneShot = &leasepb.NewLease{TtlMs: 1000}
		return s.Apply(1, 1, cmd).Result
	}
	for n := range maxWaitersPerLock {
		if r := oneShot(n + 1); r.Code != leasepb.Code_QUEUED {
			t.Fatalf("waiter %d: %v", n, r)
		}
	}
	if r := oneShot(maxWaitersPerLock + 1); r.Code != leasepb.Code_QUOTA_EXCEEDED {
		t.Errorf("one more: %v", r)
	}
	if r := oneShot(maxWaitersPerLock); r.Code != leasepb.Code_QUEUED {
		t.Errorf("the last one again: %v", r)
	}
	if got := s.Stats(); got.Waiters != maxWaitersPerLock || got.Leases != maxWaitersPerLock+1 {
		t.Errorf("%+v", got)
	}
	view := s.Lock("jobs", "lock-0000000")
	if len(view.Queue) != MaxListed || view.QueueLength != maxWaitersPerLock || view.Queue[99].Position != 100 {
		t.Errorf("shows %d of %d", len(view.Queue), view.QueueLength)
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

// TestR8FullTable: a full table refuses new keys and deletes none early. Otherwise the
// retry of a request could take effect a second time.
func TestR8FullTable(t *testing.T) {
	s := loaded(1, 0)
	for n := range maxRememberedKeys - 1 {
		var hash KeyHash
		binary.BigEndian.PutUint64(hash[:], uint64(n))
		s.keyRecords.Load(&keyRecord{hash: hash, replayRule: replayAlways, index: 1})
	}
	keyed := func(name string) *leasepb.Result {
		hash := hashText(name)
		cmd := acquireCommand(numberedLease(0), name, 0)
		cmd.Key = &leasepb.IdempotencyKey{Hash: hash[:], BodyHash: hash[:]}
		return s.Apply(1, 1, cmd).Result
	}
	for i, want := range []leasepb.Code{leasepb.Code_OK, leasepb.Code_QUOTA_EXCEEDED} {
		if r := keyed(fmt.Sprintf("new %d", i)); r.Code != want {
			t.Errorf("key %d: %v", i, r)
		}
	}
	if r := keyed("new 0"); r.Code != leasepb.Code_OK || !r.HasIdempotencyKey {
		t.Errorf("a repeat: %v", r)
	}
	if s.lockEntry(numberedLease(0), lockName{"jobs", "new 1"}) != nil {
		t.Error("refused, and granted")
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

// TestQuotaRemoteNamespaces: acquires are refused if their commits could exceed the limit
// of a lease's remote namespaces. A snapshot with the longest list can be read.
func TestQuotaRemoteNamespaces(t *testing.T) {
	s, id := atHome(), numberedLease(0)
	name := func(n int) string { return fmt.Sprintf("%0*d", MaxNamespaceBytes, n) }
	var names []string
	asked := 0
	for ; asked+MaxLocksPerAcquire <= maxRemoteNamespaces; asked += MaxLocksPerAcquire {
		names = names[:0]
		for n := range MaxLocksPerAcquire {
			names = append(names, name(asked+n))
		}
		r := s.Apply(1, 1, transactionCommand(id, names...)).Result
		if r.Code != leasepb.Code_QUEUED {
			t.Fatalf("after %d: %v", asked, r)
		}
		if asked/MaxLocksPerAcquire%2 == 0 {
			continue // the transaction stays pending
		}
		d := &leasepb.Decide{Transaction: r.Transaction}
		for _, n := range names {
			d.Locks = append(d.Locks, &leasepb.PreparedLock{Namespace: n, Lock: "x", Token: 1})
		}
		if r := s.Apply(1, 1, &leasepb.Command{Term: 1, Op: &leasepb.Command_Decide{Decide: d}}).Result; r.Code != leasepb.Code_OK {
			t.Fatal(r)
		}
	}
	if r := s.Apply(1, 1, transactionCommand(id, names...)).Result; r.Code != leasepb.Code_QUOTA_EXCEEDED {
		t.Errorf("more than %d: %v", maxRemoteNamespaces, r)
	}
	l := s.mutableLease(s.liveLease(id))
	l.metadata = []metadataPair{{key: "k", value: strings.Repeat("v", MaxCommandBytes-1000)}}
	list := slices.Clone(l.remoteNamespaces)
	add := func(upTo int) {
		for n := len(list); n < upTo; n++ {
			list = append(list, remoteNamespace{namespace: name(maxRemoteNamespaces + n), decisionNumber: math.MaxUint64})
		}
		s.setRemoteNamespaces(l, slices.Clone(list))
	}
	// A move can turn each of the lease's namespaces here into a remote one.
	add(maxNamespacesAfterMoves - 1)
	for i, want := range []leasepb.Code{leasepb.Code_OK, leasepb.Code_QUOTA_EXCEEDED} {
		if r := s.Apply(1, 1, acquireCommand(id, fmt.Sprintf("here %d", i), 0)).Result; r.Code != want {
			t.Errorf("lock %d here: %v", i, r)
		}
	}
	add(maxNamespacesAfterMoves + maxRemoteNamespaces)
	restored, err := DecodeSnapshot(bytes.NewReader(encode(t, s.Snapshot())))
	if err != nil || len(restored.liveLease(id).remoteNamespaces) != maxNamespacesAfterMoves+maxRemoteNamespaces {
		t.Errorf("not restored: %v", err)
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

// As in a transaction, an acquire that names the owner of its lease names no other owner.
func TestAddressToLockGroupComparesOwners(t *testing.T) {
	s := loaded(1, 1)
	id := numberedLease(0)
	l := s.mutableLease(s.liveLease(id))
	l.owner = "alice"
	s.setRemoteNamespaces(l, []remoteNamespace{{namespace: "far", decisionNumber: 1}})
	for owner, isOfLease := range map[string]bool{"": true, "alice": true, "bob": false} {
		cmd := &leasepb.Acquire{Lease: id[:], Owner: owner, Locks: []*leasepb.LockRequest{{Namespace: "far", Lock: "x", Permits: 1}}}
		if !s.AddressToLockGroup(cmd) || cmd.OwnerOfLease != isOfLease || cmd.Owner == "" {
			t.Errorf("owner %q: %v", owner, cmd)
		}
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
