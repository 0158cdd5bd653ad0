package datagroup

import (
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// A multi-lock over several groups reserves its locks before it is decided, so a group that is down can leave a lock
// unavailable although nobody holds it. This file shows an operator what is pending: the transactions that this group
// coordinates, with the namespaces that they wait for, and the reservations, or intents, in this group. It also reports
// the durations of their phases to the metrics.

// The phases of a transaction, as metrics name them.
const (
	phasePrepare = "prepare" // from the question to a participant's vote
	phaseDecide  = "decide"  // from all votes to the entry that decides
	phaseFinish  = "finish"  // from the decision to a participant's acknowledgment
)

func (l *shardLeader) observePhase(phase string, d time.Duration) {
	if f := l.shard.config.TransactionPhase; f != nil {
		f(phase, d)
	}
}

// unknownAge stands for an age that the leader has no clock for.
const unknownAge = -1

// maxInFlight limits the transactions in one answer, and its intents. maxInFlightBytes
// limits the size of the transactions, so that the answer fits into one message.
const (
	maxInFlight      = 1000
	maxInFlightBytes = 4 << 20
)

// inFlight lists the transactions and intents of this group.
func (l *shardLeader) inFlight(now time.Duration) *shardpb.InFlight {
	v := &shardpb.InFlight{Ranges: l.shard.activeRanges()}
	size := 0
	for n := range l.shard.State.Transactions {
		if len(v.Transactions) == maxInFlight || size > maxInFlightBytes {
			break
		}
		t := l.shard.State.Transaction(n)
		m := &shardpb.InFlightTransaction{Home: t.ID.HomeHash, Number: t.ID.Number, Lease: t.Lease[:], Committed: t.Committed, WaitingFor: t.Unacknowledged, AgeMs: unknownAge}
		for _, r := range t.Locks {
			m.Locks = append(m.Locks, &leasepb.LockRef{Namespace: r.Namespace, Lock: r.Lock})
		}
		if attempt := l.coordinator.transactionAttempts[n]; attempt != nil {
			m.Round, m.AgeMs = roundNames[attempt.round], attempt.age(now).Milliseconds()
			for _, p := range attempt.participants {
				if !p.hasVoted() {
					m.WaitingFor = append(m.WaitingFor, p.namespace)
				}
			}
		}
		size += proto.Size(m)
		v.Transactions = append(v.Transactions, m)
	}
	for x := range l.shard.State.Intents {
		if len(v.Intents) == maxInFlight || x.Token == 0 {
			break // the queued ones come last: their transactions tell
		}
		m := &shardpb.InDoubt{Home: x.Transaction.HomeHash, Number: x.Transaction.Number, Lease: x.Lease[:], Namespace: x.Namespace, Lock: x.Lock, AgeMs: unknownAge}
		if resolver := l.participant.intentResolvers[x.Transaction]; resolver != nil {
			m.AgeMs = (now - resolver.firstSeenAt).Milliseconds()
		}
		v.Intents = append(v.Intents, m)
	}
	return v
}

// roundNames are the names of the rounds in the REST API.
var roundNames = map[leasepb.RoundKind]string{roundAtOnce: "at_once", roundWalk: "walk", roundPivot: "pivot"}
