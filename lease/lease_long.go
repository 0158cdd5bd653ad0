package lease

// After the loss of a majority, a recovered cluster grants nothing until the holders that it may have forgotten must
// have stopped. It cannot wait out a TTL of weeks. So a lease with a TTL above a day, a long lease, keeps others out
// for its whole TTL, but one response permits its holder to work for only an hour (R26). Other groups in which the
// lease has locks do not know its TTL, and are told that it is long.

// The limits of package api, which this package cannot import. They are part of the data format.
const (
	maxOrdinaryTTLMillis    = 24 * 60 * 60 * 1000
	longLeaseValidityMillis = 60 * 60 * 1000
)

// IsLongTTL reports whether a lease with this TTL is a long lease.
func IsLongTTL(ttlMillis int64) bool { return ttlMillis > maxOrdinaryTTLMillis }

// MaxValidityMillis returns for how long one response for a lease with this TTL can permit work (R26).
func MaxValidityMillis(ttlMillis int64) int64 {
	if IsLongTTL(ttlMillis) {
		return longLeaseValidityMillis
	}
	return ttlMillis
}

// isLong reports whether this group knows a lease to be long. A change of the TTL cannot change that.
func (l *lease) isLong() bool { return l.isLongAtHome || IsLongTTL(l.ttlMillis) }

// announcesLongLease reports whether the remote leases of a lease with this TTL are told that it is long.
func (s *State) announcesLongLease(ttlMillis int64) bool {
	return IsLongTTL(ttlMillis) && !s.followsOldRule(oldFreezesAreRuns)
}

// noteLongAtHome records what a command from the home group says about a mutable remote lease. The home group can
// have a newer format than this one.
func (s *State) noteLongAtHome(l *lease, isLong bool) {
	if isLong && l.isRemote && !s.followsOldRule(oldFreezesAreRuns) {
		l.isLongAtHome = true
	}
}
