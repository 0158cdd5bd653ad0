package lease

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"lockd/lease/leasepb"
)

// A group remembers a request's idempotency key, so that a retry takes effect once (R8), and may forget none early.
// A busy client could thus fill the memory with keys. But a group that refused every new key would refuse releases too,
// and their locks would stay held.
//
// So remembered keys have a budget of their own, as large as the room for locks. A new key is one of three kinds:
//
//   - The key of an acquire or of a new lease is refused when the budget is used up, unless its namespace is small,
//     counted by its keys, and may use the reserve (R36).
//   - The key of a release that ends a holder, a wait or a lease is never refused. The size of each of these includes
//     the room for that key. If the budget is used up, the key keeps that room: keys beyond the budget count as locks
//     until they expire. So they can stop new grants, and cannot grow without bound.
//   - The key of a release or withdrawal that ends nothing here has no grant that could have reserved its room, but it
//     must stop late copies all the same. If the budget is used up, it goes to a spare that no other key can use. Only
//     when requests of this kind have filled the spare too is one refused, and it then has no effect.
//
// A release in steps is of the second kind if it ends something in any group. Its steps that end nothing use the spare
// while that has room, and otherwise count as locks too.

// maxRememberedKeys is the number of keys at which a group counts as full of them, whatever their size.
const maxRememberedKeys = 1_000_000

// Sizes of a key with its timer, and of each of its locks without the strings. They are part of the format.
const (
	keyBytes      = 150
	keyEntryBytes = 22
)

// The room of a holder and of a lease covers the key of its release. Otherwise these constants overflow.
const (
	_ = uint(lockEntryBytes - (keyBytes + keyEntryBytes + MaxNamespaceBytes))
	_ = uint(leaseBytes - keyBytes)
)

// keySizes are the sizes of one keyRecord, or their sums.
type keySizes struct {
	bytes      int64 // in the budget, or beyond it
	spareBytes int64
	oldBytes   int64 // in the room for locks, under oldKeysAmongLocks
}

func (sizes *keySizes) add(other keySizes, sign int64) {
	sizes.bytes += sign * other.bytes
	sizes.spareBytes += sign * other.spareBytes
	sizes.oldBytes += sign * other.oldBytes
}

func (k *keyRecord) sizes() keySizes {
	if k.isNumbered() {
		// The record is deleted with the next command of its process, and so its locks do not count.
		return keySizes{bytes: keyBytes + k.successor.sizeBytes(), oldBytes: oldKeyBytes}
	}
	size, oldSize := keyBytes, oldKeyBytes+lockEntryBytes*int64(len(k.lockEntries))
	for _, entry := range k.lockEntries {
		size += keyEntryBytes + len(entry.lock.namespace) + len(entry.lock.lock) + len(entry.owner) +
			int(entry.slots.packedBytes())
	}
	for _, name := range k.notHeldLocks {
		size += 2 + len(name.namespace) + len(name.lock)
	}
	for _, namespace := range k.remoteNamespaces {
		size += 1 + len(namespace)
	}
	if k.isInSpare {
		return keySizes{spareBytes: int64(size), oldBytes: oldSize}
	}
	return keySizes{bytes: int64(size) + k.successor.sizeBytes(), oldBytes: oldSize}
}

// keyBytesApart returns the size of the keys that stateBytes leaves out.
func (s *State) keyBytesApart() int64 {
	if s.followsOldRule(oldKeysAmongLocks) {
		return 0
	}
	return s.keyRecords.bytes + s.keyRecords.spareBytes
}

// keyBudget returns the budget that the current command allows for keys.
func (s *State) keyBudget() int64 {
	return min(cmp.Or(max(s.scratch.command.GetMaxKeyBytes(), 0), s.lockBudget()), MaxGroupBytes)
}

// keyBytesInLockRoom returns how much of the room for locks the keys of releases still occupy. A full node lowers one
// budget of a command at a time. The greater one counts, so that this does not push existing keys into the room for locks.
func (s *State) keyBytesInLockRoom() int64 {
	if s.followsOldRule(oldKeysAmongLocks) {
		return 0
	}
	return max(0, s.keyRecords.bytes-s.inheritedRoom.bytes-max(s.keyBudget(), s.lockBudget()))
}

// keyRoom is an amount of keys, in the units of both limits.
type keyRoom struct{ count, bytes int64 }

func (t *keyTable) usedRoom() keyRoom { return keyRoom{count: int64(t.Len()), bytes: t.bytes} }

func (r keyRoom) minus(other keyRoom) keyRoom {
	return keyRoom{count: r.count - other.count, bytes: r.bytes - other.bytes}
}

// inheritRoom makes the room of keys follow them in a move: gained is what has arrived, and is negative for keys that
// have left. Otherwise the survivor of a removed group would refuse a load that the two had carried.
//
// The room outlasts the moved keys, because their clients continue to send new ones. It never exceeds what the table
// uses, so it ends when the load does.
func (s *State) inheritRoom(gained keyRoom) {
	if s.followsOldRule(oldMovedKeysFillBudget) {
		return
	}
	room, used := &s.inheritedRoom, s.keyRecords.usedRoom()
	room.count = max(0, min(room.count+gained.count, used.count))
	room.bytes = max(0, min(room.bytes+gained.bytes, used.bytes))
}

// keyByteLimit returns the size at which the group is full of keys. A node that is out of memory honours no inherited
// room.
func (s *State) keyByteLimit() int64 {
	if s.scratch.command.GetNodeFullOfKeys() != "" {
		return s.keyBudget()
	}
	return min(s.keyBudget()+s.inheritedRoom.bytes, MaxGroupBytes)
}

func (s *State) isFullOfKeys() bool {
	own := s.keyRecords.usedRoom().minus(s.inheritedRoom)
	return own.count >= maxRememberedKeys || s.keyRecords.bytes >= s.keyByteLimit()
}

// refuseNewKey returns a refusal if a command with a new key must not even be tried, else nil. Releases and withdrawals
// pass, because only their outcome shows whether they need placeUnreservedKey.
func (s *State) refuseNewKey(rule replayRule, isWithdrawal bool) *leasepb.Result {
	if s.followsOldRule(oldKeysAmongLocks) {
		return s.refuseKeyAmongLocks()
	}
	if rule == replayAlways || isWithdrawal || !s.isFullOfKeys() {
		return nil
	}
	return s.refuseForKeys()
}

// placeUnreservedKey finds room for the new key of a request that ends nothing in this group, or returns a refusal.
func (s *State) placeUnreservedKey(k *keyRecord) *leasepb.Result {
	if s.followsOldRule(oldKeysAmongLocks) || k.isNumbered() || !s.isFullOfKeys() {
		return nil
	}
	// Half of the budget has room for a key of every lease that has its home here and its locks elsewhere.
	k.isInSpare = s.keyRecords.spareBytes < s.keyBudget()/2
	if k.isInSpare || s.scratch.command.GetRelease().GetEndsSomething() {
		return nil
	}
	return s.refuseForKeys()
}

// noteNotHeld stores the locks that a release has named in vain. No grant has reserved room for their names, so a group
// that is full of keys leaves them out.
func (s *State) noteNotHeld(k *keyRecord, locks []*leasepb.LockRef) {
	if len(locks) > 0 && !s.followsOldRule(oldKeysAmongLocks) && !k.isNumbered() && s.isFullOfKeys() {
		k.notHeldLocks, k.omitsNotHeld = nil, true
		return
	}
	k.notHeldLocks = convertAll(locks, lockNameOf)
}

// notHeldAmong returns what noteNotHeld was given. named are the locks of a copy of the release.
func (k *keyRecord) notHeldAmong(named []*leasepb.ReleaseRef) (notHeld []lockName) {
	if !k.omitsNotHeld {
		return k.notHeldLocks
	}
	for _, r := range named {
		name := lockName{namespace: r.Namespace, lock: r.Lock}
		wasReleased := slices.ContainsFunc(k.lockEntries, func(entry *lockEntry) bool { return entry.lock == name })
		if !wasReleased && !slices.Contains(k.remoteNamespaces, r.Namespace) {
			notHeld = append(notHeld, name)
		}
	}
	return notHeld
}

// endedNothing reports whether a release with this result has left the group's locks and waits as they were.
func (s *State) endedNothing(result *leasepb.Result) bool {
	return result.Code == leasepb.Code_OK && len(s.scratch.releasedEntries) == 0 && !result.Cancelled && !result.More
}

// endsNothing reports whether a forced release would succeed without ending a holder, an intent or a lock-delay. Unlike
// other releases it may still close the lock, so that a refusal must come before it is applied.
func (cmd forceRelease) endsNothing(s *State) bool {
	lock := s.lockRecord(lockNameOf(cmd.Lock))
	if cmd.Token != 0 || lock == nil {
		return cmd.Token == 0
	}
	opensLock := cmd.LockDelayMs != nil && *cmd.LockDelayMs == 0 &&
		(lock.firstClosingDelay() != nil || lock.barrier != nil)
	return lock.holders.len() == 0 && lock.intent == nil && !opensLock
}

// A refusal for keys has no code of its own, so the node that serves the client recognizes it by how its detail begins.
// The error then matches ErrFullOfKeys, and a scheduled job is told to retry. That node may run another release than
// the leader, so these texts are part of the protocol between nodes: do not change a byte of them.
const (
	keyCountRefusalPrefix = "too many idempotency keys are remembered; "
	keyBytesRefusalPrefix = "remembered idempotency keys fill their "
)

func isRefusedForKeys(r *leasepb.Result) bool {
	return r.Code == leasepb.Code_QUOTA_EXCEEDED && strings.HasPrefix(r.Detail, keyCountRefusalPrefix) ||
		r.Code == leasepb.Code_GROUP_FULL && strings.HasPrefix(r.Detail, keyBytesRefusalPrefix)
}

func refuseFullKeyTable() *leasepb.Result {
	return refuseWith(leasepb.Code_QUOTA_EXCEEDED, keyCountRefusalPrefix+"try again in two minutes")
}

// refuseForKeys returns the refusal of a group that is full of keys.
func (s *State) refuseForKeys() *leasepb.Result {
	if s.keyRecords.bytes < s.keyByteLimit() {
		return refuseFullKeyTable()
	}
	if node := s.scratch.command.GetNodeFullOfKeys(); node != "" {
		const reason = keyBytesRefusalPrefix + "part of max-node-bytes on node %s; " +
			"try again in two minutes, or raise that limit and restart the node"
		return refuseWith(leasepb.Code_GROUP_FULL, fmt.Sprintf(reason, node))
	}
	const reason = keyBytesRefusalPrefix + "budget of %d MiB; " +
		"try again in two minutes, use batches, add groups to the cluster, or raise max-group-bytes"
	return refuseWith(leasepb.Code_GROUP_FULL, fmt.Sprintf(reason, s.keyByteLimit()>>20))
}
