package lease

import (
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"

	"lockd/lease/leasepb"
)

// A lease lives in one group, its home, and may ask for a lock in another, where it is a remote lease. If the home did
// not know of that lock, the lease could end and the lock stay held forever. So a group grants a lock to a remote lease
// only if the end of the lease will reach it: the home group must list the namespace, or wait for its Drop (R11, R22).
// Registration establishes that without a transaction (R29):
//
//  1. The group of the namespace refuses the acquire, and issues a ticket: a new number of its counter.
//  2. Register lists the namespace in the home group, under a new number of that group.
//  3. The acquire returns with the ticket and that number, and creates the remote lease.
//
// The home group can unlist the namespace between steps 2 and 3, because the lease has ended or was idle there. It
// does so only after the group of the namespace has removed the registration, and every such removal invalidates the
// earlier tickets, even if there was nothing to remove yet. A move can unlist a namespace too, and invalidates all.

// RegistrationFormat is the first format in which the group of a namespace decides all acquires within it.
const RegistrationFormat = 6

// ticketSlots is the number of slots in ticketBounds. Pairs of a lease and a namespace that share a slot invalidate
// each other's tickets, which only costs another registration.
const ticketSlots = 4096

// ticketBounds has the smallest valid tickets.
type ticketBounds struct {
	least  uint64   // for all leases and namespaces
	bySlot []uint64 // nil, or ticketSlots items
}

func ticketSlot(id ID, namespace string) uint64 {
	return (xxhash.Sum64(id[:])*31 + HashNamespace(namespace)) % ticketSlots
}

// invalidateTickets voids the tickets that were issued so far for a lease and a namespace.
func (s *State) invalidateTickets(id ID, namespace string) {
	if s.followsOldRule(oldNoRegistration) {
		return
	}
	if s.tickets.bySlot == nil {
		s.tickets.bySlot = make([]uint64, ticketSlots)
	}
	s.tickets.bySlot[ticketSlot(id, namespace)] = s.counter + 1
}

// invalidateAllTickets also voids those of a range's previous groups, whose counters were not greater (R16).
func (s *State) invalidateAllTickets() {
	if !s.followsOldRule(oldNoRegistration) {
		s.tickets = ticketBounds{least: s.counter + 1}
	}
}

func (s *State) isValidTicket(id ID, namespace string, ticket uint64) bool {
	return ticket >= s.tickets.least && (s.tickets.bySlot == nil || ticket >= s.tickets.bySlot[ticketSlot(id, namespace)])
}

// registerRemoteLease applies the registration of an acquire, if it is valid. The caller must not keep records of the
// lease from before.
func (s *State) registerRemoteLease(id ID, namespace string, r *leasepb.Registration) {
	if r.GetNumber() == 0 || !s.isValidTicket(id, namespace, r.Ticket) {
		return
	}
	l := s.leaseRecord(id)
	if l == nil {
		l = s.createRemoteLease(id)
		l.holdMillis = s.holdInFormat(r.HoldMs)
	}
	l = s.mutableLease(l)
	l.isRegistered, l.owner, l.keysAreWithLocks = true, r.Owner, !r.MayHaveKeysAtHome
	l.staysIdle = l.staysIdle || !r.OneShot
	s.noteLongAtHome(l, r.IsLong)
	s.listNamespace(l, namespace, r.Number)
	s.noteRemoteRelease(l, namespace) // the acquire may be refused
}

// copyRegistration makes a remote lease know what another record of it has learned from the home group.
func (l *lease) copyRegistration(from *lease) {
	if from.isRegistered {
		l.isRegistered, l.owner, l.keysAreWithLocks = true, from.owner, from.keysAreWithLocks
	}
}

func (s *State) refuseUnregistered() *leasepb.Result {
	r := refuseWith(leasepb.Code_NEEDS_REGISTRATION, "the lease is not registered for the namespace")
	r.Ticket = s.nextNumber()
	return r
}

// RegisterCommand returns the command for the home group after an acquire was refused with NEEDS_REGISTRATION.
func RegisterCommand(refused *leasepb.Command, ticket uint64) *leasepb.Command {
	a := refused.GetAcquire()
	op := &leasepb.Register{Lease: a.Lease, Namespace: a.Locks[0].Namespace, Ticket: ticket, Key: refused.Key}
	return &leasepb.Command{
		AtUnixMs: refused.AtUnixMs, Format: RegistrationFormat, Op: &leasepb.Command_Register{Register: op},
	}
}

// register lists a namespace in the record of a lease. The number is new each time, so that no earlier report of an
// idle lease unlists the namespace. If no acquire follows, the namespace stays listed until the leader trims it.
type register struct{ *leasepb.Register }

func (cmd register) validate() string {
	if !isValidLeaseID(cmd.GetLease()) || !isValidNamespace(cmd.Namespace) {
		return "malformed registration"
	}
	return validateKey(cmd.Key, acquire{})
}

func (cmd register) ownership(s *State) ownership { return s.ownershipOfLease(cmd.Lease) }

func (cmd register) apply(s *State) *leasepb.Result {
	l := s.liveLease(IDFromBytes(cmd.Lease))
	if refusal := refuseEndedOrFenced(l); refusal != nil {
		return refusal
	}
	if s.hasKeyAtHome(l, cmd.Key) {
		return refuseWithoutTransaction()
	}
	result := resultForLease(l)
	result.Registration = &leasepb.Registration{
		Ticket: cmd.Ticket, Owner: l.owner, OneShot: l.isOneShot, MayHaveKeysAtHome: !l.keysAreWithLocks,
		IsLong: s.announcesLongLease(l.ttlMillis), HoldMs: l.holdMillis,
	}
	if s.ownsNamespace(cmd.Namespace) {
		return result // a move has united the two
	}
	if !l.listsNamespace(cmd.Namespace) && s.isAtNamespaceLimit(l) {
		return limitOfNamespaces.refuse("; release some")
	}
	l = s.mutableLease(l)
	result.Registration.Number = s.nextNumber()
	s.listNamespace(l, cmd.Namespace, result.Registration.Number)
	s.startLeaseTTL(l) // this group will not learn of the first grant of a one-shot lease
	return result
}

func (s *State) isAtNamespaceLimit(l *lease) bool {
	listed := s.countPossibleRemoteNamespaces(l)
	return listed >= maxRemoteNamespaces || listed+l.uses.total() >= maxNamespacesAfterMoves
}

func refuseEndedOrFenced(l *lease) *leasepb.Result {
	switch {
	case l == nil:
		return refuseLeaseNotFound()
	case l.isFenced:
		return refuseFenced()
	}
	return nil
}

// scopedKey returns the key under which an acquire is stored. A key belongs to the home namespace of the lease. If it
// is stored with another namespace, it must not meet the same key of a lease from a third one.
func (cmd acquire) scopedKey(key *leasepb.IdempotencyKey) *leasepb.IdempotencyKey {
	home := IDFromBytes(cmd.Lease).HomeHash()
	if cmd.keyHome() == home {
		return key
	}
	hash, body := slices.Clone(key.Hash), key.BodyHash
	if len(key.CanonicalHash) > 0 {
		hash, body = slices.Clone(key.CanonicalHash), key.CanonicalBodyHash
	}
	binary.BigEndian.PutUint64(hash, binary.BigEndian.Uint64(hash)^home)
	return &leasepb.IdempotencyKey{Hash: hash, BodyHash: body}
}

// keyHome returns the hash of the namespace that stores the number or key of an acquire.
func (cmd acquire) keyHome() uint64 {
	if cmd.ForLockGroup {
		return HashNamespace(cmd.Locks[0].Namespace)
	}
	return IDFromBytes(cmd.Lease).HomeHash()
}

// IsForOneNamespace reports whether an acquire can have ForLockGroup: it names a lease, and its locks are in one
// namespace.
func IsForOneNamespace(cmd *leasepb.Acquire) bool {
	isElsewhere := func(r *leasepb.LockRequest) bool { return r.Namespace != cmd.Locks[0].Namespace }
	return len(cmd.GetLocks()) > 0 && cmd.OneShot == nil && !slices.ContainsFunc(cmd.Locks, isElsewhere)
}

// acquireInLockGroup applies a new acquire with ForLockGroup.
func (s *State) acquireInLockGroup(cmd *leasepb.Acquire) *leasepb.Result {
	id, namespace := IDFromBytes(cmd.Lease), cmd.Locks[0].Namespace
	if s.OwnsHash(id.HomeHash()) {
		return s.applyAcquire(cmd, id, false)
	}
	s.registerRemoteLease(id, namespace, cmd.Registration)
	l := s.leaseRecord(id)
	if l == nil || !l.isRegistered || !l.listsNamespace(namespace) {
		return s.refuseUnregistered()
	}
	if s.mustLookForOldKey(l, cmd) {
		return s.refuseUnregistered()
	}
	if cmd.Supersede && cmd.Registration == nil {
		return s.refuseUnregistered() // Register refuses a lease that has ended, before it cancels anything (R33)
	}
	if in := s.ownUndecidedIntent(id, cmd.Locks); in != nil {
		return refuseReserved(in)
	}
	return s.applyAcquire(cmd, id, false)
}

// ownUndecidedIntent returns an intent of a lease that may give it one of the locks, or new values for it. Its
// transaction may be committed already (R4). An acquire must not queue behind it, because a lease has one entry for
// each lock, and must not store values that the commit would overwrite (R28).
func (s *State) ownUndecidedIntent(id ID, locks []*leasepb.LockRequest) *intent {
	for _, r := range locks {
		lock := s.lockRecord(lockName{namespace: r.Namespace, lock: r.Lock})
		if len(lock.reservation()) > 0 && lock.intent.lease == id {
			return lock.intent
		}
	}
	return nil
}

// refuseBesideTransaction refuses a request that would share a queue entry or a transaction with one of the other
// kind: of the two, one is decided by the group of the locks and the other by the home group.
func (s *State) refuseBesideTransaction(a *acquireContext) *leasepb.Result {
	switch {
	case a.cmd.ForLockGroup && !a.lease.keysAreWithLocks && !a.cmd.Supersede:
		return refuseWithoutTransaction() // the transaction may be an earlier acquire of just these locks
	case a.cmd.WaitMs == 0:
		return refuseHeld(s.missingLocks())
	}
	return refuseOtherRequest()
}

// ConfirmLease returns the attributes of a lease with its home here, or LEASE_NOT_FOUND if it may not acquire locks.
// grants are those of another group; a token of 0 stands for one that is not known yet. If forget is not nil, the
// lease still lists some of them as lost, and the result must wait until that command is applied (R24).
func (s *State) ConfirmLease(id ID, grants []*leasepb.Grant) (result *leasepb.Result, forget *leasepb.Command) {
	l := s.liveLease(id)
	if refusal := refuseEndedOrFenced(l); refusal != nil {
		return refusal, nil
	}
	result = resultForLease(l)
	var regained []*leasepb.Grant
	for _, g := range grants {
		switch lost := l.lostToken(lockName{namespace: g.Namespace, lock: g.Lock}); {
		case lost == 0:
		case g.Token == 0:
			result.HasLostLock = true
		case lost < g.Token:
			regained = append(regained, &leasepb.Grant{Namespace: g.Namespace, Lock: g.Lock, Token: g.Token})
		}
	}
	if len(regained) == 0 {
		return result, nil
	}
	op := &leasepb.Command_ForgetLostLocks{ForgetLostLocks: &leasepb.ForgetLostLocks{Lease: id[:], Grants: regained}}
	return result, &leasepb.Command{Format: RegistrationFormat, Op: op}
}

// ConfirmedResult returns the result for the client of an acquire. r has IsLeaseRemote, and is changed. home is the
// answer to its ConfirmLeaseQuery. If the lease has ended, a Drop releases what r has granted.
func ConfirmedResult(r, home *leasepb.Result) *leasepb.Result {
	if home.Code != leasepb.Code_OK && !r.Forced { // the home no longer knows why the lease has ended
		return home
	}
	r.IsLeaseRemote = false
	if r.Code == leasepb.Code_OK {
		r.Namespace, r.Owner, r.OneShot = home.Namespace, home.Owner, home.OneShot
		r.TtlMs, r.ExpiresInMs = home.TtlMs, home.ExpiresInMs
		if r.OneShot {
			r.WaitedMs = 0 // the TTL of a one-shot lease was running, and did not wait for this grant
		}
	}
	return r
}

// recordInLockGroup finds the record of the acquire that a Cancel is for, if that acquire was numbered (R27) and had
// ForLockGroup. Such a record is stored with the namespace of the lock, under the id of the attempt. No two requests
// have the same id, so a record that is found there belongs to this acquire.
//
// If the acquire may still arrive, the result is a new record, which the caller stores to make the acquire void.
func (cmd cancel) recordInLockGroup(s *State) (k keyRecord, found bool) {
	if s.followsOldRule(oldNoRegistration) || cmd.Reason == leasepb.CancelReason_CANCEL_WAIT_OVER {
		return k, false
	}
	if cmd.Attempt.GetSendCount() == 0 {
		return k, false // the acquire has no number
	}
	k = newKeyWithLease(replayWhileHeld, cmd.Lease)
	k.homeHash, k.hash = HashNamespace(cmd.Lock.Namespace), attemptIDOf(cmd.Attempt).sessionKey()
	// The node that sent the acquire knows that it had ForLockGroup, and says so with these two fields. For any other
	// Cancel, only the record can show it.
	isOfServingNode := cmd.ForLockGroup && s.scratch.command.Request != nil
	known := s.keyRecord(k.homeHash, k.hash)
	if known == nil {
		return k, isOfServingNode
	}
	isOfEarlierSend := known.state == keyVoid && known.sendCount < cmd.Attempt.SendCount
	if isOfEarlierSend && !isOfServingNode {
		return k, false // the acquire was refused here, and a later send went to the home of the lease
	}
	isNumberedAcquire := known.isNumbered() && known.replayRule == replayWhileHeld
	if !isNumberedAcquire {
		return k, false
	}
	// The home namespace of the lease also has the records of acquires without ForLockGroup.
	isOutsideHome := k.homeHash != k.lease.HomeHash()
	return *known, isOfServingNode || isOutsideHome
}
