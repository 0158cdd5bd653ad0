package lease

import "lockd/lease/leasepb"

// The limits of a group under the old rules of old_formats.go.

// groupFullCode returns the code with which a full group refuses.
func (s *State) groupFullCode() leasepb.Code {
	if s.followsOldRule(oldGroupSize) {
		return leasepb.Code_QUOTA_EXCEEDED
	}
	return leasepb.Code_GROUP_FULL
}

// refuseKeyAmongLocks is refuseNewKey under oldKeysAmongLocks.
func (s *State) refuseKeyAmongLocks() *leasepb.Result {
	if s.keyRecords.Len() >= maxRememberedKeys {
		return refuseFullKeyTable()
	}
	return nil
}
