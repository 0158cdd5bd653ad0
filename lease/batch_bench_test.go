package lease

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"

	"lockd/lease/leasepb"
)

// batchPair returns a batch that acquires locks in 16 namespaces, and one that releases them.
func batchPair(lane string, size int) (acquires, releases *leasepb.Command) {
	id, random := hashText(lane), rand.New(rand.NewPCG(1, HashNamespace(lane)))
	of := &leasepb.NewLease{Owner: "worker", TtlMs: 30_000}
	first := &leasepb.Batch{Lane: id[:], Sequence: 1, BodyHash: id[:], NewLease: of}
	second := &leasepb.Batch{Lane: id[:], Sequence: 2, BodyHash: id[:]}
	for i := range uint32(size) {
		var suffix [12]byte
		binary.BigEndian.PutUint64(suffix[:], random.Uint64())
		namespace, lock := fmt.Sprintf("bench-%d", i%16), fmt.Sprintf("lock-%d", random.Uint32())
		lease := NewID(namespace, suffix)
		first.Operations = append(first.Operations,
			&leasepb.BatchOperation{Position: i, Namespace: namespace, Lock: lock, Lease: lease[:], Permits: 1})
		second.Operations = append(second.Operations,
			&leasepb.BatchOperation{Position: i, Namespace: namespace, Lock: lock, Lease: lease[:], IsRelease: true})
	}
	return batchCommand(first), batchCommand(second)
}

func batchCommand(b *leasepb.Batch) *leasepb.Command {
	return &leasepb.Command{AtUnixMs: 1_800_000_000_000, Op: &leasepb.Command_Batch{Batch: b}}
}

// applyPair applies the batches of batchPair, and prepares them for their next use.
func applyPair(apply func(index, term uint64, cmd *leasepb.Command) Outcome, pair ...*leasepb.Command) (events int) {
	for _, cmd := range pair {
		events += len(apply(1, 1, cmd).Events)
		cmd.GetBatch().Sequence += 2
	}
	return events
}

// BenchmarkBatch acquires and releases 64 locks, while 256 others are held.
func BenchmarkBatch(b *testing.B) {
	const size = 64
	for _, role := range []string{"leader", "follower"} {
		b.Run(role, func(b *testing.B) {
			s := New()
			s.Apply(1, 1, ownAll())
			held, _ := batchPair("held", MaxBatchOperations)
			s.Apply(1, 1, held)
			apply := s.Apply
			if role == "follower" {
				apply = s.ApplyWithoutResult
			}
			acquires, releases := batchPair("lane", size)
			b.ReportAllocs()
			for b.Loop() {
				if events := applyPair(apply, acquires, releases); events != 2*size {
					b.Fatalf("%d events, want %d", events, 2*size)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*size), "ns/pair")
		})
	}
}
