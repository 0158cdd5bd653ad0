package access

import (
	"bytes"
	"sort"
)

// leaseIDBytes is the length of a lease.ID.
const leaseIDBytes = 20

// LeaseSet is the ids of leases, sorted and concatenated. A restored cluster can have millions, and this form is
// stored and searched without decoding.
type LeaseSet []byte

// Contains reports whether the set has an id.
func (s LeaseSet) Contains(id [leaseIDBytes]byte) bool {
	_, found := sort.Find(len(s)/leaseIDBytes, func(i int) int {
		return bytes.Compare(id[:], s[i*leaseIDBytes:][:leaseIDBytes])
	})
	return found
}

// Intersect returns the ids that are in both sets.
func (s LeaseSet) Intersect(other LeaseSet) (both LeaseSet) {
	for ; len(s) >= leaseIDBytes; s = s[leaseIDBytes:] {
		if other.Contains([leaseIDBytes]byte(s)) {
			both = append(both, s[:leaseIDBytes]...)
		}
	}
	return both
}
