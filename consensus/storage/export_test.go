package storage

// AwaitRemovals waits until Pebble has removed its obsolete files, which it does in the background.
func (s *PebbleStore) AwaitRemovals() { s.db.TestOnlyWaitForCleaning() }
