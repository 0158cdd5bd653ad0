package lease

import "lockd/lease/leasepb"

// The limits of a group under the old rules of old_formats.go.

// refuseKeyAmongLocks is refuseNewKey under oldKeysAmongLocks.
func (s *State) refuseKeyAmongLocks() *leasepb.Result {
	if s.keyRecords.Len() >= maxRememberedKeys {
		return refuseFullKeyTable()
	}
	return nil
}
