package lease

// Usage says how full the tables of a group are. Each value is the part of a limit that is in use. From 1 on, the group
// refuses new records of that kind, except that small namespaces have a reserve for Locks and for Keys (R36).
type Usage struct {
	Locks float64 // with leases and waits
	Keys  float64 // by their number or their size, whichever is nearer to its limit
	Lanes float64
}

// Usage returns how full the group is for commands with the given MaxGroupBytes, in O(1). It ignores the lower limits
// that a full node sets.
func (s *State) Usage(maxGroupBytes int64) Usage {
	budget := int64(MaxGroupBytes)
	if maxGroupBytes > 0 {
		budget = min(maxGroupBytes, budget)
	}
	lockBytes, keys := s.stateBytes(), s.keyRecords.usedRoom()
	keyUsage := float64(keys.count-s.inheritedRoom.count) / maxRememberedKeys
	if !s.followsOldRule(oldKeysAmongLocks) {
		lockBytes += max(0, keys.bytes-s.inheritedRoom.bytes-budget) // see keyBytesInLockRoom
		keyUsage = max(keyUsage, float64(keys.bytes)/float64(min(budget+s.inheritedRoom.bytes, MaxGroupBytes)))
	}
	// Lanes are refused before they would exceed their budget, so the table is full when no further one fits.
	laneLimit := max(1, s.laneBudget-(laneRecordBytes+laneOutcomeBytes)+1)
	return Usage{
		Locks: float64(lockBytes) / float64(budget),
		Keys:  keyUsage,
		Lanes: float64(s.derived.laneBytes) / float64(laneLimit),
	}
}
