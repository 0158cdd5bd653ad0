package lease

import (
	"fmt"
	"hash/crc32"
	"math"
	"strings"
	"testing"

	"lockd/internal/testing/recording"
	"lockd/lease/leasepb"
)

// What a full history forgets is part of the data format, but such a state is too large for a recording. Each hash
// comes from the release of its format, and never changes.
func TestLargeHistoryKeepsItsFormat(t *testing.T) {
	const holds, holdsPerSnapshot = 12_000, 2000
	for format, want := range map[uint64]string{
		9:  "91173a93",
		10: "d62223b6",
	} {
		for _, restarts := range []bool{false, true} {
			s, claim, id := New(), ownAll(), numberedLease(1)
			claim.Format = format
			claim.GetClaimInitialRanges().Ranges = []*leasepb.HashRange{eighthOfRingWith("jobs")}
			mustApply(t, s, claim)
			mustApply(t, s, createCommand(id))
			var hashes []byte
			for n := 1; n <= holds; n++ {
				applyMixedHold(t, s, id, n)
				if n%holdsPerSnapshot != 0 {
					continue
				}
				hashes = append(hashes, recording.Hash(encode(t, s.Snapshot()))...)
				if restarts {
					s = mustDecode(t, s.Snapshot())
				}
			}
			if got := recording.Hash(hashes); got != want {
				t.Errorf("format %d, restarts %t: the states have the hash %s, want %s", format, restarts, got, want)
			}
			if evicted := s.MonitoredJobs().Evicted; (evicted > 0) != (format >= uint64(oldNoMonitoredJobs)+1) {
				t.Errorf("format %d: %d monitored jobs were evicted", format, evicted)
			}
		}
	}
}

func eighthOfRingWith(namespace string) *leasepb.HashRange {
	const lowBits = math.MaxUint64 / 8
	hash := HashNamespace(namespace)
	return &leasepb.HashRange{First: hash &^ lowBits, Last: hash | lowBits}
}

// applyMixedHold applies hold n of a fixed sequence. It mixes busy, recurring and new names, with and without an exit
// status, that are monitored, retired or neither.
func applyMixedHold(t *testing.T, s *State, id ID, n int) {
	choose := func(what string, count uint32) uint32 {
		const prime = 65_521 // the low bits of similar checksums are correlated
		return crc32.ChecksumIEEE(fmt.Append(nil, n, what)) % prime % count
	}
	names := []uint32{3, 500, 60_000, 60_000}[choose("kind", 4)]
	lock := fmt.Sprint(choose("name", names))
	acquire, release := acquireCommand(id, lock, 0), releaseCommand(id, lock)
	acquire.AtUnixMs, release.AtUnixMs = int64(n)*2000, int64(n)*2000+1000
	acquire.GetAcquire().Owner = strings.Repeat("x", 200)
	if value := []string{"", "", "never", "1h", "26h", "8d"}[choose("overdue", 6)]; value != "" {
		acquire.GetAcquire().Metadata = []*leasepb.MetadataPair{{Key: "overdue_after", Value: value}}
	}
	if status := choose("status", 4); status < 2 {
		release.Ending = &leasepb.Ending{ExitStatus: &status}
	}
	mustApply(t, s, acquire)
	mustApply(t, s, release)
}
