package lease

import (
	"encoding/binary"
	"fmt"
	"math"
	"testing"

	"lockd/lease/leasepb"
)

// Batches follow each other without a gap until they cover all ranges. Each is as large
// as the limit allows, or has a single namespace.
func TestMoveBatches(t *testing.T) {
	const most = 20
	s := New()
	s.Apply(1, 1, &leasepb.Command{Format: Format, Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: &leasepb.ClaimInitialRanges{Ranges: []*leasepb.HashRange{{Last: math.MaxUint64}}}}})
	locks, keys, number := make(map[uint64]int), make(map[uint64]int), uint64(0)
	take := func(namespace string, keyed bool) {
		number++
		var random [12]byte
		binary.BigEndian.PutUint64(random[:], number)
		id := NewID(namespace, random)
		cmd := &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{
			Lease: id[:], OneShot: &leasepb.NewLease{TtlMs: 60_000}, Attempt: &leasepb.Attempt{Boot: 9, Id: number, SendCount: 1},
			Locks: []*leasepb.LockRequest{{Namespace: namespace, Lock: fmt.Sprint(number), Permits: 1}},
		}}}
		if keyed {
			cmd.Key = &leasepb.IdempotencyKey{Hash: id[:16], BodyHash: id[:16]}
			keys[HashNamespace(namespace)]++
		}
		if r := s.Apply(number, 1, cmd).Result; r.Code != leasepb.Code_OK {
			t.Fatalf("%s: %v", namespace, r)
		}
		locks[HashNamespace(namespace)]++
	}
	for i := range 60 {
		for k := range 1 + i%4 {
			take(fmt.Sprint("ns-", i), k == 0)
		}
	}
	for i := range 3 * most {
		take("many locks", false)
		take("many keys", i%2 == 0)
	}

	all := []*leasepb.HashRange{{First: 0, Last: 1 << 62}, {First: 1<<62 + 5, Last: math.MaxUint64}}
	namespaces, batches, next := 0, 0, uint64(0)
	for rest := all; len(rest) > 0; batches++ {
		p := s.NextMoveBatch(rest, most)
		if len(p.Ranges) == 0 || p.Ranges[0].First != rest[0].First {
			t.Fatalf("batch %d of %v is %v", batches, rest, p.Ranges)
		}
		hashes, locked, keyed := 0, 0, 0
		for hash, n := range locks {
			if newHashRanges(p.Ranges).containsHash(hash) {
				hashes, locked, keyed = hashes+1, locked+n, keyed+keys[hash]
			}
		}
		// Each lock has a lease of its own.
		if p.NamespaceCount != hashes || p.RecordCount != 2*locked+keyed {
			t.Errorf("batch %d counts %d namespaces and %d records, and has %d, %d locks and %d keys", batches, p.NamespaceCount, p.RecordCount, hashes, locked, keyed)
		}
		if hashes > 1 && (2*locked > most || keyed > most) {
			t.Errorf("batch %d: %d locks and %d keys of %d namespaces", batches, locked, keyed, hashes)
		}
		namespaces += p.NamespaceCount
		next = p.Ranges[len(p.Ranges)-1].Last
		rest = nil
		for _, r := range all {
			if r.Last > next {
				rest = append(rest, &leasepb.HashRange{First: max(r.First, next+1), Last: r.Last})
			}
		}
	}
	if next != math.MaxUint64 || namespaces != len(locks) || batches < 15 || batches > 40 {
		t.Errorf("%d batches up to %x have %d namespaces of %d", batches, next, namespaces, len(locks))
	}
	if p := s.NextMoveBatch(all, math.MaxInt); p.NamespaceCount != len(locks) || len(p.Ranges) != len(all) {
		t.Errorf("without a bound: %+v", p)
	}
}

func TestMoveBatchMayReachItsLimit(t *testing.T) {
	s := runLines(t, "acquire p/x a oneshot ns=p", "acquire q/x b oneshot ns=q", "acquire r/x c oneshot ns=r")
	for most, want := range map[int]int{3: 1, 4: 2, 5: 2, 6: 3} { // each namespace has a lock and a lease
		if got := s.state.NextMoveBatch(ownAll().GetClaimInitialRanges().Ranges, most).NamespaceCount; got != want {
			t.Errorf("a batch of at most %d records has %d namespaces, want %d", most, got, want)
		}
	}
}
