package lease

// Retries, delayed copies, cancellations and withdrawals of one request can reach the log in any order. A combination
// that nobody has thought of could apply the request twice, or grant one that its client has given up.
//
// This file decides what a command does when it meets the record of its request (R8, R27, R30, R33). The callers only
// check that the record belongs to the request, name the event, and carry out the action.

// keyState is how far the request of a keyRecord has come.
type keyState uint8

const (
	// keyAbsent: nothing is stored. The request has not arrived, was refused, or is forgotten.
	keyAbsent keyState = iota
	// keyWaiting: an acquire in a queue or a transaction. Its grant leads to keyDone, any other end to dropKey.
	keyWaiting
	// keyReleasing: the end of a lease whose locks are being released. The last one leads to keyDone.
	keyReleasing
	// keyUnfinished: a release that needs more entries than it has had.
	keyUnfinished
	// keyDone: the request has succeeded.
	keyDone
	// keyLapsed: a superseding acquire with an Idempotency-Key has ended without a grant, and keeps its start number.
	keyLapsed
	// keyWithdrawn: the client has withdrawn an Idempotency-Key, or an operator has ended its wait. It is never
	// granted again.
	keyWithdrawn
	// keyVoid: the latest send of a numbered request was refused or cancelled. A later send may begin anew.
	keyVoid

	keyStateCount
)

// isPending reports whether the request has no result yet. Its record then has no index and no timer.
func (state keyState) isPending() bool { return state == keyWaiting || state == keyReleasing }

// keyEvent is a command that concerns a record.
type keyEvent uint8

const (
	onKeyedRequest keyEvent = iota // a request with an Idempotency-Key, or its retry
	onWithdrawal                   // the withdrawal of such an acquire
	onUnclaimed                    // a Cancel of a keyed grant that no client has received
	onLaterSend                    // a send of a numbered request that is newer than the record
	onSameSend                     // a copy of the latest send
	onEarlierSend                  // a send that a later one has overtaken
	onCancel                       // a Cancel of a numbered acquire
	onForget                       // the retention is over, or the process has received the result

	keyEventCount
)

// keyAction is what an event does, and thereby the state that follows.
type keyAction uint8

const (
	// applyCommand applies the command. Its result decides the next state (applyAndRemember).
	applyCommand keyAction = iota + 1
	// applyUnlessSuperseded is applyCommand under the old start number, unless a newer request has come since.
	applyUnlessSuperseded
	// replayUnlessUndone is applyCommand if the request has left nothing (isUndone), and otherwise replayOutcome.
	replayUnlessUndone
	// resumeRelease continues a release. Its last entry leads to keyDone.
	resumeRelease

	// These keep the state.
	joinWait
	reportPending
	replayOutcome
	refuseAsWithdrawn
	ignoreEvent

	// These undo an acquire. A withdrawal then leads to keyWithdrawn, a Cancel to keyVoid, and onUnclaimed to dropKey.
	forestallAcquire
	endWait
	takeBackGrant

	// deleteRecord leads to keyAbsent.
	deleteRecord
	// cannotOccur: the record is that of another kind of request, which the caller has ruled out.
	cannotOccur
)

type (
	keyEvents []keyEvent
	keyStates []keyState
)

// keyRules has exactly one row for each combination of an event and a state.
var keyRules = []struct {
	events keyEvents
	states keyStates
	action keyAction
}{
	// A request takes effect once, whether it has a key or a number.
	{keyEvents{onKeyedRequest, onLaterSend}, keyStates{keyAbsent}, applyCommand},
	{keyEvents{onKeyedRequest, onLaterSend, onSameSend}, keyStates{keyWaiting}, joinWait},
	{keyEvents{onKeyedRequest, onLaterSend, onSameSend}, keyStates{keyReleasing}, reportPending},
	{keyEvents{onKeyedRequest, onLaterSend, onSameSend}, keyStates{keyUnfinished}, resumeRelease},

	// A client may have seen the result of its key, so that result stands.
	{keyEvents{onKeyedRequest}, keyStates{keyDone}, replayOutcome},
	{keyEvents{onKeyedRequest}, keyStates{keyLapsed}, applyUnlessSuperseded},
	{keyEvents{onKeyedRequest}, keyStates{keyWithdrawn}, refuseAsWithdrawn},
	{keyEvents{onKeyedRequest}, keyStates{keyVoid}, cannotOccur},

	// A process sends a numbered request again only while its client has seen no result.
	{keyEvents{onLaterSend}, keyStates{keyDone, keyVoid}, replayUnlessUndone},
	{keyEvents{onSameSend}, keyStates{keyDone}, replayUnlessUndone},
	{keyEvents{onSameSend}, keyStates{keyVoid}, ignoreEvent},
	{keyEvents{onEarlierSend}, keyStates{keyWaiting, keyReleasing, keyUnfinished, keyDone, keyVoid}, ignoreEvent},
	{keyEvents{onSameSend, onEarlierSend}, keyStates{keyAbsent}, cannotOccur},
	{keyEvents{onLaterSend, onSameSend, onEarlierSend, onCancel}, keyStates{keyLapsed, keyWithdrawn}, cannotOccur},

	// An undone record keeps its grant, so that a retry completes what a lost leader has left in other groups.
	{keyEvents{onWithdrawal, onCancel}, keyStates{keyAbsent}, forestallAcquire},
	{keyEvents{onWithdrawal, onCancel}, keyStates{keyWaiting}, endWait},
	{keyEvents{onWithdrawal}, keyStates{keyDone, keyLapsed, keyWithdrawn}, takeBackGrant},
	{keyEvents{onCancel}, keyStates{keyDone, keyVoid}, takeBackGrant},
	{keyEvents{onWithdrawal, onCancel}, keyStates{keyReleasing, keyUnfinished}, cannotOccur},
	{keyEvents{onWithdrawal}, keyStates{keyVoid}, cannotOccur},

	// These commands may arrive late, when the key is gone or in use again.
	{keyEvents{onUnclaimed, onForget}, keyStates{keyAbsent, keyWaiting, keyReleasing}, ignoreEvent},
	{keyEvents{onUnclaimed}, keyStates{keyDone}, takeBackGrant},
	{keyEvents{onUnclaimed}, keyStates{keyUnfinished, keyLapsed, keyWithdrawn, keyVoid}, ignoreEvent},
	{keyEvents{onForget}, keyStates{keyUnfinished, keyDone, keyLapsed, keyWithdrawn, keyVoid}, deleteRecord},
}

// keyActions is keyRules, arranged for lookups.
var keyActions = func() (actions [keyEventCount][keyStateCount]keyAction) {
	for _, row := range keyRules {
		for _, event := range row.events {
			for _, state := range row.states {
				actions[event][state] = row.action
			}
		}
	}
	return actions
}()

// actionFor returns the action of keyRules for an event and a state. It panics if they cannot occur together.
func (s *State) actionFor(event keyEvent, state keyState) keyAction {
	action := keyActions[event][state]
	if action == cannotOccur {
		s.panicInconsistent("event %d for a key in state %d", event, state)
	}
	return action
}

// stateOfKey returns the state of a record that may be nil.
func stateOfKey(k *keyRecord) keyState {
	if k == nil {
		return keyAbsent
	}
	return k.state
}

// stateAfterSuccess returns the state of a request whose entry has succeeded.
func stateAfterSuccess(needsMoreEntries bool) keyState {
	if needsMoreEntries {
		return keyUnfinished
	}
	return keyDone
}
