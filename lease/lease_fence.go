package lease

import "lockd/lease/leasepb"

// A backup lacks what its leases did after it was taken. The holder of a restored lease may therefore rely on a lock
// that the restored cluster considers free, and a successful keepalive would let it do so forever. A restore can
// fence the leases to prevent that (R26).
//
// To its holder, a fenced lease is gone: keepalives, acquires and replays of both are refused with LEASE_NOT_FOUND,
// which clients of every release treat as the loss of all their locks. To everybody else it is a silent lease: it
// keeps its locks until it expires, because its holder may not have noticed yet. Releases work as usual. Its
// tokens do not verify, because it may have lost its locks after the backup, and a later holder may have written.
//
// Only the record in the home group is marked. That is enough: a restore leaves no lease registered in another
// group, the home group refuses to register or confirm a fenced one (R29), and a verify elsewhere queries the home.

// fenceFormat is the first format with fenced leases.
const fenceFormat = 6

// FenceLeases marks all leases so that they can never again be renewed or acquire a lock. It is for the state that
// CombineBackups returns, before SplitOff.
func (s *State) FenceLeases() {
	s.format = max(s.format, fenceFormat) // an earlier version would ignore the mark
	for _, l := range s.leases.Items() {
		if !l.isRemote {
			s.mutableLease(l).isFenced = true
		}
	}
}

func refuseFenced() *leasepb.Result {
	return refuseWith(leasepb.Code_LEASE_NOT_FOUND,
		"the lease was restored from a backup, which may lack some of its locks; stop using them and make a new lease")
}
