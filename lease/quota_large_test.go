//go:build slow

package lease

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"strings"
	"testing"

	"lockd/lease/leasepb"
)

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

// TestR8FullTable: a full table refuses new keys and deletes none early. Otherwise the
// retry of a request could take effect a second time.
func TestR8FullTable(t *testing.T) {
	s := loaded(1, 0)
	for n := range maxRememberedKeys - 1 {
		var hash KeyHash
		binary.BigEndian.PutUint64(hash[:], uint64(n))
		s.keyRecords.Load(&keyRecord{homeHash: HashNamespace("jobs"), hash: hash, state: keyDone, replayRule: replayAlways, index: 1})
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
	add := func(upTo int) {
		for n := l.remoteNamespaces.len(); n < upTo; n++ {
			s.listNamespace(l, name(maxRemoteNamespaces+n), math.MaxUint64)
		}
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
	if err != nil || restored.liveLease(id).remoteNamespaces.len() != maxNamespacesAfterMoves+maxRemoteNamespaces {
		t.Errorf("not restored: %v", err)
	}
}
