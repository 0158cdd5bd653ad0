package lease

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"lockd/lease/leasepb"
)

// A release of several locks without their tokens would end any grant that it finds. With an idempotency key it must
// take effect once as a whole (R8): a late copy must not release a newer grant, not even in a namespace where the first
// copy found nothing, and however the namespaces have moved between groups since. It therefore runs in steps:
//
//   - BEGIN goes to the home group. One entry releases the locks there, aborts the lease's transactions, and stores
//     the key with a new number and the remaining namespaces. Every copy of the request gets that number and list.
//   - PART goes to the groups of these namespaces. Each namespace stores its own outcome under the key and the number,
//     also if it had nothing to release. The record moves with the namespace.
//   - FORGET deletes the record at home if no step found anything, because refusals are not remembered. A later
//     request with the key gets another number, and so does not see the old parts.
//
// A step that finds nothing may have no room for its key (limit_keys.go). Then PROBE asks the remaining namespaces
// whether the release ends anything, and if so, the steps continue with EndsSomething and are not refused.

// MaxPartNamespaces is the greatest number of namespaces in one part of a release.
const MaxPartNamespaces = 256

// maxReleaseTime bounds the time between a step and the response to the client. The record of a step is kept that much
// longer, because KeyRetention counts from the response.
const maxReleaseTime = 5 * time.Second

func (cmd release) validateStep() string {
	if cmd.Step == leasepb.ReleaseStep_RELEASE_STEP_NONE {
		return ""
	}
	isMalformed := func(namespace string) bool { return !isValidNamespace(namespace) }
	switch {
	case !cmd.Multi || cmd.Withdraw || cmd.WasWithdrawn || cmd.Namespace != "":
		return "malformed step of a release"
	case cmd.Step == leasepb.ReleaseStep_RELEASE_STEP_BEGIN:
		return ""
	case cmd.ReleaseNumber == 0 && cmd.Step != leasepb.ReleaseStep_RELEASE_STEP_PROBE:
		return "the step of a release has no number"
	case cmd.Step == leasepb.ReleaseStep_RELEASE_STEP_FORGET:
		return ""
	case !cmd.isForNamespaces():
		return "unknown step of a release"
	case len(cmd.Namespaces) == 0 || len(cmd.Namespaces) > MaxPartNamespaces || slices.ContainsFunc(cmd.Namespaces, isMalformed):
		return "malformed namespaces of a release"
	}
	return ""
}

// isForNamespaces reports whether a step goes to the group of its first namespace, and not to the home group.
func (cmd release) isForNamespaces() bool {
	return cmd.Step == leasepb.ReleaseStep_RELEASE_STEP_PART || cmd.Step == leasepb.ReleaseStep_RELEASE_STEP_PROBE
}

func (s *State) applyReleaseStep(key *leasepb.IdempotencyKey, cmd release) *leasepb.Result {
	if key == nil {
		return refuseWith(leasepb.Code_INVALID, "the step of a release has no idempotency key")
	}
	hash, home := KeyHash(key.Hash), IDFromBytes(cmd.Lease).HomeHash()
	if len(key.CanonicalHash) > 0 {
		hash = KeyHash(key.CanonicalHash)
	}
	switch {
	case cmd.Step == leasepb.ReleaseStep_RELEASE_STEP_FORGET:
		if k := s.keyRecord(home, hash); k != nil && k.releaseNumber == cmd.ReleaseNumber {
			s.deleteKeyRecord(k)
		}
		return &leasepb.Result{}
	case s.hasKeyWithoutSteps(hash, cmd), s.hasKeyWithoutSteps(KeyHash(key.Hash), cmd): // see keyHashes
		return &leasepb.Result{HasKeyWithoutSteps: true}
	case cmd.Step == leasepb.ReleaseStep_RELEASE_STEP_PROBE:
		return s.probeRelease(hash, cmd.Release)
	case cmd.Step == leasepb.ReleaseStep_RELEASE_STEP_PART:
		// A refused part stores no key, and an earlier send must not take effect after the client was refused (S6).
		if !s.noteSend(HashNamespace(cmd.Namespaces[0])) {
			return refuseLateSend()
		}
		return s.releasePart(hash, cmd.Release)
	}
	if k := s.keyRecord(home, hash); k != nil {
		s.rememberAgain(k)
	}
	return s.applyWithKey(key, cmd)
}

// rememberAgain restarts the retention of a step's record. If an earlier copy of the request failed halfway, the
// current copy is the first to succeed, and all records must last for KeyRetention after that.
func (s *State) rememberAgain(k *keyRecord) {
	s.deleteKeyRecord(k)
	s.rememberKey(new(*k))
}

// beginRelease does the share of the home group. The result names the namespaces that are left.
func (s *State) beginRelease(l *lease, cmd *leasepb.Release) *leasepb.Result {
	var result *leasepb.Result
	if len(cmd.Locks) == 0 {
		result = s.releaseLocks(l, cmd)
	} else {
		result = s.beginReleaseOfList(l, cmd)
	}
	if result.Code == leasepb.Code_OK {
		result.ReleaseNumber = s.nextNumber()
	}
	return result
}

func (s *State) beginReleaseOfList(l *lease, cmd *leasepb.Release) *leasepb.Result {
	var local, withdrawn []*leasepb.ReleaseRef
	var remoteNamespaces []string
	for _, r := range cmd.Locks {
		if s.ownsNamespace(r.Namespace) {
			local = append(local, r)
			continue
		}
		if !slices.Contains(remoteNamespaces, r.Namespace) {
			remoteNamespaces = append(remoteNamespaces, r.Namespace)
		}
		if r.Token == 0 { // a token means a granted lock, and not a later request for it
			withdrawn = append(withdrawn, r)
		}
	}
	if len(remoteNamespaces) == 0 {
		return s.releaseLocks(l, cmd)
	}
	isCancelled := len(withdrawn) > 0 && s.withdrawTransactions(l, withdrawn)
	result := s.releaseIfHeld(l, local, cmd.LockDelayMs)
	if s.liveLease(l.id) != nil {
		s.removeUnusedOneShot(l)
	}
	result.Cancelled = result.Cancelled || isCancelled
	result.RemoteNamespaces = remoteNamespaces
	return result
}

// releaseIfHeld releases the listed locks, and succeeds even if the lease has none of them. l may be nil.
func (s *State) releaseIfHeld(l *lease, locks []*leasepb.ReleaseRef, lockDelayMillis int64) *leasepb.Result {
	if l != nil && len(locks) > 0 {
		result := s.releaseLocks(s.mutableLease(l), &leasepb.Release{Locks: locks, Multi: true, LockDelayMs: lockDelayMillis})
		if result.Code == leasepb.Code_OK {
			return result
		}
	}
	toLockRef := func(r *leasepb.ReleaseRef) *leasepb.LockRef {
		return &leasepb.LockRef{Namespace: r.Namespace, Lock: r.Lock}
	}
	return &leasepb.Result{NotHeld: convertAll(locks, toLockRef)}
}

// partKey returns the key under which the namespaces store their outcomes. It depends on the lease, because leases of
// different home groups can use the same key and be given the same number.
func partKey(key KeyHash, id ID, releaseNumber uint64) (part KeyHash) {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(slices.Concat(key[:], id[:]), releaseNumber))
	copy(part[:], sum[:])
	return part
}

// releasePart releases locks in one namespace after the other, or looks the outcome up. It stops at a namespace that
// belongs to another group, is blocked, or exceeds the budget. The result names the namespaces that are left.
func (s *State) releasePart(key KeyHash, cmd *leasepb.Release) *leasepb.Result {
	key = partKey(key, IDFromBytes(cmd.Lease), cmd.ReleaseNumber)
	result := &leasepb.Result{}
	for i, namespace := range cmd.Namespaces {
		if i > 0 && (!s.ownsNamespace(namespace) || s.remainingReleases() == 0) {
			result.RemoteNamespaces = cmd.Namespaces[i:]
			break
		}
		k, refusal := s.releaseNamespaceOnce(key, namespace, cmd)
		if refusal != nil && i == 0 {
			return refusal
		}
		if refusal != nil || k.state == keyUnfinished {
			result.RemoteNamespaces = cmd.Namespaces[i:]
			break
		}
		result.Released = append(result.Released, grantMessages(k.lockEntries)...)
		result.NotHeld = append(result.NotHeld, lockRefMessages(k.notHeldAmong(locksIn(namespace, cmd.Locks)))...)
		result.Cancelled = result.Cancelled || k.cancelled
	}
	return result
}

// releaseNamespaceOnce returns the record of a part in one namespace, and does the work first if it is not done.
func (s *State) releaseNamespaceOnce(key KeyHash, namespace string, cmd *leasepb.Release) (*keyRecord, *leasepb.Result) {
	s.countTouchedRecords(1)
	id, homeHash := IDFromBytes(cmd.Lease), HashNamespace(namespace)
	next := keyRecord{hash: key, homeHash: homeHash, replayRule: replayAlways, lease: id, releaseNumber: cmd.ReleaseNumber}
	known := s.keyRecord(homeHash, key)
	switch {
	case known == nil:
	case known.releaseNumber != cmd.ReleaseNumber:
		return nil, refuseMismatch()
	case known.state != keyUnfinished:
		s.rememberAgain(known)
		return known, nil
	default:
		next = *known
	}
	l := s.liveLease(id)
	locks, more := s.locksToRelease(id, namespace, cmd.Locks)
	if in := s.intentBlockingPart(l, namespace, locks, len(cmd.Locks) == 0); in != nil {
		return nil, refuseReserved(in)
	}

	s.scratch.releasedEntries = s.scratch.releasedEntries[:0]
	result := s.releaseIfHeld(l, locks, cmd.LockDelayMs)
	if known == nil && s.endedNothing(result) {
		if full := s.placeUnreservedKey(&next); full != nil {
			return nil, full
		}
	}
	next.lockEntries = slices.Concat(next.lockEntries, s.scratch.releasedEntries)
	next.cancelled = next.cancelled || result.Cancelled
	next.state = stateAfterSuccess(more)
	if len(cmd.Locks) > 0 {
		s.noteNotHeld(&next, result.NotHeld)
	}
	if known != nil {
		s.deleteKeyRecord(known)
	}
	s.rememberKey(&next)
	return &next, nil
}

// locksToRelease returns the listed locks of a namespace. Without a list, it returns those that the lease holds or
// waits for there, as many as the budget allows.
func (s *State) locksToRelease(id ID, namespace string, listed []*leasepb.ReleaseRef) (locks []*leasepb.ReleaseRef, more bool) {
	if len(listed) > 0 {
		return locksIn(namespace, listed), false
	}
	if s.liveLease(id) == nil {
		return nil, false
	}
	room := max(1, s.remainingReleases())
	for entry := range s.lockEntriesOf(id, namespace) {
		if len(locks) == room {
			return locks, true
		}
		locks = append(locks, &leasepb.ReleaseRef{Namespace: namespace, Lock: entry.lock.lock})
	}
	return locks, false
}

func locksIn(namespace string, locks []*leasepb.ReleaseRef) []*leasepb.ReleaseRef {
	return slices.DeleteFunc(slices.Clone(locks), func(r *leasepb.ReleaseRef) bool { return r.Namespace != namespace })
}

// intentBlockingPart is intentBlockingRelease for one namespace. l may be nil.
func (s *State) intentBlockingPart(l *lease, namespace string, locks []*leasepb.ReleaseRef, releasesAll bool) *intent {
	if l == nil || !l.isRemote {
		return nil
	}
	if in := firstOf(s.intentsOf(l.id, namespace)); in != nil && releasesAll {
		return in // its transaction may be committed (R4)
	}
	if len(locks) == 0 {
		return nil
	}
	return s.intentBlockingRelease(l, locks)
}
