package twopc

// numberSet is a set of participants or transactions, as bits.
type numberSet uint8

func (s numberSet) contains(i uint8) bool           { return s>>i&1 == 1 }
func (s numberSet) withNumber(i uint8) numberSet    { return s | 1<<i }
func (s numberSet) withoutNumber(i uint8) numberSet { return s &^ (1 << i) }
func (s numberSet) forEachNumber(visit func(uint8)) {
	for i := range uint8(2) {
		if s.contains(i) {
			visit(i)
		}
	}
}

// transactionPhase is the state of a transaction in the home group. Only pending and
// committed transactions have a record; the other phases exist for the checks.
type transactionPhase uint8

const (
	phaseUnborn transactionPhase = iota
	phasePending
	phaseCommitted
	phaseFinished
	phaseAborted
)

func (p transactionPhase) String() string {
	return [...]string{"not begun", "pending", "committed", "finished", "aborted"}[p]
}

// leaseState is the state of L in the home group.
type leaseState uint8

const (
	leaseAlive leaseState = iota
	leaseEnding
	leaseGone
	leaseForgotten // the record was deleted without waiting for acknowledgements
)

func (l leaseState) String() string {
	return [...]string{"alive", "ended", "gone", "forgotten"}[l]
}

// transactionRecord is the home group's record of a transaction. isDriven is known only
// to the present leader, and lost with it.
type transactionRecord struct {
	phase         transactionPhase
	isDriven      bool
	decidedTokens [2]uint8
	unfinished    numberSet
}

// participantLock is the only lock of a participant. A token of 0 means that there is
// none.
type participantLock struct {
	lastTakenToken     uint8 // the last assigned token
	holderToken        uint8 // token of L, if L holds the lock
	rivalToken         uint8 // token of M, if M holds the lock
	intentOwner        uint8 // index of the transaction plus one, or 0
	intentToken        uint8 // token of the intent
	queuedTransactions numberSet
	knowsLease         bool // L has a record here, also without a lock; only with GrantsDirectly

	// For the checks: the token of the latest grant, and the token with which L holds the
	// lock according to the responses to its client.
	lastHeldToken uint8
	answeredToken uint8
}

// lockReading is an unanswered read of P1's lock.
type lockReading struct {
	phase       readPhase
	wasToldHeld bool // since before the read arrived, L has held the lock and its client knows it
}

type readPhase uint8

const (
	noRead readPhase = iota
	readReceived
	readToldPending // the answer to a status query that was sent after the read arrived
)

// State is one state of the home group, the participants and the network.
type State struct {
	leaseState       leaseState
	remoteNamespaces numberSet
	transactions     [2]transactionRecord
	locks            [2]participantLock
	lockReading      lockReading
	sentMessages     messageSet
	// stepViolation describes a fault of the last step that the resulting state does not show.
	stepViolation string
}
