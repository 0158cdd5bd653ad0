package lanes

const (
	batchCount = 2
	maxMoves   = 2

	// The positions in a batch, which also stand for their namespaces.
	acquire = 0
	release = 1

	frozen = 2 // in place of a group

	flightMinutes = 2 // the minute of the send, and the next one
	recordMinutes = 2
)

type outcome uint8

const (
	none       outcome = iota // also for any result that is not final
	done                      // granted or released
	refused                   // by the group or by a node
	grantEnded                // only in responses
	wrongGroup                // only in responses
)

// record is what a group stores about the lane. The zero value is no record.
type record struct {
	sequence uint8
	outcomes [2]outcome
	age      uint8 // minutes that have begun since its last use
}

type group struct {
	record           record
	isExpiryProposed bool
}

// operation is what has really happened to an operation, and what its client believes.
type operation struct {
	effects uint8
	isHeld  bool // the grant of an acquire
	told    outcome
}

type batch struct {
	operations [2]operation
	flightLeft uint8 // minutes in which copies can still arrive
}

type state struct {
	batches [batchCount]batch
	groups  [2]group
	owners  [2]uint8 // by namespace

	sequence uint8 // of the client's current batch; 0 before the first one

	moveCount uint8
	target    uint8  // of the open move
	exported  record // by the open move

	wrongResponse string // a violation that only a response shows
}

// The violations.
const (
	twice         = "S6: an operation takes effect twice"
	falseRefusal  = "S6: an operation is refused for good, and takes effect"
	falseSuccess  = "S6: an operation succeeds without an effect"
	falseHolder   = "S1: a grant that has ended is reported as held"
	falseEnd      = "S6: a grant that is held is reported as ended"
	neverFinishes = "the owner of a namespace sends its operation elsewhere"
)

func checkState(s state, _ bool) string {
	for _, b := range s.batches {
		for _, op := range b.operations {
			switch {
			case op.effects > 1:
				return twice
			case op.told == refused && op.effects > 0:
				return falseRefusal
			case op.told == done && op.effects == 0:
				return falseSuccess
			case op.told == grantEnded && op.isHeld:
				return falseEnd
			}
		}
	}
	return s.wrongResponse
}
