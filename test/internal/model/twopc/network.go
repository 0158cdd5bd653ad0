package twopc

import "math/bits"

// messageKind is the kind of a message.
type messageKind uint8

const (
	messagePrepare      messageKind = iota // home to participant
	messageVote                            // response to Prepare: the participant has an intent with this token
	messageDecide                          // commit, proposed to home's log
	messageFinish                          // home to participant: commit with this token, or abort if it is 0
	messageFinishAcked                     // response to a Finish that commits
	messageDropLease                       // home to participant: L has ended
	messageLeaseDropped                    // response to messageDropLease
	messageNothingHeld                     // L has no lock here (only without RemoteNamespacesOnlyGrow)
	messageStalePending                    // home to participant: an old answer "pending" (only without ReadsAskAfresh)
	messageKindCount
)

// protocolMessage is one message. Fields that its kind does not use are zero.
type protocolMessage struct {
	messageKind messageKind
	transaction uint8
	participant uint8
	tokens      [2]uint8 // by participant
}

// messageSet has all messages that were sent and not lost: one word for each kind, and
// one bit for each message. A message stays in the set after its delivery, so it can be
// delivered late, again, or never.
type messageSet [messageKindCount]uint64

// String keeps traces short. The steps that send the messages name them.
func (messageSet) String() string { return "not shown" }

// bitInWord returns the bit of a message in the word of its kind. Tokens are at most 3.
func (m protocolMessage) bitInWord() uint64 {
	return 1 << (m.transaction<<5 | m.participant<<4 | m.tokens[0]<<2 | m.tokens[1])
}

func (n *messageSet) contains(m protocolMessage) bool { return n[m.messageKind]&m.bitInWord() != 0 }

func (n *messageSet) addMessage(m protocolMessage) { n[m.messageKind] |= m.bitInWord() }

func (n *messageSet) forEachOfKind(k messageKind, visit func(protocolMessage)) {
	for word := n[k]; word != 0; word &= word - 1 {
		b := uint8(bits.TrailingZeros64(word))
		visit(protocolMessage{k, b >> 5, b >> 4 & 1, [2]uint8{b >> 2 & 3, b & 3}})
	}
}
