package lease

import (
	"encoding/binary"
	"fmt"
	"slices"

	"lockd/lease/leasepb"
)

// KeyHash is the hash of an Idempotency-Key, or of the body that came with it.
type KeyHash [16]byte

func (h KeyHash) String() string { return fmt.Sprintf("%x", h[:]) }

// sessionKey returns the key of a numbered request.
func (a AttemptID) sessionKey() (k KeyHash) {
	binary.BigEndian.PutUint64(k[:], ^a.Boot)
	binary.BigEndian.PutUint64(k[8:], a.Number)
	return k
}

// replayRule says until when a repeated request gets the first answer again.
type replayRule uint8

const (
	replayWhileHeld  replayRule = iota + 1 // an acquire: while all granted locks are held
	replayWhileAlive                       // a new lease: while the lease is alive
	replayAlways                           // a release of any kind
)

// keyRecord is what a group remembers of a request, so that its retries take effect once.
//
// A command is applied, but its response is lost, so the client or its node sends it again. Applied a second time, an
// acquire could make a second lease, and a release could end a later grant. So the log entry that carries out a request
// also stores this record, and a retry that finds it is a lookup. These are the client sessions of the raft thesis,
// section 6.3. The record has the data from which a retry is decided, not the response.
//
// # Two kinds of key
//
//   - The client's Idempotency-Key covers retries by the client, through any node (R8, applyWithKey). The record has a
//     hash of the body too, so another request under the same key is refused.
//   - Without one, the key is the number that the serving node gave the request (R27, applyNumbered). It covers only
//     that node's retries. The node counts its sends, and a send has no effect after a later one.
//
// A key is stored in the namespace by which the request found its group, and moves with that namespace. A retry
// therefore reaches the log that has the record.
//
// # Life of a record
//
//  1. The first copy of a request finds no record, and is applied (applyAndRemember).
//  2. While the request waits, its record is pending. A retry joins the wait, even if the lease holds the locks by now.
//  3. After a success, a retry gets the first result, for as long as replayRule allows. An acquire is replayed only
//     while the granted locks are still held, or its client would start to work without them.
//  4. The record expires after KeyRetention at the earliest, by a clock in the replicated state (R37,
//     key_retention.go). The record of a numbered request is deleted sooner, when the node's next command reports that
//     the response has arrived.
//
// A refusal usually leaves no record, and neither does a grant that is taken back (R13), so that a retry begins anew. A
// record does stay if a copy of the request could still do harm: if the node has sent it more than once or has
// cancelled it (R27), if the client has withdrawn the key or an operator has ended the wait (R30), or if a retry could
// supersede a newer request (R33).
//
// Retries, late copies, cancellations and withdrawals can reach the log in any order. The table keyRules in
// key_states.go has the action for each of them in each state of the record.
//
// # Limits
//
// No record is forgotten to make room. A group that is full of keys refuses new acquires and leases, except in
// namespaces with few keys, but still lets holders release (limit_keys.go). A release of several locks with an
// Idempotency-Key stores a record at the lease's home and in each of its namespaces in other groups, unless it names
// all its tokens (release_steps.go). The operations of a batch have no keys (see batch).
type keyRecord struct {
	hash       KeyHash
	bodyHash   KeyHash
	homeHash   uint64 // hash of the namespace that stores the key, and with which the key moves
	state      keyState
	replayRule replayRule
	lease      ID
	attemptID  AttemptID // that brought the key first
	sendCount  uint64    // of the latest send of a numbered request; 0 for an Idempotency-Key
	// lockEntries are the granted locks, in the order of the request, or the released ones, without their metadata.
	lockEntries []*lockEntry

	// Retention.
	retention       retention
	index           uint64 // identifies the record in commands, such as Cancel; 0 while it is pending
	remainingMillis int64  // what was left at the last move or checkpoint, or 0
	waitMillis      int64  // a numbered, superseding or withdrawn acquire may be sent again for so much longer
	isInSpare       bool   // it counts towards the spare, and not the budget for keys (limit_keys.go)

	// Only for acquires.
	isRepeated  bool       // the grant was not new to the request
	wasReplayed bool       // a retry has received the grant of an Idempotency-Key (R13)
	wasForced   bool       // an operator has ended its lease, so every retry is refused (acquire_forced.go)
	startNumber uint64     // orders a superseding acquire among those of its lock (acquire_supersede.go)
	successor   *successor // the acquire that has superseded this one

	// Only for releases.
	cancelled        bool // it has ended a wait
	notHeldLocks     []lockName
	omitsNotHeld     bool     // there was no room for notHeldLocks, which then follow from the command
	remoteNamespaces []string // of other groups, in which a release of all locks continues
	lastToken        uint64   // the greatest token that an unfinished forced release takes away
	releaseNumber    uint64   // of a release in steps (release_steps.go)
}

// keyRef identifies a keyRecord.
type keyRef struct {
	homeHash uint64
	hash     KeyHash
}

func (k *keyRecord) isNumbered() bool    { return k.sendCount > 0 }
func (k *keyRecord) isSuperseding() bool { return k.startNumber != 0 }
func (k *keyRecord) isPending() bool     { return k.state.isPending() }

func (k *keyRecord) summary() keySummary {
	extraMillis := k.waitMillis
	if k.releaseNumber != 0 {
		extraMillis += maxReleaseTime.Milliseconds()
	}
	return keySummary{
		keyRef: keyRef{homeHash: k.homeHash, hash: k.hash}, state: k.state, index: k.index,
		extraMillis: extraMillis, remainingMillis: k.remainingMillis, retention: k.retention,
	}
}

func (k keySummary) expiryTimer() TimerChange {
	id := TimerID{Kind: TimerIdempotencyKey, Number: k.index, Key: k.hash, HomeHash: k.homeHash}
	retention := KeyRetention + milliseconds(k.extraMillis)
	return TimerChange{ID: id, Duration: retention, Remaining: milliseconds(k.remainingMillis)}
}

// keyRecord returns a copy of the record of a key, or nil. The same key with another home is a
// different key (R8).
func (s *State) keyRecord(home uint64, hash KeyHash) *keyRecord {
	k := s.keyRecords.Get(keyRef{homeHash: home, hash: hash})
	if k == nil || !s.OwnsHash(home) { // the copies of a move may be outdated
		return nil
	}
	return k
}

// setKeyRecord stores a new record, or one that replaces another.
func (s *State) setKeyRecord(k *keyRecord) {
	if !s.followsOldRule(oldKeyRecords) {
		k.lockEntries = withoutMetadata(k.lockEntries)
	}
	if k.replayRule == replayAlways {
		k.lockEntries = withoutSlots(k.lockEntries)
	}
	existed := s.keyRecords.Set(k)
	s.noteKeyChange(keyRef{homeHash: k.homeHash, hash: k.hash}, existed, true)
}

// withoutMetadata returns the entries without their metadata, which no answer has. Otherwise the
// keys of released locks could need far more memory than the locks that a group may have.
func withoutMetadata(entries []*lockEntry) []*lockEntry {
	hasMetadata := func(entry *lockEntry) bool { return len(entry.metadata) > 0 }
	if !slices.ContainsFunc(entries, hasMetadata) {
		return entries
	}
	entries = slices.Clone(entries)
	for i, entry := range entries {
		if hasMetadata(entry) {
			short := *entry
			short.metadata = nil
			entries[i] = &short
		}
	}
	return entries
}

func (s *State) deleteKeyRecord(k *keyRecord) { s.deleteKey(k.summary()) }

// deleteKeyAt deletes a key if it exists.
func (s *State) deleteKeyAt(ref keyRef) {
	if k, found := s.keyRecords.Summary(ref); found {
		s.deleteKey(k)
	}
}

func (s *State) deleteKey(k keySummary) {
	s.keyRecords.Delete(k.keyRef)
	s.noteKeyChange(k.keyRef, true, false)
	if !k.state.isPending() {
		s.stopTimer(k.expiryTimer())
	}
}

// rememberKey stores the key of a request that has ended, and starts its timer.
func (s *State) rememberKey(k *keyRecord) {
	if k.index = k.sendCount; !k.isNumbered() {
		k.index = s.nextNumber()
	}
	k.remainingMillis, k.retention = 0, s.newRetention()
	s.setKeyRecord(k)
	s.startTimer(k.summary().expiryTimer())
}

// rememberRefusal stores what later sends must know of a request that has no record and has left nothing.
func (s *State) rememberRefusal(k *keyRecord) {
	if k.isSuperseding() {
		s.lapseKey(*k)
	} else {
		s.voidEarlierSends(k)
	}
}

// dropKey removes the record of an acquire that has left nothing, so that a retry begins anew.
func (s *State) dropKey(k *keyRecord) {
	s.deleteKeyRecord(k)
	s.rememberRefusal(k)
}

// voidEarlierSends remembers a refusal if an earlier send of the request may still arrive.
func (s *State) voidEarlierSends(k *keyRecord) {
	if k.sendCount > 1 {
		s.voidRequest(*k)
	}
}

func (s *State) voidRequest(k keyRecord) {
	if old := s.keyRecord(k.homeHash, k.hash); old != nil {
		s.deleteKeyRecord(old)
	}
	k.state = keyVoid
	if len(k.lockEntries) == 0 && !k.isSuperseding() {
		k.waitMillis = 0 // only earlier sends need the record
	}
	s.rememberKey(&k)
}

// finishKey turns a pending key into a remembered one.
func (s *State) finishKey(ref keyRef, granted []*lockEntry, isRepeated bool) {
	k := s.keyRecord(ref.homeHash, ref.hash)
	if k == nil || !k.isPending() {
		s.panicInconsistent("idempotency key %v is not pending", ref.hash)
	}
	done := *k
	done.state = keyDone
	done.lockEntries, done.isRepeated = granted, isRepeated && s.remembersRepeated(k)
	s.rememberKey(&done)
}

func (s *State) dropPendingKey(ref keyRef) {
	k := s.keyRecord(ref.homeHash, ref.hash)
	if k == nil {
		s.panicInconsistent("idempotency key %v is not pending", ref.hash)
	}
	s.dropKey(k)
}

// forgetKeys deletes keys whose retention has ended on the leader's clock. Only old logs have it: leaders now propose
// AgeRecords instead (key_retention.go).
type forgetKeys struct{ *leasepb.ForgetKeys }

func (cmd forgetKeys) validate() string {
	for _, f := range cmd.GetKeys() {
		if len(f.GetHash()) != len(KeyHash{}) {
			return "malformed idempotency key"
		}
	}
	return ""
}

func (forgetKeys) isLeaderOnly() bool { return true }

func (cmd forgetKeys) apply(s *State) *leasepb.Result {
	for _, f := range cmd.GetKeys() {
		k, found := s.keyRecords.Summary(keyRef{homeHash: f.HomeHash, hash: KeyHash(f.Hash)})
		if !found || s.actionFor(onForget, k.state) != deleteRecord || k.index != f.Index || !s.OwnsHash(k.homeHash) {
			continue
		}
		s.deleteKey(k)
	}
	return &leasepb.Result{}
}
