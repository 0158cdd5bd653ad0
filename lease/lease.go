package lease

import (
	"cmp"
	"encoding/base32"
	"encoding/binary"
	"fmt"

	"lockd/lease/leasepb"
)

// ID identifies a lease. Its first 8 bytes are the hash of the lease's home namespace, so
// that any node can route it without a look-up. The other 12 are random; the node that
// serves the client chooses them before it proposes the lease. An ID is never used again.
type ID [20]byte

const idAlphabet = "0123456789abcdefghijklmnopqrstuv"

var lowerEncoding = base32.NewEncoding(idAlphabet).WithPadding(base32.NoPadding)

// NewID returns the ID of a lease with its home in namespace.
func NewID(namespace string, random [12]byte) ID {
	var id ID
	binary.BigEndian.PutUint64(id[:8], HashNamespace(namespace))
	copy(id[8:], random[:])
	return id
}

// ParseID parses the 32 characters that String returns.
func ParseID(s string) (ID, error) {
	var id ID
	if len(s) != lowerEncoding.EncodedLen(len(id)) {
		return ID{}, fmt.Errorf("lease id %q: not 32 characters long", s)
	}
	n, err := lowerEncoding.Decode(id[:], []byte(s))
	if err != nil {
		return ID{}, fmt.Errorf("lease id %q: %w", s, err)
	}
	if n != len(id) { // the decoder skips line breaks
		return ID{}, fmt.Errorf("lease id %q: not 32 characters of the alphabet", s)
	}
	return id, nil
}

// IDFromBytes returns the ID that a message contains as bytes. Without them it returns the
// zero ID, which no lease has.
func IDFromBytes(raw []byte) ID {
	var id ID
	copy(id[:], raw)
	return id
}

// String returns the ID as clients see it.
func (id ID) String() string { return lowerEncoding.EncodeToString(id[:]) }

// HomeHash returns the hash of the lease's home namespace.
func (id ID) HomeHash() uint64 { return binary.BigEndian.Uint64(id[:8]) }

// compare orders IDs by their bytes, faster than bytes.Compare does for so few.
func (id *ID) compare(other *ID) int {
	order := binary.BigEndian
	if a, b := order.Uint64(id[:]), order.Uint64(other[:]); a != b {
		return cmp.Compare(a, b)
	}
	if a, b := order.Uint64(id[8:]), order.Uint64(other[8:]); a != b {
		return cmp.Compare(a, b)
	}
	return cmp.Compare(order.Uint32(id[16:]), order.Uint32(other[16:]))
}

// maxLockEntriesPerLease bounds the locks that one lease holds, waits for or has
// reserved.
const maxLockEntriesPerLease = 10_000

// lease is the record of a lease in its home group or, as a remote lease, in another
// group in which it has locks.
type lease struct {
	id            ID
	homeNamespace string
	owner         string
	madeBy        string // the name of the caller that made it, or ""
	ttlMillis     int64
	// promisedMillis is how long the lease must live after an election, because of answers
	// that its holder got before the TTL became shorter, or under its minimum hold. 0 if ttlMillis is enough.
	promisedMillis int64
	// raisedFromMillis is the shortest TTL from which the lease was given a longer one, or 0 if it never was.
	raisedFromMillis int64
	// remainingMillis is the last checkpoint of the TTL, 0 if there is none or a keepalive
	// has arrived since (R25).
	remainingMillis int64
	lockDelayMillis int64 // 0 for none
	holdMillis      int64 // the minimum hold of its locks, or 0 (lease_hold.go); a remote lease knows it too
	metadata        []metadataPair
	// isOneShot is set if an acquire created the lease, which then ends with its last
	// lock.
	isOneShot bool
	// ttlStarted is set when the TTL runs. For a one-shot lease, it starts with the first
	// grant.
	ttlStarted bool
	// isFenced is set if the lease came from a backup and can neither be renewed nor acquire (lease_fence.go).
	isFenced bool
	// isMadeWithJWT is set if madeBy was proven with a JWT. A token or a certificate can have the same name.
	isMadeWithJWT bool
	uses          lockCounts
	// isRemote is set if the home of the lease is in another group. This group then knows the lease's id and its locks
	// here, and its owner if it is registered, but not its TTL.
	isRemote bool
	// staysIdle is set for a remote lease that keeps its record here without any lock, until
	// RemoveIdleLeases removes it.
	staysIdle bool
	// isRegistered is set for a remote lease that knows its owner and keysAreWithLocks. It is then registered for
	// the namespaces that it lists (lease_register.go).
	isRegistered bool
	// keysAreWithLocks is set if the lease was created under RegistrationFormat or later, so that none of its
	// acquires for one other namespace has a key in the home group.
	keysAreWithLocks bool
	// isLongAtHome is set for a remote lease, which has no TTL, if the lease is known to be long.
	isLongAtHome bool
	// remoteNamespaces are the namespaces of other groups in which the lease may hold
	// locks (R11). For a remote lease, they are the namespaces of this group in which it
	// was granted locks.
	remoteNamespaces namespaceList
	// pendingTransactions are the numbers of the lease's undecided transactions. They are sorted, because a snapshot
	// does not store the order in which they began. The slice is never changed in place.
	pendingTransactions []uint64
	// lostLocks are the locks that were taken from the lease by force, until it gets them
	// again. The slice is never changed in place.
	lostLocks []lostLock
	// endRecord is set if the lease has ended, but the entries since then had no budget
	// to release all its locks here.
	endRecord  *endedLease
	generation uint64
}

// lockCounts counts what a lease has in this group.
type lockCounts struct {
	held, queued, intents int32 // queued are entries in queues
}

func (c lockCounts) total() int { return int(c.held + c.queued + c.intents) }

func (c lockCounts) plus(o lockCounts) lockCounts {
	return lockCounts{held: c.held + o.held, queued: c.queued + o.queued, intents: c.intents + o.intents}
}

func (c lockCounts) minus(o lockCounts) lockCounts {
	return lockCounts{held: c.held - o.held, queued: c.queued - o.queued, intents: c.intents - o.intents}
}

func (s *State) countUses(id ID) (c lockCounts) {
	for entry := range s.lockEntriesOf(id, "") {
		if entry.isWaiting() {
			c.queued++
		} else {
			c.held++
		}
	}
	for range s.intentsOf(id, "") {
		c.intents++
	}
	return c
}

func (l *lease) expiryTimer() TimerChange {
	return TimerChange{
		ID:       TimerID{Kind: TimerLease, Lease: l.id},
		Duration: milliseconds(l.ttlMillis), Promised: milliseconds(l.promisedMillis), Remaining: milliseconds(l.remainingMillis),
		RenewsFor: milliseconds(l.promiseFloorMillis()), IsFenced: l.isFenced,
	}
}

// HasPromise reports whether a lease has a promise that the leader must count down (R6). The floor that a minimum hold
// sets does not count, because it never ends.
func (s *State) HasPromise(id ID) bool {
	l := s.liveLease(id)
	return l != nil && l.promisedMillis > l.promiseFloorMillis()
}

// lowerPromise records that at most remainingMillis are left of what the holder was promised under a longer TTL.
func (l *lease) lowerPromise(remainingMillis int64) {
	l.promisedMillis = min(l.promisedMillis, remainingMillis)
	if l.promisedMillis <= l.ttlMillis {
		l.promisedMillis = 0
	}
	l.setPromise(l.promisedMillis)
}

// forcedDelay returns the lock-delay after a lock is taken from l by force with a delay of requestedMillis.
//
// An operator who requests the TTL or more wants the lock closed until the holder must have stopped. The holder may rely
// on the lock for longer than the TTL that the operator has read: if that TTL replaced a longer one, or if it was raised
// after the read. In both cases the delay is extended (R14). A shorter delay is a deliberate choice not to wait for the
// holder.
func (s *State) forcedDelay(l *lease, requestedMillis int64) int64 {
	if s.followsOldRule(oldShortForcedDelay) || requestedMillis < l.shortestTTLMillis() {
		return requestedMillis
	}
	return max(requestedMillis, l.ttlMillis, l.promisedMillis)
}

// shortestTTLMillis returns the shortest TTL that the lease has had.
func (l *lease) shortestTTLMillis() int64 {
	if l.raisedFromMillis == 0 {
		return l.ttlMillis
	}
	return min(l.ttlMillis, l.raisedFromMillis)
}

func (l *lease) transactionID(number uint64) TransactionID {
	return TransactionID{HomeHash: l.id.HomeHash(), Number: number}
}

func lessLease(a, b *lease) bool { return a.id.compare(&b.id) < 0 }

// liveLease returns a lease that has not ended, or nil.
func (s *State) liveLease(id ID) *lease {
	if l := s.leaseRecord(id); l != nil && l.endRecord == nil {
		return l
	}
	return nil
}

// leaseRecord returns a lease that may have ended, or nil.
func (s *State) leaseRecord(id ID) *lease {
	s.scratch.lookupKeys.lease.id = id
	l, _ := s.leases.GetHint(&s.scratch.lookupKeys.lease, &s.scratch.hints.lease)
	return l
}

// mustMutableLease is mutableLease for a lease that must exist.
func (s *State) mustMutableLease(id ID) *lease {
	l := s.leaseRecord(id)
	if l == nil {
		s.panicInconsistent("lease %v does not exist", id)
	}
	return s.mutableLease(l)
}

// mutableLease returns a record that may be changed: a copy if a snapshot shares the
// given one.
func (s *State) mutableLease(l *lease) *lease {
	if l.generation != s.generation {
		clone := *l
		clone.generation = s.generation
		l = &clone
		s.leases.Set(l)
	}
	return l
}

// createLease stores a new lease with its home in this group, and counts it. Its TTL does not run until startLeaseTTL.
func (s *State) createLease(id ID, home string, of *leasepb.NewLease) *lease {
	n := s.mutableNamespace(home)
	n.leaseCount++
	l := &lease{
		id:              id,
		homeNamespace:   n.name,
		owner:           of.GetOwner(),
		madeBy:          of.GetMadeBy(),
		ttlMillis:       of.GetTtlMs(),
		lockDelayMillis: of.GetLockDelayMs(),
		holdMillis:      s.holdInFormat(of.GetHoldMs()),
		metadata:        newMetadataPairs(of.GetMetadata()),
		generation:      s.generation,

		keysAreWithLocks: !s.followsOldRule(oldNoRegistration),
		isMadeWithJWT:    of.GetMadeWithJwt() && !s.followsOldRule(oldUnmarkedJWTs),
	}
	s.derived.recordBytes += l.sizeBytes()
	s.derived.leasesByMaker.add(l.madeBy, 1)
	s.indexLongLease(l, indexed)
	s.leases.SetHint(l, &s.scratch.hints.lease)
	return l
}

// startLeaseTTL starts the TTL of a lease once. Later grants do not renew it (R6).
func (s *State) startLeaseTTL(l *lease) {
	if !l.ttlStarted {
		l.ttlStarted = true
		if l.holdMillis > l.ttlMillis {
			l.promisedMillis = l.holdMillis // R52
		}
		s.startTimer(l.expiryTimer())
	}
}

// changeLease gives a lease another TTL. The leader's timer is not shortened by it.
type changeLease struct{ *leasepb.ChangeLease }

func (cmd changeLease) validate() string {
	if !isValidLeaseID(cmd.GetLease()) || cmd.TtlMs < 1 || cmd.TtlMs > maxDurationMillis || !isValidDelay(cmd.PromisedMs) {
		return "malformed lease id or TTL"
	}
	return ""
}

func (changeLease) isLeaderOnly() bool { return true }

func (cmd changeLease) ownership(s *State) ownership { return s.ownershipOfLease(cmd.Lease) }

func (cmd changeLease) apply(s *State) *leasepb.Result {
	l := s.liveLease(IDFromBytes(cmd.Lease))
	if l == nil {
		return refuseLeaseNotFound()
	}
	if l.isFenced {
		return refuseFenced()
	}
	l = s.mutableLease(l)
	s.indexLongLease(l, unindexed)
	if cmd.TtlMs > l.ttlMillis && !s.followsOldRule(oldNoRaisedTTLs) {
		l.raisedFromMillis = l.shortestTTLMillis()
	}
	l.ttlMillis, l.remainingMillis = cmd.TtlMs, 0
	l.setPromise(cmd.PromisedMs)
	s.indexLongLease(l, indexed)
	if l.ttlStarted {
		s.startTimer(l.expiryTimer())
	}
	return resultForLease(l)
}

// createLease creates a lease. A repeat returns the existing one.
type createLease struct{ *leasepb.CreateLease }

func (cmd createLease) validate() string {
	switch {
	case !isValidLeaseID(cmd.GetLease()):
		return "malformed lease id"
	case !isValidNamespace(cmd.Namespace) || IDFromBytes(cmd.Lease).HomeHash() != HashNamespace(cmd.Namespace):
		return "the lease id does not belong to the namespace"
	}
	return validateNewLease(cmd.New)
}

func (cmd createLease) ownership(s *State) ownership { return s.ownershipOfLease(cmd.Lease) }

func (cmd createLease) newKeyRecord() keyRecord { return newKeyWithLease(replayWhileAlive, cmd.Lease) }

func (cmd createLease) apply(s *State) *leasepb.Result {
	if refusal := s.refuseMalformedHold(cmd.New.HoldMs); refusal != nil {
		return refusal
	}
	id := IDFromBytes(cmd.Lease)
	l := s.liveLease(id)
	if l == nil {
		if s.hasEnded(id) {
			return refuseLeaseNotFound() // R22
		}
		if refusal := s.refuseNewLease(cmd.New, growth{home: cmd.Namespace}); refusal != nil {
			return refusal
		}
		l = s.createLease(id, cmd.Namespace, cmd.New)
		s.startLeaseTTL(l)
	}
	if l.isFenced {
		return refuseFenced()
	}
	return resultForLease(l)
}
