package early

const (
	copyCount        = 2 // of the request; copy i has the early transaction i
	transactionCount = 4 // the early ones, then the ordinary ones
	leaseCount       = 2
)

// earlyDecision returns the decision number of early transaction t. The numbers of the counter follow these.
func (c *Config) earlyDecision(t uint8) uint8 {
	if c.follows(DecisionsDiffer) {
		return 1 + t
	}
	return 1
}

// The groups. The home begins in the first, and y in the second.
const (
	firstGroup uint8 = iota
	participantGroup
	thirdGroup
)

func isEarly(t uint8) bool { return t < copyCount }

// A set has numbers from 0 to 15.
type set uint16

func (s set) has(n uint8) bool { return s&(1<<n) != 0 }
func (s *set) add(n uint8)     { *s |= 1 << n }

// An owner is nobody, the competing client, or a lease.
type owner uint8

const (
	nobody owner = iota
	rival
	firstLease
)

func leaseOwner(l uint8) owner { return firstLease + owner(l) }

type state struct {
	// The memory of the home's leader, and its proposals.
	rounds [copyCount]earlyRound

	// The log of the home.
	key          keyRecord
	leases       [leaseCount]lease
	transactions [transactionCount]transaction
	xHolder      owner
	lastDecision uint8

	// The log of the participant.
	y           lock
	lastToken   uint8
	listedUnder [leaseCount]uint8 // the decision number of a remote lease, or 0

	sent        messages
	homeAt, yAt uint8
	reset       resetPhase
	backup      backup

	usedRounds, usedMoves uint8
	hasAcquiredAgain      bool

	// What the clients know. Only the checks and the clients read it.
	grantedTokens [leaseCount]set
	owedToken     [leaseCount]uint8 // under which y was granted, until a release or a Drop
	lastGranted   uint8
	releasedX     bool
	releasedY     bool
	fault         fault
}

type roundPhase uint8

const (
	unsent roundPhase = iota
	collecting
	proposed
	proposedInOldTerm
	over
)

// earlyRound is the work of the home's leader on one copy of the request.
type earlyRound struct {
	phase        roundPhase
	group        uint8
	isTicketVoid bool
	vote         uint8 // the token in the entry, or 0
}

type keyPhase uint8

const (
	keyAbsent keyPhase = iota
	keyPending
	keyDone
	keyVoid
	keyForgotten
)

type keyRecord struct {
	phase        keyPhase
	lease, token uint8 // of the grant
}

type leasePhase uint8

const (
	absent leasePhase = iota
	live
	ended // until the Drop is acknowledged
)

type lease struct {
	phase       leasePhase
	listedUnder uint8 // the decision number of y's namespace, or 0
}

type transactionPhase uint8

const (
	noRecord transactionPhase = iota
	pending
	committed
)

// transaction is the home's record. lease, token and decision outlast it, because messages carry them.
type transaction struct {
	phase                  transactionPhase
	lease, token, decision uint8
	wantsX, reservesX      bool
	decidedAt              uint8 // a group; set only without SkipNeedsRecord
}

type lock struct {
	holder owner
	token  uint8
	intent intent
}

// An intent exists if it has a token.
type intent struct {
	token, transaction, lease uint8
	isAlreadyHeld             bool
}

// messages stay after their delivery, so each can arrive at any time, more than once, or never.
type messages struct {
	prepares, commits, aborts set // of transactions
	acks, strayAcks           set // of transactions; the proposals of Finished
	drops, dropAcks           set // of leases

	votes   [transactionCount]set // of tokens
	reports [leaseCount]set       // of decision numbers
}

func (s *state) isTogether() bool { return s.homeAt == s.yAt }

func (s *state) hasIntentOf(l uint8) bool { return s.y.intent.token != 0 && s.y.intent.lease == l }

func (s *state) isXFree() bool {
	for _, t := range s.transactions {
		if t.reservesX {
			return false
		}
	}
	return s.xHolder == nobody
}

func (s *state) hasPending(l uint8) bool {
	for _, t := range s.transactions {
		if t.phase == pending && t.lease == l {
			return true
		}
	}
	return false
}
