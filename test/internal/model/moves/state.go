package moves

import "lockd/test/internal/model"

type emitFunc = func(model.Step, State)

// State is one state of the system group, the two groups and the messages between them.
type State struct {
	moves         [3]moveRecord
	groups        [2]groupState
	contentBeside contentBeside
	answeredState answeredState
	// stepViolation describes a fault of the last step that the resulting state does not show.
	stepViolation string
}

// moveRecord is the record of a move in the system group, with the knowledge of its
// driver.
type moveRecord struct {
	phase           movePhase
	isOver          bool // all groups have finished the move
	sourceGroup     uint8
	knownToDriver   moveFacts    // facts that the present driver knows
	everTrue        moveFacts    // all facts so far; late messages may depend on them
	exportedContent rangeContent // the content that Import sends
}

func (s *State) moveRecord(n uint8) *moveRecord { return &s.moves[n-1] }

func (m moveRecord) targetGroup() uint8 { return 1 - m.sourceGroup }

// recordedOwner returns the owner of the range according to the records.
func (s State) recordedOwner() uint8 {
	owner := uint8(0)
	for _, m := range s.moves {
		if m.phase == phaseCommitted {
			owner = m.targetGroup()
		}
	}
	return owner
}

type movePhase uint8

const (
	phaseUnopened movePhase = iota
	phaseOpen
	phaseCommitted
	phaseCancelled
	phaseOtherRange // a move of another range (only without RememberedApart)
)

func (p movePhase) String() string {
	return [...]string{"unopened", "open", "committed", "cancelled", "elsewhere"}[p]
}

// moveFacts is a set of events, as bits.
type moveFacts uint8

const (
	factExported  moveFacts = 1 << iota // the content of the frozen range was exported
	factStaged                          // the new group has all chunks
	factActivated                       // the new group has applied Activate
	factEnded                           // the old group has applied Purge or Thaw
	factDiscarded                       // the new group has applied Discard
	factCommitted
	factCancelled
)

// rangeStatus is the status of the range in the state of a group.
type rangeStatus uint8

const (
	rangeAbsent rangeStatus = iota
	rangeActive
	rangeFrozen
)

func (s rangeStatus) String() string { return [...]string{"absent", "active", "frozen"}[s] }

// groupState is the state of a group, as far as it concerns the range.
type groupState struct {
	status           rangeStatus
	frozenBy         uint8 // number of the move that froze the range
	lastEndedMove    uint8 // greatest number of a move that ended in this group
	liveContent      rangeContent
	stagedMove       uint8 // number of the move that the staging area belongs to, or 0
	stagedChunks     uint8 // bits of the halves in the staging area
	stagedInOneChunk bool  // one chunk had all content (only without ChunksFixed)
	stagedContent    rangeContent
	tokenCounter     uint8 // counter of the group, shared by all its namespaces

	drivesLeases      bool  // the leader continues Drops and transactions of leases in the range
	leaseTimerExpired bool  // the leader's timer of L has expired
	believedOwner     uint8 // the owner according to this group's node (only without OwnState)
}

// rangeContent is the content of the range, which moves: the lock X and the lease L.
type rangeContent struct {
	hasNamespace bool // the namespace exists
	tokenCounter uint8
	lock         lockRecord
	lease        leaseRecord
}

// contentBeside is the content of group A outside the range, which never moves: the lock Y and the
// lease K.
type contentBeside struct {
	lock  lockRecord
	lease leaseRecord
	// hasPrepared and isDropped are facts about the lock of each lease: its group has made an
	// intent, or has applied a Drop.
	hasPrepared, isDropped [2]bool
}

// lockRecord is a lock in the state of its group.
type lockRecord struct {
	holder   lockHolder
	token    uint8
	isQueued bool // the lease waits for the lock in its own group
}

// leaseRecord is a lease in the state of its home group.
type leaseRecord struct {
	phase          leaseState
	listsNamespace bool // of its lock (R11)
	transaction    transactionPhase
}

// lockHolder is the holder of a lock.
type lockHolder uint8

const (
	holderNone   lockHolder = iota
	holderRival             // M
	holderLease             // K for X, L for Y
	holderIntent            // an intent of a transaction of that lease
)

func (h lockHolder) String() string { return [...]string{"none", "M", "the lease", "an intent"}[h] }

// leaseState is the state of a lease in its home group.
type leaseState uint8

const (
	leaseNone leaseState = iota
	leaseAlive
	leaseEnding
	leaseGone
)

func (l leaseState) String() string { return [...]string{"none", "alive", "ended", "gone"}[l] }

// transactionPhase is the state of a transaction in its home group.
type transactionPhase uint8

const (
	transactionUnborn transactionPhase = iota
	transactionPending
	transactionDecided
	transactionFinished
)

func (p transactionPhase) String() string {
	return [...]string{"not begun", "pending", "decided", "finished"}[p]
}

// answeredState is the state according to the responses that clients have received. The
// checks compare the groups with it.
type answeredState struct {
	hasNamespace   bool
	locks          [2]lockRecord // by the lease that uses the lock
	leases         [2]leaseState
	lastTokenOfX   uint8 // the token of the latest grant of X
	missedWholeTTL bool  // L was not renewed for a full TTL in which this was possible
}
