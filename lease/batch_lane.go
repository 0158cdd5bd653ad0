package lease

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"lockd/lease/leasepb"
)

// A client sends a batch again if its response is lost, and must get the first outcomes. It sends the batches of one
// lane, a numbered sequence, one after another, so it can only be waiting for the latest.
//
// A group keeps one record for each lane, with the outcomes of the lane's latest batch (R31). The record belongs to
// no namespace, so a move copies all records, and the old group keeps its own.

// Sizes of a lane's record, and the budget of all records of a group, in bytes. They are part of the format, because
// all replicas must refuse the same operations.
const (
	laneRecordBytes   = 300 // with its indexes
	laneOutcomeBytes  = 32
	defaultLaneBudget = 16 << 20
)

// laneID is the hash over a caller and its lane. It yields no lease secret, but is kept out of messages anyway.
type laneID [16]byte

// laneRecord is never changed in place.
type laneRecord struct {
	id       laneID
	sequence uint64
	bodyHash KeyHash
	// isAmbiguous is set if a move has shown that the client used the sequence number for two different batches. The
	// record then matches neither, because it cannot list the outcomes of both.
	isAmbiguous bool
	// index identifies the last use of the record for ForgetLanes, which only old logs have.
	index     uint64
	outcomes  laneOutcomes
	retention retention
	// isCopy is set from a move until the next use in this group.
	isCopy bool
}

// laneOutcome is the recorded outcome of an operation.
type laneOutcome struct {
	token       uint64 // granted or released
	lease       ID     // of a grant
	position    uint8
	code        uint8 // a leasepb.Code
	nodeRefusal uint8 // a leasepb.NodeRefusal
}

// laneOutcomes are in order of position.
type laneOutcomes []laneOutcome

func (outcomes laneOutcomes) at(position uint8) *laneOutcome {
	i, found := slices.BinarySearchFunc(outcomes, position, func(o laneOutcome, position uint8) int {
		return cmp.Compare(o.position, position)
	})
	if !found {
		return nil
	}
	return &outcomes[i]
}

// union adds the outcomes of other positions. It changes neither list.
func (outcomes laneOutcomes) union(others laneOutcomes) laneOutcomes {
	if len(outcomes) == 0 {
		return others
	}
	all := slices.Clip(outcomes)
	for _, o := range others {
		if outcomes.at(o.position) == nil {
			all = append(all, o)
		}
	}
	if len(all) > len(outcomes) {
		slices.SortFunc(all, func(a, b laneOutcome) int { return cmp.Compare(a.position, b.position) })
	}
	return all
}

func lessLaneRecord(a, b *laneRecord) bool { return bytes.Compare(a.id[:], b.id[:]) < 0 }

func (r *laneRecord) ref() keyRef { return keyRef{hash: KeyHash(r.id)} }

// sizeBytes returns what the record takes of the budget. A copy was counted by the group that it comes from, and must
// not displace the lanes that this group carried before the move.
func (r *laneRecord) sizeBytes() int64 {
	if r.isCopy {
		return 0
	}
	return r.memoryBytes()
}

func (r *laneRecord) memoryBytes() int64 {
	return laneRecordBytes + laneOutcomeBytes*int64(len(r.outcomes))
}

func (r *laneRecord) expiryTimer() TimerChange {
	return TimerChange{ID: TimerID{Kind: TimerLane, Key: r.id, Number: r.index}, Duration: KeyRetention}
}

func (s *State) laneRecord(id laneID) *laneRecord {
	s.scratch.lookupKeys.lane.id = id
	r, _ := s.lanes.Get(&s.scratch.lookupKeys.lane)
	return r
}

// storeLane replaces the record of a lane, and starts its retention anew. In an old log, the new index voids a
// ForgetLanes that was already proposed.
func (s *State) storeLane(r laneRecord) {
	r.index, r.retention = s.nextNumber(), s.newRetention()
	if old := s.setLane(&r); old != nil {
		s.stopTimer(old.expiryTimer())
	}
	s.startTimer(r.expiryTimer())
	s.noteLaneUse(&r)
}

// setLane returns the record that it has replaced, or nil.
func (s *State) setLane(r *laneRecord) *laneRecord {
	old, replaced := s.lanes.Set(r)
	if replaced {
		s.indexLane(old, unindexed)
	}
	s.indexLane(r, indexed)
	return old
}

func (s *State) deleteLane(r *laneRecord) {
	s.lanes.Delete(r)
	s.indexLane(r, unindexed)
	s.stopTimer(r.expiryTimer())
}

func (s *State) indexLane(r *laneRecord, change int64) {
	s.derived.laneBytes += change * r.sizeBytes()
	s.derived.laneMemoryBytes += change * r.memoryBytes()
	s.derived.laneRetentions.update(r.ref(), r.retention, change)
}

// mergeLane adds a record that a move has copied. It ignores the budget, because no outcome may be lost.
func (s *State) mergeLane(in *laneRecord) {
	merged := *in
	switch own := s.laneRecord(in.id); {
	case own == nil || own.sequence < in.sequence:
	case own.sequence > in.sequence:
		return
	case own.isAmbiguous || in.isAmbiguous || own.bodyHash != in.bodyHash:
		merged = laneRecord{id: in.id, sequence: in.sequence, isAmbiguous: true}
	default:
		merged.outcomes = in.outcomes.union(own.outcomes)
	}
	merged.isCopy = !s.followsOldRule(oldCountedLaneCopies)
	s.storeLane(merged)
}

// forgetLanes deletes the records of lanes whose retention has ended on the leader's clock. Only old logs have it:
// leaders now propose AgeRecords instead (key_retention.go).
type forgetLanes struct{ *leasepb.ForgetLanes }

func (cmd forgetLanes) validate() string {
	for _, ref := range cmd.GetLanes() {
		if len(ref.GetLane()) != len(laneID{}) {
			return "malformed lane"
		}
	}
	return ""
}

func (forgetLanes) isLeaderOnly() bool { return true }

func (cmd forgetLanes) apply(s *State) *leasepb.Result {
	for _, ref := range cmd.GetLanes() {
		if r := s.laneRecord(laneID(ref.Lane)); r != nil && r.index == ref.Index {
			s.deleteLane(r)
		}
	}
	return &leasepb.Result{}
}

func (r *laneRecord) code(c *snapshotCodec) {
	c.codeBytes(r.id[:])
	c.codeNumber(&r.sequence)
	c.codeBytes(r.bodyHash[:])
	hasRetention := r.retention != retention{}
	c.codeFlags(&r.isAmbiguous, &r.isCopy, &hasRetention) // The last two are set from format 7 on.
	if hasRetention {
		r.retention.code(c)
	}
	c.codeNumber(&r.index)
	c.codeList((*[]laneOutcome)(&r.outcomes), (*laneOutcome).codeFields)
	c.endRecord()
}

func (o *laneOutcome) codeFields(c *snapshotCodec) {
	c.codeNumber(&o.position)
	c.codeNumber(&o.code)
	c.codeNumber(&o.nodeRefusal)
	c.codeNumber(&o.token)
	isGrant := o.isGrant()
	if c.codeFlags(&isGrant); isGrant {
		c.codeBytes(o.lease[:])
	}
}

func (o *laneOutcome) isGrant() bool { return o.lease != ID{} }

func (c *stateChecker) checkLane(r *laneRecord) {
	s := c.state
	require := c.subject("lane with index", r.index)
	require(!s.followsOldRule(oldNoBatches), "the format has no lanes")
	require(r.sequence > 0 && r.index > 0 && r.index <= s.counter, "its sequence number or index is out of range")
	require(s.isValidRetention(r.retention), "its retention is malformed")
	require(!r.isAmbiguous || len(r.outcomes) == 0, "it is ambiguous, and has outcomes")
	for i := range r.outcomes {
		o := &r.outcomes[i]
		require(i == 0 || r.outcomes[i-1].position < o.position, "its positions are out of order")
		if !o.isWellFormed() || o.token > s.counter {
			require(false, fmt.Sprintf("the outcome at position %d is malformed", o.position))
		}
	}
}

func (o *laneOutcome) isWellFormed() bool {
	code, refusal := leasepb.Code(o.code), leasepb.NodeRefusal(o.nodeRefusal)
	switch code {
	case leasepb.Code_OK:
		return o.token > 0 && refusal == leasepb.NodeRefusal_NODE_REFUSAL_NONE
	case leasepb.Code_WRONG_GROUP, leasepb.Code_UNAVAILABLE, leasepb.Code_STALE_SEQUENCE,
		leasepb.Code_IDEMPOTENCY_MISMATCH, leasepb.Code_QUEUED, leasepb.Code_RESERVED:
		return false
	}
	hasRefusal := refusal != leasepb.NodeRefusal_NODE_REFUSAL_NONE
	isByNode := code == leasepb.Code_REFUSED_BY_NODE
	return o.token == 0 && !o.isGrant() && isValidNodeRefusal(refusal) && hasRefusal == isByNode
}
